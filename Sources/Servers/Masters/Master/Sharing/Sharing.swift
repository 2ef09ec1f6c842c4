// Coordinates clients that use the same files. Only the files in this folder change these tables.
//
//   Sharing.swift          open files (K13) and buffered writes (K20, K21)
//   SharingGrants.swift    leases, to cache (K17), and delegations, to change (K1, K22)
//   SharingRecalls.swift   recalls of these grants
//   SharingLocks.swift     waiting for file locks (K8)
//
// Invariant: if the leader cannot know who has a file open, it assumes more holders, never fewer.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct Sharing: Sendable {
    var files: OpenFiles
    var writers = FileWriters()
    var leases: DirectoryLeases
    var leasePauses: GrantPauses
    var delegationPauses: GrantPauses
    var recalls = RecallQueue()
    var locks = LockQueue()
    private var lookups = RecentLookups()
    private(set) var writes: RecentWrites
    @Indirect var lost: LostWriters

    init(term: UInt64, grantPause: Interval, _ context: MasterContext) {
        let older = context.metadata.sessions.views.map(\.id)
        files = OpenFiles(older: older, now: context.now)
        leases = DirectoryLeases(term: term, older: older, now: context.now)
        (leasePauses, delegationPauses) = (
            GrantPauses(unit: grantPause), GrantPauses(unit: grantPause)
        )
        writes = RecentWrites(since: context.metadata.tree.calendar.latestDate(at: context.logTime))
        lost = LostWriters(older: older, fenceVersion: context.metadata.sessions.fenceVersion)
    }

    var wakeTime: Instant { min(locks.wakeTime, recalls.wakeTime) }
    var waiters: [ReplyAddress] { recalls.waiters + locks.waiting.compactMap(\.waiter?.address) }
    /// The sessions that have state here. The list may contain duplicates.
    var sessions: [SessionID] {
        files.sessions + leases.sessions + writers.sessions + recalls.sessions
    }

    /// False while a client may still rely on a lease from an earlier leader.
    func knowsLeases(now: Instant) -> Bool { !leases.isUnknown(now: now) }

    mutating func end(_ session: SessionID) {
        files.end(session)
        leases.end(session)
        writers.end(session)
        recalls.end(session)
        lost.end(session)
    }

    /// Replaces the list of spared sessions, whose leases have expired (K48).
    mutating func disregard(_ silent: [SessionID]) {
        files.silent = Set(silent)
        leases.forgetInherited(silent)
    }

    /// A successor stands for the open files and the kernel leases of its predecessor (K32).
    mutating func supersede(_ old: SessionID, by session: SessionID) {
        files.expectRegistration(of: session)
        leases.supersede(old, by: session)
    }

    mutating func forget(_ connection: ConnectionID, now: Instant) {
        _ = locks.remove { $0.address.peer == .client(connection) }
        recalls.forget(connection)
        let silent = lost.forget(connection)
        if silent.contains(where: { !writers.files(of: $0).isEmpty }) {
            notify(lost.alert(now: now))
        }
    }

    /// Registers a query on arrival, and determines which proposed entry its reply must wait for.
    mutating func register(
        _ queued: inout QueuedQuery, _ requests: RequestPipeline, _ context: MasterContext
    )
        -> Hold?
    {
        let (session, now) = (queued.session, context.now)
        if let place = queued.query.lookup {
            lookups.record(.name(place), by: session, now: now)
            // Wait for a proposed removal of the name, which does not know of this lookup.
            if requests.isChanging(place) { queued.awaitedEntry = requests.lastRemoval }
        }
        guard case .session(let call) = queued.query else { return nil }
        switch call {
        case .lease(let lease):
            if let conflict = beginLeases(lease, for: &queued, context) { return .park(conflict) }
            if !queued.leases.isEmpty {
                // Wait for the changes already proposed, because they cannot recall these leases.
                queued.awaitedEntry = requests.lastProposed
            } else if lease.name.isEmpty {
                return .refuse(.held(.none, .names(of: lease.directory)))
            }
        case .open(let file), .openForWriting(let file):
            files.open(file, by: session)
            (queued.openedFile, queued.awaitedEntry) = (file, requests.lastRemoval)
        case .describe(let request):
            guard let (file, place) = request.openedFile(in: context.metadata.tree) else { break }
            // If the name is about to change, the client opens the new file with a second query.
            if requests.isChanging(place) { lookups.record(.name(place), by: session, now: now) }
            files.open(file, by: session)
            (queued.openedFile, queued.awaitedEntry) = (file, requests.lastRemoval)
        case .wanted(_, let term):
            leases.renew(session, term: term, now: now)
            lost.notePoll(
                of: session, from: queued.address.peer, isRegistered: term == leases.term, now: now)
        default: break
        }
        return nil
    }

    /// Updates the tables after an applied change. `opens` means that a create also opens its file.
    mutating func didApply(
        _ change: Change, _ outcome: Outcome, by session: SessionID, opens: Bool,
        _ context: MasterContext
    ) {
        let fence = context.metadata.sessions.fenceVersion
        switch (change, outcome) {
        case (_, .created(let file, _)):
            if opens { files.open(file.inode, by: session) }
            guard files.holders(of: file.inode).contains(session) else { break }
            writers.add(session, to: file.inode)
            writers.markTailClean(file.inode, fence: fence)
        case (.truncate(let file, Change.currentSize), .opened):
            writers.markTailClean(file, fence: fence)
        case (_, .extended(let outcomes)):
            let areHoldersKnown = files.unknown(now: context.now).isEmpty
            for case .done(let file) in outcomes
            where !areHoldersKnown || files.holders(of: file.inode) != [session] {
                writes.record(file, by: session)
            }
        case (.journal(let entries), _) where context.metadata.tree.hasVolumes:
            let tree = context.metadata.tree
            for entry in entries {
                let held = MetadataLedger.delegation(exceedingLimitWith: entry, of: session, tree)
                recall(held, context)
            }
        // Clear old recalls, so that they do not apply to the new delegation or lock.
        case (_, .delegated(let directories)): recalls.remove(directories, of: session)
        case (.lock(let lock, _), .opened) where !lock.flavour.isOfApplications:
            recalls.remove([lock.inode], of: session)
        default: break
        }
        leaveLockQueue(after: change, outcome, of: session)
    }

    // MARK: Open files

    /// Registers the files that a session had open under an earlier leader.
    mutating func reopen(_ inodes: [InodeID], isAll: Bool, by session: SessionID) {
        files.reopen(inodes, isAll: isAll, of: session)
    }

    mutating func confirmOpenFiles(of session: SessionID, term: UInt64) {
        if term == leases.term { files.confirm(session) }
    }

    mutating func close(_ file: InodeID, by session: SessionID) {
        files.close(file, by: session)
        if !files.holders(of: file).contains(session) { writers.remove(session, from: file) }
    }

    /// Undoes the registration of an open that does not succeed now.
    mutating func cancelOpen(_ queued: QueuedQuery) {
        if let file = queued.openedFile { close(file, by: queued.session) }
    }

    /// Records a lookup, because the session may be about to open the file.
    mutating func noteLookup(of found: Attributes, by session: SessionID, now: Instant) {
        if found.kind != .directory { lookups.record(.inode(found.inode), by: session, now: now) }
    }

    /// Adds what the leader knows of open files to a change that removes or replaces names.
    mutating func completing(
        _ change: Change, of session: SessionID, _ requests: RequestPipeline,
        _ context: MasterContext
    ) -> Change {
        var change = change
        // Another writer of a staged file would still write to the frozen chunks (V34).
        if case .publish(var request) = change, request.publication.freezes,
            let file = request.file?.inode,
            !context.metadata.tree.orphans.isHeld(file, by: session),
            mayHaveWriter(of: file, beside: session, context)
        {
            request.publication.freezes = false
            change = .publish(request)
        }
        return change.mappingHolders { place, own in
            holders(of: place, session, retains: !own.isEmpty, requests, context)
        }
    }

    /// The sessions that may still use a file after its name is removed. `retains` means that the
    /// kernel of the removing session still refers to the file.
    private mutating func holders(
        of place: NamePlace, _ remover: SessionID, retains: Bool, _ requests: RequestPipeline,
        _ context: MasterContext
    ) -> [SessionID] {
        let (inode, now) = (context.metadata.tree.child(place.parent, place.name), context.now)
        var found = Set(lookups.sessions(.name(place), now: now))
        if let inode { found.formUnion(lookups.sessions(.inode(inode), now: now)) }
        // A silent client has not returned its lease, and may have opened the file under it.
        found.formUnion(Set(leases.holders(of: place.parent)).subtracting(files.silent))
        if retains { found.insert(remover) } else { found.remove(remover) }
        found.formUnion(files.unknown(now: now))
        if requests.isChanging(place) {
            found.formUnion(files.sessions)
        } else if let inode {
            found.formUnion(files.holders(of: inode))
        }
        return found.filter(context.metadata.sessions.contains).sorted()
    }

    // MARK: Lost writers

    /// Follows the expiry and the fencing of sessions. Must precede `end` for an expired session,
    /// and the release of its delegations.
    mutating func observeFences(_ cluster: LiveCluster, _ context: MasterContext) {
        recordExpiries(context)
        lost.confirmFences(cluster, context)
    }

    mutating func recordExpiries(_ context: MasterContext) {
        guard lost.recordedVersion < context.metadata.sessions.fenceVersion else { return }
        lost.recordExpiries(writers, context)
        notify(lost.alert(now: context.now))
    }

    /// Whether another session may have the file open for writing. A client that died with the
    /// previous leader never registers its files, so it counts until its session has expired.
    func mayHaveWriter(
        of file: InodeID, beside session: SessionID, _ context: MasterContext
    )
        -> Bool
    {
        if writers.hasWriter(of: file, beside: session) { return true }
        guard context.now < leases.inheritedUntil + Limits.sessionTerm * 2 else { return false }
        return leases.inherited.contains { $0 != session && context.metadata.sessions.contains($0) }
    }

    /// The files that may have changed without a commit (K11).
    mutating func abandonedFiles(
        since version: UInt64, for session: SessionID, _ context: MasterContext
    ) -> AbandonedFiles {
        recordExpiries(context)
        return lost.files(since: version, for: session, writers, context)
    }

    // MARK: Buffered writes

    /// Registers a writer. A client key needs write access, because writers delay other clients.
    mutating func addWriter(_ session: SessionID, to file: InodeID, _ context: MasterContext) {
        if let key = context.metadata.keys.key(of: session),
            writers.rights(on: file, with: key, by: session, context.metadata.tree)?
                .contains(.write) != true
        {
            return
        }
        if context.metadata.tree.knows(file) { writers.add(session, to: file) }
    }

    mutating func confirmFlush(of inodes: [InodeID], by session: SessionID) {
        writers.confirm(inodes, by: session)
    }

    /// Notes that a refused size update may have left data beyond the end of its files.
    mutating func didRefuse(_ change: Change) {
        guard case .extend(let ends, _) = change else { return }
        for end in ends { writers.suspectTail(end.inode) }
    }

    /// Recalls the buffered writes of other sessions. Returns nil once they are flushed.
    mutating func awaitWriters(
        of file: InodeID, by session: SessionID, timeout: Interval?, _ now: Instant
    )
        -> Hold?
    {
        // A new leader does not know all writers until clients have confirmed their leases.
        guard knowsLeases(now: now) else { return .refuse(.retry) }
        guard let others = writers.recall(file, for: session, timeout: timeout, now: now) else {
            return nil
        }
        for writer in others { recalls.notify(writer) }
        return .park(.writers(file, session))
    }

    /// Delays a truncation or a new mtime until the earlier writes of other clients are flushed.
    mutating func checkWriters(before queued: QueuedChange, _ context: MasterContext) -> Hold? {
        let (session, now) = (queued.session, context.now)
        if case .setAttributes(let file, let changes) = queued.change, case .at? = changes.modified,
            !queued.isSettled(context)
        {
            return awaitWriters(of: file, by: session, timeout: Limits.shareTerm, now)
        }
        if case .publish(let request) = queued.change, let file = request.file?.inode,
            !context.metadata.tree.orphans.isHeld(file, by: session), !queued.isSettled(context)
        {
            return awaitWriters(of: file, by: session, timeout: Limits.shareTerm, now)
        }
        if case .reallocate(let place, _) = queued.change, !queued.isSettled(context) {
            return awaitWriters(of: place.chunk.inode, by: session, timeout: Limits.shareTerm, now)
        }
        if case .volume(.share(let request)) = queued.change, !queued.isSettled(context) {
            return awaitWriters(of: request.target, by: session, timeout: Limits.shareTerm, now)
        }
        guard case .truncate(let file, let size) = queued.change, !queued.isSettled(context) else {
            return nil
        }
        // Wait without a timeout, because a silent writer may have left data beyond EOF.
        if let hold = awaitWriters(of: file, by: session, timeout: nil, now) { return hold }
        guard size == Change.currentSize else { return nil }
        // This truncation only discards data beyond EOF. Skip the log entry if there is none.
        let append = FileLock(inode: file, flavour: .append, owner: 0)
        let isClean =
            writers.isTailClean(file, fence: context.metadata.sessions.fenceVersion)
            && context.metadata.tree.obstacle(to: append, of: session) == nil
        guard isClean else { return nil }
        locks.finish(append, of: session)
        return .refuse(.done)
    }
}
