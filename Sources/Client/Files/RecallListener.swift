// Polls the leader for recalls: append rights, delegations, cached directories and buffered writes
// that other clients are waiting for, and write leases. The same thread retries failed unlocks.

import Base
import Caching
import FileTree
import Platform
import Wire

/// Releases what this client holds.
final class RecallListener: Sendable {
    /// The deadline of one release. After it the thread continues with others, and retries later.
    static let releaseTimeout = Interval.seconds(5)

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private let volumes: VolumeReleaser
    private let ending = Cancellation()
    private var delegations: DelegationCache { metadata.delegations }
    private var held: HeldLocks { data.locks }

    init(metadata: MetadataClient, data: DataPath, table: OpenTable, volumes: VolumeReleaser) {
        self.metadata = metadata
        self.data = data
        self.table = table
        self.volumes = volumes
    }

    /// Ends the thread. The masters release the remaining locks when the session closes.
    func close() {
        ending.cancel()
        held.close()
    }

    func release(
        _ ranges: [FileLock], _ node: OpenInode, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        guard !session.isDead else { return }
        // A delegated file is settled when its directory is returned.
        if try delegations.make(.unlock(ranges), deadline) != nil { return }
        // The file may have been closed and opened again since.
        try data.flusher.settle(table.node(node.inode) ?? node, deadline)
        metadata.fileDelegations.hurry()
        _ = try metadata.change(.unlock(ranges), session: session, deadline)
    }

    /// Returns false if the thread cannot be started. `FileSystem` retries until it runs.
    @discardableResult func start() -> Bool { held.startThread { [self] in run() } }

    /// Leaves the release of a lock to the background thread.
    func unlockLater(_ hold: HeldLocks.Hold) {
        held.queueUnlock(hold)
        start()
    }

    private var nextDeadline: Deadline {
        Deadline(at: BootClock.now() + Self.releaseTimeout, cancellation: ending)
    }

    private var briefDeadline: Deadline { Deadline(MasterSession.briefTimeout, ending) }

    /// Whether a write to the file has already taken longer than a release may. Such files share a
    /// brief deadline, because no recall arrives while this thread waits (V32). Write-back
    /// continues with them.
    private func isStalled(_ node: OpenInode) -> Bool {
        let oldest = (table.node(node.inode) ?? node).state.withLock { $0.buffer.oldestWrite }
        return oldest.map { BootClock.now() - $0 >= Self.releaseTimeout } ?? false
    }

    private func run() {
        while !ending.isCancelled {
            let session = held.waitForWork {
                delegations.isEnabled ? delegations.session : metadata.masters.liveSession
            }
            retryUnlocks()
            guard let session else {
                // The remaining unlocks have just failed.
                held.pauseBeforeRetry()
                continue
            }
            let deadline = nextDeadline
            let asked = BootClock.now()
            let reply = try? metadata.query(
                .wanted(delegations.backlog, leader: metadata.leases.leader),
                session: session, deadline)
            var wanted: [InodeID] = []
            if case .wanted(let inodes, let shared, let leader)? = reply {
                wanted = inodes
                // A new leader delays changes until the next poll shows that the client follows it.
                if leader == metadata.leases.leader || registerWriters(session) {
                    metadata.leases.applyRecalls(leader, shared, asked: asked, session)
                }
            } else if case .flush(let inodes)? = reply {
                flush(inodes, session)
            } else if case .volume(.recalls(let recalls))? = reply {
                volumes.add(recalls)
            } else if case .abandoned? = reply {
                data.invalidations.noteLostWriter()
            } else {
                held.pauseBeforeRetry()
            }
            delegations.recall(wanted)
            metadata.fileDelegations.recall(
                wanted.filter(metadata.fileDelegations.contains)
                    + delegations.unknown(wanted.filter { !held.hasRight($0) }))
            let leaving = held.recall(wanted, isOpen: table.isOpen)
            let brief = briefDeadline
            for inode in leaving { releaseAppendRight(inode, ifStalled: brief) }
        }
    }

    private func retryUnlocks() {
        let brief = briefDeadline
        held.retryUnlocks { hold in
            let deadline = isStalled(hold.node) ? brief : nextDeadline
            return (try? release([hold.whole], hold.node, hold.session, deadline)) != nil
        }
    }

    /// Registers the files that may have buffered writes with a new leader (K20). Returns false on
    /// failure.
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
        let mapped = inodes.compactMap(table.node).filter { node in
            node.state.withLock { $0.handles.mappers > 0 && $0.size > 0 }
        }
        // The kernel writes dirty pages before it drops them.
        for node in mapped { node.state.withLock { $0.pages.order.noteChange() } }
        data.invalidations.finish(mapped)
        let brief = briefDeadline
        let flushed = inodes.filter { inode in
            guard let node = table.node(inode) else { return true }
            return (try? data.flusher.settle(node, isStalled(node) ? brief : deadline)) != nil
        }
        _ = try? metadata.query(
            .flushed(flushed), session: session, Deadline(Limits.requestTimeout))
    }

    /// Releases an append right once no local append uses it.
    private func releaseAppendRight(_ inode: InodeID, ifStalled brief: Deadline) {
        guard let right = held.beginRelease(ofRight: inode) else { return }
        let range = FileLock(inode: inode, flavour: .append, owner: 0)
        do throws(FileError) {
            let deadline = isStalled(right.node) ? brief : nextDeadline
            try release([range], right.node, right.session, deadline)
            held.didRelease(right)
        } catch {
            // The writes are not settled yet, or no master replies. The next round retries.
            held.appendUncertain(inode, right.session)
        }
    }
}
