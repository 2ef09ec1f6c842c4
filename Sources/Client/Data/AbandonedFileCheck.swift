// Discards the cached content of files that a lost client may have overwritten (K11). A write
// reaches the chunk servers before the masters, so a crash can leave new data under the old tag.
//
// One query covers all files. A client sends it only while it opens files or has cached ones open.

import Base
import ClientPure
import ClientSessions
import Logging
import Platform
import Wire

final class AbandonedFileCheck: Sendable {
    private struct State {
        /// The session and the send time of the last attempt.
        var attempt: (session: SessionID, at: Instant)?
        var isAsking = false
        var hasSucceeded = false
        var fenceVersion: UInt64 = 0
    }

    private let masters: MasterSession
    private let data: DataPath
    private let prefetcher: FilePrefetcher
    private let state = Monitor(State())
    private var table: OpenTable { data.table }

    init(masters: MasterSession, data: DataPath, prefetcher: FilePrefetcher) {
        (self.masters, self.data, self.prefetcher) = (masters, data, prefetcher)
    }

    var hasRun: Bool { state.withLock { $0.attempt != nil } }

    /// Asks the leader, unless that was tried within `maxAge`. Returns whether the leader has
    /// answered, so that an unchanged tag proves unchanged content.
    @discardableResult
    func run(maxAge: Interval = FileMetadata.cacheAge, _ deadline: Deadline) -> Bool {
        guard let session = masters.liveSession else { return false }
        let oldest = max(BootClock.now() + maxAge * -1, data.invalidations.writerLostAt)
        let turn = try? state.wait(deadline) { state -> (last: State, isDue: Bool)? in
            if let last = state.attempt, last.session == session.id, last.at > oldest,
                // A call without a time limit does not accept the timeout of another one.
                state.hasSucceeded || deadline.end != nil
            {
                return (state, false)
            }
            return exchange(&state.isAsking, with: true) ? nil : (state, true)
        }
        guard let turn else { return false }
        guard turn.isDue else { return turn.last.hasSucceeded }
        let new = ask(after: turn.last, in: session, deadline)
        state.update { $0 = new }
        return new.hasSucceeded
    }

    private func ask(after last: State, in session: ClientSession, _ deadline: Deadline) -> State {
        var new = last
        (new.attempt, new.isAsking) = ((session.id, BootClock.now()), false)
        // The session may have ended in a restore, which can revert the content of files.
        if let previous = last.attempt, previous.session != session.id { discardAll() }
        do throws(FileError) {
            let files = try masters.ask(.abandoned(since: last.fenceVersion), in: session, deadline)
            if !files.isComplete { discardAll() }
            if !files.inodes.isEmpty { discard(files.inodes) }
            (new.fenceVersion, new.hasSucceeded) = (files.fenceVersion, true)
        } catch {
            clientLog.debug("cannot check for abandoned files: \(error)")
            new.hasSucceeded = false
        }
        return new
    }

    /// Fetches go first, then blocks, then pages, because each fills the next.
    private func discard(_ inodes: [InodeID]) {
        prefetcher.discardAll()
        for node in inodes.compactMap(table.node) { node.change { $0.reads.poisonAll() } }
        let listed = Set(inodes)
        data.cache.withLock { $0.removeFiles(where: listed.contains) }
        for node in table.discardPages(of: inodes) { data.invalidations.request(node) }
    }

    /// Open files keep their pages until their next open. Otherwise one lost client could make
    /// every host of the cell fetch all its mapped files at once.
    private func discardAll() {
        prefetcher.discardAll()
        for node in table.nodes { node.change { $0.reads.poisonAll() } }
        data.cache.withLock { $0.removeFiles { _ in true } }
        table.outdatePages()
    }
}
