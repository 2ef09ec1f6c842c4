// Polls the leader for recalls: append rights, delegations, cached directories and buffered writes
// that other clients are waiting for. The same thread retries unlocks that have failed.

import Base
import Namespace
import Platform
import Wire

/// Releases what this client holds.
final class RecallListener: Sendable {
    /// One try to give back takes no longer; the tender goes on with others, and tries again.
    static let releaseTimeout = Interval.seconds(5)

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private let ending = Cancellation()
    private var delegations: DelegationCache { metadata.delegations }
    private var held: HeldLocks { data.locks }

    init(metadata: MetadataClient, data: DataPath, table: OpenTable) {
        self.metadata = metadata
        self.data = data
        self.table = table
    }

    /// Ends the thread that gives back. The masters free what is left when the session is closed.
    func close() {
        ending.cancel()
        held.close()
    }

    func release(
        _ ranges: [FileLock], _ node: OpenInode, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        guard !session.isDead else { return }
        // What is written to a file that is here is settled before others have it.
        if try delegations.make(.unlock(ranges), deadline) != nil { return }
        // The file may have been closed and opened again since.
        try data.flusher.settle(table.node(node.inode) ?? node, deadline)
        _ = try metadata.change(.unlock(ranges), session: session, deadline)
    }

    func start() { held.startThread { [self] in run() } }

    /// Leaves the release of a lock to the background thread.
    func unlockLater(_ hold: HeldLocks.Hold) {
        held.queueUnlock(hold)
        start()
    }

    private var nextDeadline: Deadline {
        Deadline(at: BootClock.now() + Self.releaseTimeout, cancellation: ending)
    }

    private func run() {
        while !ending.isCancelled {
            let session = held.waitForWork { delegations.watched }
            held.retryUnlocks { hold in
                (try? release([hold.whole], hold.node, hold.session, nextDeadline)) != nil
            }
            guard let session else {
                // What is left was tried just now.
                held.pauseBeforeRetry()
                continue
            }
            let deadline = nextDeadline
            let asked = BootClock.now()
            let reply = try? metadata.query(
                .wanted(delegations.backlog, leader: delegations.leader),
                session: session, deadline)
            var wanted: [InodeID] = []
            if case .wanted(let inodes, let shared, let leader)? = reply {
                wanted = inodes
                // A new leader delays changes until the next poll shows that the client follows it.
                if leader == delegations.leader || registerWriters(session) {
                    delegations.applyRecalls(leader, shared, asked: asked, session)
                }
            } else if case .flush(let inodes)? = reply {
                flush(inodes, session)
            } else {
                held.pauseBeforeRetry()
            }
            returnUnknown(delegations.recall(wanted.filter { !held.hasRight($0) }), session)
            let leaving = held.recall(wanted, isOpen: table.isOpen)
            for inode in leaving { releaseAppendRight(inode) }
        }
    }

    /// Tells a new leader which files may have buffered writes here (K20). False on failure.
    private func registerWriters(_ session: ClientSession) -> Bool {
        let inodes = table.nodes.filter { node in
            node.state.withLock { $0.handles.opens > 0 && $0.isWritable }
        }.map(\.inode)
        do throws(FileError) {
            for start in stride(from: 0, to: inodes.count, by: Limits.openFiles) {
                let page = Array(inodes[start...].prefix(Limits.openFiles))
                _ = try metadata.query(
                    .writing(page), session: session, Deadline(Limits.requestTimeout))
            }
            return true
        } catch {
            return error == .notSupported
        }
    }

    /// Flushes files that another client is about to truncate or write (K20). The leader repeats
    /// its request for each file that is not confirmed.
    private func flush(_ inodes: [InodeID], _ session: ClientSession) {
        let deadline = nextDeadline
        data.invalidations.dropPages(
            of: inodes.filter { table.node($0)?.state.withLock { $0.handles.mappers > 0 } ?? false }
        )
        let flushed = inodes.filter { inode in
            table.node(inode).map { (try? data.flusher.settle($0, deadline)) != nil } ?? true
        }
        _ = try? metadata.query(
            .flushed(flushed), session: session, Deadline(Limits.requestTimeout))
    }

    /// Directories whose rights came with an answer that was lost.
    private func returnUnknown(_ directories: [InodeID], _ session: ClientSession) {
        guard !directories.isEmpty else { return }
        let deadline = nextDeadline
        // Without an answer they are wanted again.
        _ = try? metadata.change(
            .unlock(directories.map(FileLock.names)), session: session, deadline)
    }

    /// Gives the right to append back when nobody here uses it.
    private func releaseAppendRight(_ inode: InodeID) {
        guard let right = held.beginRelease(ofRight: inode) else { return }
        let range = FileLock(inode: inode, flavour: .append, owner: 0)
        do throws(FileError) {
            let deadline = nextDeadline
            try release([range], right.node, right.session, deadline)
            held.didRelease(right)
        } catch {
            // What was written is not safe yet, or no master answers: tried again soon.
            held.appendUncertain(inode, right.session)
        }
    }
}
