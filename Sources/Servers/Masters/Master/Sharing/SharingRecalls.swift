// Recalls the leases and delegations that conflict with a request (K23). The leader cannot call a
// client, so each client keeps one poll open, and recalls travel in the replies to these polls.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

extension Sharing {
    // MARK: Conflicts

    /// Recalls the delegation of another session that covers the subject of a query.
    mutating func recallConflict(
        to query: MetadataQuery, for session: SessionID, _ context: MasterContext
    )
        -> Conflict?
    {
        var touched = query.subjects
        switch query {
        case .read(.volume(.deletedFiles(.probe(let directory, _), _))): touched.append(directory)
        case .read(.volume(.permissions(let objects, let scope))) where scope.user != 0:
            for object in objects { touched += context.metadata.tree.guards(of: object.inode) }
        case .read(.obstacle): return nil
        default: break
        }
        return recall(context.metadata.tree.foreignDelegation(over: touched, of: session), context)
    }

    /// Recalls the delegation of another session that covers an inode.
    mutating func recallConflict(
        over inode: InodeID, for session: SessionID, _ context: MasterContext
    ) -> Conflict? {
        guard let held = context.metadata.tree.delegation(over: inode), held.holder != session
        else { return nil }
        return recall(held, context)
    }

    /// Recalls the delegations of all other sessions over the inodes, and returns one of them.
    mutating func recallConflicts(
        over inodes: [InodeID], for session: SessionID, _ context: MasterContext
    ) -> Conflict? {
        var conflict: Conflict?
        for inode in inodes {
            conflict = recallConflict(over: inode, for: session, context) ?? conflict
        }
        return conflict
    }

    /// Recalls the delegation or the leases that a change would violate.
    mutating func recallConflict(
        to change: Change, for session: SessionID, _ context: MasterContext
    )
        -> Conflict?
    {
        // An undelete bypasses the kernel, so the requesting mount's caches are recalled too.
        let session = if case .volume(.restoreDeleted) = change { SessionID.none } else { session }
        if let found = recall(context.metadata.tree.obstacle(to: change, of: session), context) {
            return found
        }
        let touched = context.metadata.tree.leasable(touchedBy: change)
        var conflict: Conflict?
        for inode in touched {
            guard let directory = context.metadata.tree.home(of: inode) else { continue }
            conflict = recallLeases(of: directory, for: session, now: context.now) ?? conflict
        }
        guard conflict != nil || leasePauses.hasWaitingChanges else { return nil }
        for inode in touched {
            guard let directory = context.metadata.tree.home(of: inode) else { continue }
            leasePauses.noteChange(in: directory, isWaiting: conflict != nil, now: context.now)
        }
        return conflict
    }

    @discardableResult mutating func recall(_ delegation: Delegation?, _ context: MasterContext)
        -> Conflict?
    {
        guard let delegation else { return nil }
        if recalls.add(delegation.inode, of: delegation.holder),
            context.metadata.tree.home(of: delegation.inode) == delegation.inode
        {
            delegationPauses.noteRecall(of: delegation.inode, now: context.now)
        }
        return .delegation(delegation)
    }

    mutating func recallLeases(of directory: InodeID, for session: SessionID, now: Instant)
        -> Conflict?
    {
        let (holders, until) = leases.recall(directory)
        notify(holders)
        if !holders.isEmpty {
            leasePauses.noteRecall(of: directory, holders: holders.count, now: now)
        }
        if now < until { return .leases(directory, until: until) }
        return leases.kernelLeaseEnd(of: directory, beside: session, now: now).map {
            .kernelLease(until: $0)
        }
    }

    /// A counter that rises whenever a conflict over a lock, a lease or a writer may have ended.
    func releases(_ context: MasterContext) -> UInt64 {
        context.metadata.tree.locks.releases &+ leases.releases &+ writers.releases
    }

