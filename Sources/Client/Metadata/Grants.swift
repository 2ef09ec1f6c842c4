// The rights that the masters have granted to this client. `Recalls` returns them.
//
//   kind        right                                     table
//   exclusive   delegation of a directory (K1)            DelegationCache
//               open end of a file in it (K5)             DelegationCache
//               delegation of a file (K22)                FileDelegations
//               lock or right to append (K8, K7)          HeldLocks
//   shared      announced overwrite of a file (K50)       Overwrites
//               lease of a directory (K17, K11)           LeaseCache
//   budget      write lease of a volume (V1, V8)          WriteLeases
//               room of a user or a group (Q3)            OwnerQuotas
//
// Every right ends with its session.

package import Base
package import ClientPure
package import ClientSessions
import Platform

/// An exclusive right over one inode.
package enum Right {
    /// The inode is in a directory that is delegated to this client.
    case delegation
    /// The masters recover the mtime of this delegated file, and with `isLonger` also its size.
    case openEnd(isLonger: Bool)
    /// The file is delegated by itself. The delegation may be about to end.
    case fileDelegation
    /// A lock or the right to append, even if that session has ended.
    case lock(in: ClientSession)
}

package final class Grants: Sendable {
    let delegations: DelegationCache
    let fileDelegations = FileDelegations()
    let locks: HeldLocks
    let overwrites = Overwrites()
    let leases: LeaseCache
    let writeLeases: WriteLeases
    let quotas: OwnerQuotas
    let policy = Locked(GrantPolicy())

    init(masters: MasterSession, names: NameHints, hasJournal: Bool) {
        writeLeases = WriteLeases(masters: masters)
        quotas = OwnerQuotas(masters: masters)
        delegations = DelegationCache(
            masters: masters, names: names, writeLeases: writeLeases, quotas: quotas,
            isEnabled: hasJournal)
        locks = HeldLocks(recovery: masters.recovery)
        leases = LeaseCache(masters: masters)
    }

    package func holds(_ right: Right, on inode: InodeID) -> Bool {
        switch right {
        case .delegation: delegations.serves(inode)
        case .openEnd(let isLonger):
            inspect { $0.serves(inode) && $0.isEndOpen(of: inode, isLonger: isLonger) }
        case .fileDelegation: fileDelegations.contains(inode)
        case .lock(let session): locks.isLocked(inode, in: session)
        }
    }
    private func inspect(_ body: (borrowing DelegatedTree) -> Bool) -> Bool {
        delegations.inspect(body) ?? false
    }

    /// The leadership that this client follows, or 0 before its first poll.
    package var leader: UInt64 { leases.leader }

    // MARK: Delegated directories

    /// Whether the caches of an inode need no confirmation by the leader (K2). The inode is
    /// delegated and the session is renewed, so no other client can have changed it.
    package func keepsCurrent(_ inode: InodeID) -> Bool { delegations.isLeased(inode) }
    /// Whether no other client has had access to an inode since its creation.
    package func wasNeverShared(_ inode: InodeID) -> Bool { inspect { $0.isAlone(inode) } }
    /// Whether the journal may have changes of an inode. This outlasts the start of a return.
    package func mayHaveJournaled(_ inode: InodeID) -> Bool {
        delegations.mayHaveJournaled(inode)
    }
    /// Whether a delegation keeps a file that has neither a name nor a handle.
    package func isUnusedOrphan(_ inode: InodeID) -> Bool { inspect { $0.isUnusedOrphan(inode) } }

    /// A file that was open before its delegation has left the table (K66).
    package func endAdoption(of file: InodeID, isRetained: Bool) {
        delegations.endAdoption(of: file, isRetained: isRetained)
    }

    /// Whether names have recently moved from a file's delegated directory to a shared one (K64).
    package func isExporting(_ file: InodeID) -> Bool {
        guard let home = delegations.home(of: file) else { return false }
        return inspect { $0.isExporting(home, now: BootClock.now()) }
    }
    /// Sends the journal without the usual pause.
    package func hurryJournal() { _ = delegations.hurry() }

    /// The directory whose delegation covers an inode.
    package func delegatedDirectory(of inode: InodeID) -> InodeID? { delegations.home(of: inode) }

    /// Keeps the delegation of an inode until `unpin`. Returns its directory, or nil if the inode
    /// is not delegated.
    package func pin(_ inode: InodeID) -> InodeID? { delegations.enter(inode) }
    /// The same for a reply to the kernel. Also returns how long the kernel may cache the reply.
    package func pinForKernel(_ inode: InodeID) -> (directory: InodeID, ttl: Interval)? {
        delegations.enterWithTTL(inode)
    }
    /// The kernel caches the directory for `ttl` from now on.
    package func unpin(_ directory: InodeID, ttl: Interval = .zero) {
        delegations.leave(directory, ttl: ttl)
    }
    /// The kernel may cache directories of an earlier process until `end`.
    package func inheritKernelLeases(until end: Instant) { _ = leases.noteKernelLeases(until: end) }

    /// Adds a change of a delegated file to the journal. Returns nil if the masters must make it.
    /// Errors: those of the change, interrupted, timedOut.
    package func changeLocally(_ change: Change, _ deadline: Deadline) throws(FileError) -> Outcome?
    {
        try delegations.make(change, deadline, returnsDelegation: false)
    }
    /// The same for a size and an mtime. `isSynced` means that the masters could recover them.
    package func commitLocally(
        _ end: FileEnd, _ numbers: [SetNumber], isSynced: Bool, _ deadline: Deadline
    )
        throws(FileError) -> FileEndOutcome?
    {
        var end = end
        let writer = end.writer.take()
        let outcome = try delegations.make(
            .extend([end], numbers: numbers), deadline, isRecoverable: isSynced, writer: writer)
        return if case .extended(let outcomes)? = outcome { outcomes.first } else { nil }
    }

    /// The right under which the masters would recover this end of a file if the client crashed.
    package func cover(of end: RecoverableEnd, on inode: InodeID, in session: ClientSession)
        -> EndCover?
    {
        switch end {
        case .plain(let isLonger):
            if fileDelegations.covers(inode, isLonger: isLonger, in: session) {
                return .fileDelegation
            }
            return holds(.openEnd(isLonger: isLonger), on: inode) ? .openEnd : nil
        case .dated(let size):
            return inspect { $0.serves(inode) && $0.isEndDated(of: inode, at: size) }
                ? .openEnd : nil
        }
    }

    /// Announces that a delegated file may be newer, or also longer, than the masters know. Returns
    /// the journal position that includes the announcement, or nil if the file gets no open end.
    package func announce(_ end: RecoverableEnd, of inode: InodeID, _ deadline: Deadline)
        throws(FileError) -> UInt64?
    {
        guard delegations.serves(inode) else { return nil }
        switch end {
        case .plain(let isLonger):
            if holds(.openEnd(isLonger: isLonger), on: inode) { return delegations.hurry() }
        case .dated:
            guard delegations.session?.isUpgraded == true,
                !holds(.openEnd(isLonger: false), on: inode)
            else { return nil }
        }
        return try open(end, of: inode, deadline) ? delegations.hurry() : nil
    }
    /// Journals an open end. Returns false if the file gets none.
    func open(_ end: RecoverableEnd, of inode: InodeID, _ deadline: Deadline) throws(FileError)
        -> Bool
    {
        let lock: FileLock =
            switch end {
            case .plain(let isLonger): .end(of: inode, isLonger: isLonger)
            case .dated(let size): .end(of: inode, datedAt: size)
            }
        do throws(FileError) {
            return if case .opened? = try changeLocally(.lock(lock), deadline) { true } else {
                false
            }
        } catch {
            guard error == .noLocks else { throw error }
            return false
        }
    }

    /// Runs a request that changes a file's content at the masters, and applies its result to the
    /// delegation. Local changes of the file wait meanwhile.
    @discardableResult package func changeAtMasters(
        _ inode: InodeID, _ deadline: Deadline,
        _ request: () throws(FileError) -> (Attributes, Layout)?
    ) throws(FileError) -> (Attributes, Layout)? {
        try delegations.suspending(inode, deadline, request)
    }
    /// Records the first chunk that the masters have allocated for a delegated file.
    package func learnFirstChunk(_ layout: Layout) { delegations.learn(layout) }

    // MARK: Write leases

    /// The epoch of a `VolumeLabel`. It must be read before the request that returns the label.
    package var epoch: Int { writeLeases.epoch }

    /// Begins a call that may extend a file by `bytes`. `leave` must follow. Returns nil if the
    /// label is outdated. Errors: quota, readOnly (a mirror), notFound (the volume is removed),
    /// interrupted, timedOut.
    package func enter(
        _ label: VolumeLabel, bytes: UInt64, of owners: FileOwners, _ deadline: Deadline
    ) throws(FileError) -> WritePass? {
        let need = VolumeUsage(bytes: bytes)
        return try delegations.enterVolume(
            label, need: need, OwnerCharge(need, to: owners), deadline)
    }
    /// Ends a call, and returns the `unused` bytes to the allowance.
    package func leave(_ pass: WritePass, unused: UInt64 = 0) {
        if !pass.charge.isEmpty { quotas.end(pass.charge, used: .init(bytes: pass.bytes - unused)) }
        writeLeases.leave(pass, unused: unused)
    }

    /// Ensures the lease for writes that were accepted earlier, possibly in another session.
    /// Returns its barrier. Errors as `enter`, except quota.
    package func hold(_ volume: VolumeID, _ deadline: Deadline) throws(FileError) -> BarrierNumber {
        try writeLeases.hold(volume, deadline)
    }
    /// Whether this client has a lease in a volume where users or groups have quotas.
    package func limitsOwners(in volume: VolumeID) -> Bool { writeLeases.limitsOwners(in: volume) }
    /// Whether this client has a lease whose allowance of files is limited.
    package func limitsFiles(in volume: VolumeID) -> Bool { writeLeases.limitsFiles(in: volume) }
}
