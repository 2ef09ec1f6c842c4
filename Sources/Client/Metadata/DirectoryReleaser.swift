// Returns directory delegations (K1). It settles the directory's files, commits the journal and
// releases the delegation. If the kernel still caches the directory, the delegation is first
// downgraded to a kernel lease, so that only writers wait for that cache.

import Base
import ClientPure
import ClientSessions
import Logging
import Platform
import Wire

struct DirectoryReleaser: Sendable {
    /// The interval between two checks for idle directories.
    private static let turn = Interval.milliseconds(250)

    let metadata: MetadataClient
    let files: any OpenFiles
    private var delegations: DelegationCache { metadata.grants.delegations }

    /// Runs until `threads` closes.
    func run(in threads: BackgroundThreads) {
        var nextTurn = Instant.zero
        while threads.pause(.zero) {
            if BootClock.now() >= nextTurn {
                DirectoryDelegator(metadata: metadata, files: files).makeRoom()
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
        files.dropClosed(files.written, isUrgent: false)
        try downgrade(leaving.map { ($0.directory, $0.cachedUntil) }, in: session, deadline)
        if delegations.journalReturn(of: directories, in: session) {
            try metadata.commitJournal(.all, deadline)
        } else {
            let unlock = Change.unlock(directories.map(FileLock.names))
            try metadata.change(unlock, in: session, deadline)
        }
        delegations.didReturn(directories)
        metadata.grants.policy.withLock { $0.noteReturn(of: directories, now: BootClock.now()) }
    }

    /// Unlike a file's release, this waits for all buffered writes. In a delegated directory,
    /// neither `close` nor an unlock has waited for them.
    private func settleFiles(in directories: [InodeID], _ deadline: Deadline) throws(FileError) {
        guard !directories.isEmpty else { return }
        let homes = Set(directories)
        let written = files.written.filter { delegations.home(of: $0).map(homes.contains) ?? false }
        try files.settle(written, deadline)
    }

    /// Returns once no other client can change a directory that the kernel still caches (K11).
    private func downgrade(
        _ cached: [(directory: InodeID, until: Instant)], in session: ClientSession,
        _ deadline: Deadline
    ) throws(FileError) {
        let now = BootClock.now()
        let cached = cached.filter { $0.until > now }
        guard let end = cached.map(\.until).max() else { return }
        let leases = cached.map { KernelLease(directory: $0.directory, remaining: $0.until - now) }
        let leader = metadata.grants.leases.noteKernelLeases(until: end)
        // The masters may not know a new directory yet.
        for lease in leases { try metadata.commitJournal(.creation(of: lease.directory), deadline) }
        if try metadata.ask(.downgrade(leases, leader: leader), in: session, deadline) { return }
        try deadline.pause(end - BootClock.now())
    }

    /// Registers a locally opened file with the leader (K13).
    func registerOpen(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        while delegations.inspect({ $0.isOpen(inode) }) == true, let session = delegations.session {
            let isOpen = try metadata.opens.during { () throws(FileError) in
                try files.register(inode) { (forWriting) throws(FileError) in
                    _ = try metadata.ask(
                        .open(inode, forWriting: forWriting), in: session, deadline)
                }
            }
            // Otherwise another thread is opening or closing the file.
            if isOpen { delegations.handOver(inode) } else { try deadline.pause(.milliseconds(1)) }
        }
    }
}
