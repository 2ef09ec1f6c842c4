// Counts how often each session has each file open (K13).
//
// After an election, each older session registers its files again. It may have any file open until
// it confirms that no reply of the old leader is in flight, or a session term has passed.

import Base

struct OpenFiles: Sendable {
    private struct Holder: Sendable {
        var session: SessionID
        var count: Int
    }
    /// The sessions that have each file open, in ascending order.
    private var holders: [InodeID: [Holder]] = [:]
    private var files: [SessionID: Set<InodeID>] = [:]
    /// Sessions with open files, in ascending order.
    private(set) var sessions: [SessionID] = []
    /// The sessions that predate this leader, in ascending order. `registered` has those that have
    /// reported all their open files.
    private var older: [SessionID]
    private var registered: Set<SessionID> = []
    /// The sessions that are reopening the files of a predecessor, in ascending order.
    private var successors: [SessionID] = []
    private let since: Instant
    /// The spared sessions (K48). Like ended ones, they are not presumed to have any file open.
    var silent: Set<SessionID> = []

    init(older: [SessionID], now: Instant) {
        self.older = older
        since = now
    }
    /// The sessions whose open files this leader does not know yet.
    mutating func unknown(now: Instant) -> [SessionID] {
        if !registered.isEmpty, now - since >= Limits.sessionTerm {
            older.removeAll(where: registered.contains)
            registered = []
        }
        let all = successors.isEmpty ? older : older + successors
        return silent.isEmpty ? all : all.filter { [silent] in !silent.contains($0) }
    }
    mutating func expectRegistration(of session: SessionID) {
        successors = Set(successors + [session]).sorted()
    }
    /// Registers files opened under an earlier leader. `isAll` marks the session's last batch.
    mutating func reopen(_ inodes: [InodeID], isAll: Bool, of session: SessionID) {
        if isAll { successors.removeAll { $0 == session } }
        guard older.contains(session) else { return }
        // Files that the session has opened under this leader are already counted.
        for inode in inodes where files[session]?.contains(inode) != true {
            open(inode, by: session)
        }
        if isAll { registered.insert(session) }
    }

    mutating func confirm(_ session: SessionID) {
        if registered.remove(session) != nil { older.removeAll { $0 == session } }
    }

    mutating func open(_ inode: InodeID, by session: SessionID) {
        var list = holders[inode] ?? []
        let index = list.firstIndex { $0.session >= session } ?? list.count
        if index < list.count, list[index].session == session {
            list[index].count += 1
        } else {
            list.insert(Holder(session: session, count: 1), at: index)
            files[session, default: []].insert(inode)
            if !sessions.contains(session) {
                sessions.insert(
                    session, at: sessions.firstIndex { $0 > session } ?? sessions.count)
            }
        }
        holders[inode] = list
    }
    mutating func close(_ inode: InodeID, by session: SessionID) {
        guard var list = holders[inode],
            let index = list.firstIndex(where: { $0.session == session })
        else { return }
        list[index].count -= 1
        if list[index].count > 0 {
            holders[inode] = list
            return
        }
        forget(inode, session)
        files[session]?.remove(inode)
        if files[session]?.isEmpty ?? true { drop(session) }
    }
    /// Closes all files of a session that has ended.
    mutating func end(_ session: SessionID) {
        for inode in (files[session] ?? []).sorted() { forget(inode, session) }
        drop(session)
        older.removeAll { $0 == session }
        successors.removeAll { $0 == session }
    }
    func inodes(of session: SessionID) -> Set<InodeID> { files[session] ?? [] }
    func isOpen(_ inode: InodeID) -> Bool { holders[inode] != nil }
    /// Whether any open file satisfies `matches`. Assumes true if more than `count` files are open.
    func mayContain(atMost count: Int, _ matches: (InodeID) -> Bool) -> Bool {
        holders.count > count || holders.keys.contains(where: matches)
    }

    /// Sessions that have the file open, in ascending order.
    func holders(of inode: InodeID) -> [SessionID] { holders[inode]?.map(\.session) ?? [] }

    private mutating func forget(_ inode: InodeID, _ session: SessionID) {
        holders[inode]?.removeAll { $0.session == session }
        if holders[inode]?.isEmpty ?? true { holders[inode] = nil }
    }
    private mutating func drop(_ session: SessionID) {
        files[session] = nil
        sessions.removeAll { $0 == session }
    }
}