    /// Whether a conflict between clients still exists.
    func blocks(_ conflict: Conflict, _ context: MasterContext) -> Bool {
        switch conflict {
        case .delegation(let held): context.metadata.tree.delegation(over: held.inode) == held
        case .leases(let directory, _): leases.isRecalling(directory, now: context.now)
        case .kernelLease: true
        case .writers(let file, let session): writers.isWaiting(session, for: file)
        case .barrier, .pause, .permits, .source, .allowances, .orphans: false
        }
    }

    // MARK: Polls

    /// Schedules immediate replies to the polls of sessions that have a new recall.
    mutating func notify(_ sessions: [SessionID]) {
        for session in sessions { recalls.notify(session) }
    }

    /// Holds a poll until there is a new recall. An unanswered recall is repeated soon.
    mutating func holdPoll(
        _ poll: QueuedQuery, _ backlog: Backlog, hasVolumeRecalls: Bool,
        _ context: inout MasterContext
    ) {
        let session = poll.session
        var wait = leases.hasLeases(session) ? Limits.sharePark : Limits.lockPark
        if !recalledDelegations(of: session, context).isEmpty
            || !leases.recalled(of: session).isEmpty
            || writers.hasRecalls(for: session) || hasVolumeRecalls
        {
            wait = RecallQueue.step * 2
        }
        if !leases.isCurrent(for: session) { recalls.notify(session) }
        if let replaced = recalls.hold(
            poll.address, backlog, of: session, until: context.now + wait)
        {
            context.reply(.retry, to: replaced.address)
        }
    }

    mutating func takeDuePolls(now: Instant) -> [(session: SessionID, address: ReplyAddress)] {
        recalls.takeDue(now: now)
    }

    /// Builds the reply to a poll, with one kind of recall. If other kinds remain, the next poll is
    /// answered at once.
    mutating func answerPoll(
        of session: SessionID, volumeRecalls: [VolumeRecall], _ context: MasterContext
    )
        -> MetadataReply
    {
        let delegated = Array(recalledDelegations(of: session, context).prefix(Limits.unlocks))
        let leased = leases.recalled(of: session)
        let hasGrants = !delegated.isEmpty || !leased.isEmpty
        if !volumeRecalls.isEmpty {
            if hasGrants || writers.hasRecalls(for: session) { recalls.notify(session) }
            return .volume(.recalls(volumeRecalls))
        }
        if lost.takeAlert(of: session) {
            recalls.notify(session)
            return .abandoned(AbandonedFiles(fenceVersion: 0, inodes: [], isComplete: false))
        }
        let isDue = leases.needsListing(session, now: context.now)
        if isDue, writers.hasRecalls(for: session) { recalls.notify(session) }
        let unflushed = isDue ? [] : writers.notify(session, repeats: !hasGrants)
        if unflushed.isEmpty {
            leases.noteListing(for: session, now: context.now)
            return .wanted(delegated, shared: leased, leader: leases.term)
        }
        if hasGrants { recalls.notify(session) }
        return .flush(unflushed)
    }

    /// The recalled delegations and append locks that the session still holds.
    mutating func recalledDelegations(of session: SessionID, _ context: MasterContext)
        -> [InodeID]
    {
        var (held, released) = ([InodeID](), [InodeID]())
        for inode in recalls.inodes(of: session) {
            let isHeld = Self.holdsRight(session, over: inode, context)
            if isHeld { held.append(inode) } else { released.append(inode) }
        }
        recalls.remove(released, of: session)
        return held
    }

    /// Whether another client has asked for a session's delegation, append lock or writes.
    func hasRecalls(for session: SessionID, _ context: MasterContext) -> Bool {
        writers.hasRecalls(for: session)
            || recalls.inodes(of: session).contains { Self.holdsRight(session, over: $0, context) }
    }

    private static func holdsRight(
        _ session: SessionID, over inode: InodeID, _ context: MasterContext
    )
        -> Bool
    {
        let append = FileLock(inode: inode, flavour: .append, owner: 0)
        let delegation = context.metadata.tree.delegation(over: inode)
        return delegation?.holder == session && delegation?.inode == inode
            || context.metadata.tree.locks.hasLock(like: append, session)
    }
}
