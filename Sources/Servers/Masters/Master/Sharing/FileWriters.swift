// The sessions that may hold buffered writes for each file (K20, K21).
//
// Before a session truncates a file or opens it for writing, the other writers must flush. The
// leader parks the request until they have.
//
//   writer      event                             next
//   idle        another session needs the file    recalled
//   recalled    the leader answers its poll       notified
//   notified    the writer confirms the flush     idle
//   any         it closes the file                (none)
//   any         its session ends                  (none): the file may have a stale tail
//
// This state is not replicated. Clients register their files again with a new leader.

import Base

struct FileWriters: Sendable {
    private struct Recall: Sendable {
        let started: Instant
        var retried: Instant
        /// The recall's sequence number. Each writer must confirm this number or a later one.
        let number: UInt64
        var writers: [SessionID]
    }
    private struct File: Sendable {
        /// The number of the last recall that each writer has confirmed.
        var writers: [SessionID: UInt64] = [:]
        /// The recalls in progress, keyed by the session that waits for each.
        var recalls: [SessionID: Recall] = [:]
        /// The fence version at which the file was last known to have no data beyond EOF. A session
        /// that expires later may have left such data.
        var cleanAtFence: UInt64?
    }
    private struct Writer: Sendable {
        var files: Set<InodeID> = []
        var recalled: Set<InodeID> = []
        var notified: [InodeID] = []
        var notifiedNumber: UInt64 = 0
    }

    /// A recall is dropped if the waiting session does not repeat its request within this time.
    private static let retryWindow = Interval.seconds(1)

    private var files: [InodeID: File] = [:]
    private var writers: [SessionID: Writer] = [:]
    private var lastNumber: UInt64 = 0
    /// A counter that rises whenever a writer confirms a flush or is removed.
    private(set) var releases: UInt64 = 0

    /// The sessions that have registered as writers, in ascending order.
    var sessions: [SessionID] { writers.keys.sorted() }
    func files(of session: SessionID) -> Set<InodeID> { writers[session]?.files ?? [] }

    mutating func add(_ session: SessionID, to inode: InodeID) {
        guard writers[session, default: Writer()].files.insert(inode).inserted else { return }
        files[inode, default: File()].writers[session] = lastNumber
    }

    func contains(_ session: SessionID, in inode: InodeID) -> Bool {
        files[inode]?.writers[session] != nil
    }
    func hasWriter(of inode: InodeID, beside session: SessionID) -> Bool {
        files[inode]?.writers.keys.contains { $0 != session } ?? false
    }
    mutating func remove(_ session: SessionID, from inode: InodeID) {
        guard writers[session]?.files.remove(inode) != nil else { return }
        releases += 1
        writers[session]?.recalled.remove(inode)
        files[inode]?.writers[session] = nil
        if files[inode]?.writers.isEmpty == true { files[inode] = nil }
    }

    mutating func end(_ session: SessionID) {
        for inode in writers[session]?.files.sorted() ?? [] {
            suspectTail(inode)
            remove(session, from: inode)
        }
        writers[session] = nil
    }

    func isTailClean(_ inode: InodeID, fence: UInt64) -> Bool {
        files[inode]?.cleanAtFence == fence
    }
    mutating func markTailClean(_ inode: InodeID, fence: UInt64) {
        files[inode]?.cleanAtFence = fence
    }
    mutating func suspectTail(_ inode: InodeID) { files[inode]?.cleanAtFence = nil }

    /// Starts or continues a recall. Returns the writers to notify, or nil if `session` need not
    /// wait. Without a `timeout`, the recall waits for a silent writer until its session ends.
    mutating func recall(
        _ inode: InodeID, for session: SessionID, timeout: Interval?, now: Instant
    ) -> [SessionID]? {
        guard var file = files.removeValue(forKey: inode) else { return nil }
        defer { files[inode] = file }
        file.recalls = file.recalls.filter { now - $0.value.retried < Self.retryWindow }
        var recall: Recall
        var unnotified: [SessionID] = []
        if let known = file.recalls.removeValue(forKey: session) {
            recall = known
        } else {
            lastNumber += 1
            let others = file.writers.keys.filter { $0 != session }.sorted()
            recall = Recall(started: now, retried: now, number: lastNumber, writers: others)
            for other in others { writers[other]?.recalled.insert(inode) }
            unnotified = others
        }
        let number = recall.number
        recall.writers.removeAll { file.writers[$0, default: .max] >= number }
        if recall.writers.isEmpty { return nil }
        if let timeout, now - recall.started >= timeout {
            file.cleanAtFence = nil
            return nil
        }
        recall.retried = now
        file.recalls[session] = recall
        return unnotified
    }
    /// Whether a writer has not yet answered the session's recall.
    func isWaiting(_ session: SessionID, for inode: InodeID) -> Bool {
        guard let file = files[inode], let recall = file.recalls[session] else { return false }
        return recall.writers.contains { file.writers[$0, default: .max] < recall.number }
    }

    func hasRecalls(for session: SessionID) -> Bool {
        writers[session].map { !$0.recalled.isEmpty || !$0.notified.isEmpty } ?? false
    }

    /// Returns the files that the session must flush. An unconfirmed notification is repeated
    /// only if `repeats` is set, so that it cannot starve other recalls.
    mutating func notify(_ session: SessionID, repeats: Bool) -> [InodeID] {
        guard hasRecalls(for: session), var writer = writers[session],
            repeats || !writer.recalled.isEmpty
        else { return [] }
        let pending = writer.recalled.union(writer.notified).intersection(writer.files).sorted()
        writer.notified = Array(pending.prefix(Limits.openFiles))
        writer.recalled = Set(pending.dropFirst(Limits.openFiles))
        writer.notifiedNumber = lastNumber
        writers[session] = writer
        return writer.notified
    }

    /// Records that the session has flushed these files since its last notification.
    mutating func confirm(_ inodes: [InodeID], by session: SessionID) {
        guard let writer = writers[session] else { return }
        releases += 1
        let flushed = Set(inodes).intersection(writer.files)
        for inode in writer.notified where flushed.contains(inode) {
            files[inode]?.writers[session] = writer.notifiedNumber
        }
        writers[session]?.notified.removeAll(where: flushed.contains)
    }
}
