// Directories that others use too, as this client reads them: from copies (K17).

import Base
import Caching
import Namespace
import Platform
import Wire

/// Files that were opened by a copy of their directory: the leader is told, and nobody waits for
/// its answer but who gives the copy back.
struct PendingOpens: Sendable {
    private var last: UInt64 = 0
    private var pending: Set<UInt64> = []
    /// It did not hear of these.
    private var lost: [InodeID] = []

    fileprivate mutating func begin() -> UInt64 {
        last += 1
        pending.insert(last)
        return last
    }
    fileprivate mutating func end(_ number: UInt64, _ inode: InodeID, isConfirmed: Bool) {
        pending.remove(number)
        if !isConfirmed { lost.append(inode) }
    }
    fileprivate var mark: UInt64 { last }
    /// What was lost, when all up to a mark are answered.
    fileprivate mutating func takeLost(through mark: UInt64) -> [InodeID]? {
        guard !pending.contains(where: { $0 <= mark }) else { return nil }
        defer { lost = [] }
        return lost
    }
}

extension DelegationCache {
    // MARK: Questions

    /// An answer from a copy of a directory; nil: the masters have to be asked.
    func askCopies<Value>(
        _ body: (inout DirectoryCopies, Instant) -> Result<Value, FileError>?
    ) throws(FileError) -> Value? {
        guard isEnabled else { return nil }
        let now = BootClock.now()
        let result = state.withLock { state in
            state.session?.isDead == false ? body(&state.copies, now) : nil
        }
        return try result?.get()
    }

    func askCopies<Value>(
        about inode: InodeID, _ body: (Namespace) throws(FileError) -> Value
    ) throws(FileError) -> Value? { try askCopies { $0.ask(about: inode, now: $1, body) } }

    /// Opens a file, and tells the leader; nil: only the leader can.
    func openCopy(of inode: InodeID) -> (ClientSession, Attributes, Layout)? {
        guard isEnabled else { return nil }
        let now = BootClock.now()
        return state.withLock { state in
            guard let session = state.session, !session.isDead else { return nil }
            guard
                case .success((let attributes, let layout))? = state.copies.place(
                    of: inode, now: now),
                attributes.kind == .file
            else { return nil }
            let number = pendingOpens.withLock { $0.begin() }
            // Under the lock: nothing gives the copy back before.
            metadata.post(.open(inode), session: session) { [pendingOpens] reply in
                let isConfirmed = if case .outcome(.opened)? = reply { true } else { false }
                pendingOpens.update { $0.end(number, inode, isConfirmed: isConfirmed) }
            }
            return (session, attributes, layout)
        }
    }
    /// False: it may not know all that is open here, and has to wait until no copy counts.
    private func awaitOpens(_ session: ClientSession) -> Bool {
        let mark = pendingOpens.withLock { $0.mark }
        let lost = pendingOpens.wait(atMost: Limits.requestTimeout) { $0.takeLost(through: mark) }
        for inode in lost ?? [] {
            let deadline = Deadline(Limits.requestTimeout)
            _ = try? metadata.outcome(of: .open(inode), session: session, deadline)
        }
        return lost != nil
    }

    // MARK: Having copies

    /// Gets a copy by `ask`, which is told its number and the leadership, if it is worth having.
    func copy(
        _ directory: InodeID,
        _ ask: (ClientSession, _ number: UInt64, _ leader: UInt64) -> (
            Attributes, DirectoryContent
        )?
    ) -> Bool {
        let wish = state.withLock { state -> (ClientSession, UInt64, UInt64)? in
            guard let session = state.session, !session.isDead,
                state.core.isWorthCopying(directory, now: BootClock.now()),
                let number = state.copies.wish(for: directory)
            else { return nil }
            return (session, number, state.copies.leader)
        }
        guard let (session, number, leader) = wish else { return false }
        let found = ask(session, number, leader)
        let isHere = state.withLock { state in
            state.session === session
                && state.copies.came(directory, number, found, now: BootClock.now())
        }
        if !isHere { metadata.post(.unshare([directory], through: number), session: session) }
        return isHere
    }
    func isWorthCopying(_ directory: Attributes) -> Bool {
        state.withLock { $0.core.isWorthCopying(directory.inode, names: directory.size) }
    }
    /// The leadership that this client has copies from; 0: it has none.
    var leader: UInt64 { state.withLock { $0.copies.leader } }
    /// The session of which the leader wants to hear, with copies or without.
    var watched: ClientSession? { isEnabled ? session : metadata.liveSession }
    /// The leader said what is in the way of others, when it was asked at that time.
    func applyRecalls(
        _ leader: UInt64, _ wanted: [InodeID], asked: Instant, _ session: ClientSession
    ) {
        if !isEnabled {
            state.update { state in
                guard state.session !== session else { return }
                (state.session, state.copies) = (session, DirectoryCopies(of: session.id))
            }
        }
        returnCopies(session) { copies, now in
            copies.heard(leader, wanted, asked: asked, now: now)
        }
    }
    /// The leader hears that copies are gone after all that was opened by them (K13).
    func returnCopies(
        _ session: ClientSession, _ body: (inout DirectoryCopies, Instant) -> [InodeID]
    ) {
        let (gone, number) = state.withLock { state -> ([InodeID], UInt64) in
            guard state.session === session else { return ([], 0) }
            let gone = body(&state.copies, BootClock.now())
            return (gone, state.copies.number)
        }
        guard !gone.isEmpty, awaitOpens(session) else { return }
        metadata.post(.unshare(gone, through: number), session: session)
    }
}
