// Returns directory delegations (K1). It settles the directory's files, commits the journal and
// releases the delegation. If the kernel still caches the directory, the delegation is first
// downgraded to a kernel lease, so that only writers wait for that cache.

import Base
import Caching
import Logging
import Platform
import Synchronization
import Wire

final class DirectoryReleaser: Sendable {
    /// The interval between two checks for idle directories.
    private static let turn = Interval.milliseconds(250)

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private var delegations: DelegationCache { metadata.delegations }

    init(metadata: MetadataClient, data: DataPath, table: OpenTable) {
        self.metadata = metadata
        self.data = data
        self.table = table
    }

    /// Runs until `threads` closes. `makeRoom` is called before each check for idle directories.
    func run(in threads: BackgroundThreads, makeRoom: () -> Void) {
        var nextTurn = Instant.zero
        while threads.pause(.zero) {
            if BootClock.now() >= nextTurn {
                makeRoom()
                delegations.recallIdle()
                nextTurn = BootClock.now() + Self.turn
            }
            let recalled = delegations.waitForRecalls(atMost: Self.turn)
            guard let session = delegations.session else { continue }
            do throws(FileError) {
                try release(recalled, in: session, Deadline(Limits.commandDeadline))
            } catch {
                clientLog.debug("the return of delegations is delayed: \(error)")
                _ = threads.pause(Limits.retryFirst * 5)
            }
        }
    }

    private func release(_ recalled: [InodeID], in session: ClientSession, _ deadline: Deadline)
        throws(FileError)
    {
        // While the directories are still served, the sizes of their files go into the journal.
        try settleFiles(in: recalled, deadline)
        let leaving = delegations.stopServing(recalled)
        guard !leaving.isEmpty else { return }
        let directories = leaving.map(\.directory)
        try settleFiles(in: directories, deadline)
        for inode in leaving.flatMap(\.files) { try registerOpen(inode, deadline) }
        // The leader does not know of closed files, so they must not stay in the table (K11).
        for node in data.flushList.nodes { table.release(node) }
        try downgrade(leaving.map { ($0.directory, $0.cachedUntil) }, in: session, deadline)
        if delegations.journalReturn(of: directories, in: session) {
            try delegations.confirm(deadline)
        } else {
            let unlock = Change.unlock(directories.map(FileLock.names))
            _ = try metadata.change(unlock, session: session, deadline)
        }
        delegations.didReturn(directories)
        metadata.policy.withLock { $0.noteReturn(of: directories, now: BootClock.now()) }
    }

    /// Unlike a file's release, this waits for all buffered writes. In a delegated directory,
    /// neither `close` nor an unlock has waited for them.
    private func settleFiles(in directories: [InodeID], _ deadline: Deadline) throws(FileError) {
        guard !directories.isEmpty else { return }
        let homes = Set(directories)
        let files = data.flushList.nodes.filter { node in
            delegations.home(of: node.inode).map(homes.contains) ?? false
        }
        try data.flusher.settle(files, deadline)
    }

    /// Returns once no other client can change a directory that the kernel still caches (K11).
    private func downgrade(
        _ cached: [(directory: InodeID, until: Instant)], in session: ClientSession,
        _ deadline: Deadline
    ) throws(FileError) {
        let now = BootClock.now()
        let cached = cached.filter { $0.until > now }
        guard let end = cached.map(\.until).max() else { return }
        if session.supportsGrants {
            let leases = cached.map {
                KernelLease(directory: $0.directory, remaining: $0.until - now)
            }
            let leader = metadata.leases.noteKernelLeases(until: end)
            // The masters may not know a new directory yet.
            for lease in leases { try delegations.confirmMade(lease.directory, deadline) }
            let query = MetadataQuery.downgrade(leases, leader: leader)
            if try metadata.outcome(of: query, session: session, deadline) == .done { return }
        }
        try deadline.pause(end - BootClock.now())
    }

    /// Registers a locally opened file with the leader (K13).
    func registerOpen(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        while delegations.isOpen(inode) {
            guard let node = table.node(inode), let session = delegations.session else {
                // Another thread is opening or closing the file.
                try deadline.pause(.milliseconds(1))
                continue
            }
            let isWritable = node.state.withLock { $0.isWritable }
            _ = try metadata.open(inode, forWriting: isWritable, session: session, deadline)
            node.state.withLock { $0.handles.countOpen() }
            delegations.handOver(inode)
        }
    }
}
