// The leader's work for volumes: barriers, quota recalls, snapshot schedules and background steps.
// A *barrier* is a moment at which no client writes to a volume. Snapshots and new limits need one.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct VolumeScheduler: Sendable {
    private var barriers = Barriers()
    private var schedules = ScheduleTimer()
    private var coldBarriers = ScheduleTimer()
    private var refreshes = RefreshReview()
    private var steps = StepTimer()
    private var locks = LockTimer()
    private var expiries = ExpiryQueue()
    @Indirect private(set) var jobs = LayerJobs()

    var wakeTime: Instant {
        let wake = min(barriers.wakeTime, schedules.wakeTime, coldBarriers.wakeTime)
        return min(wake, steps.wakeTime ?? wake, jobs.wakeTime ?? wake)
    }
    var sessions: [SessionID] { barriers.sessions }

    mutating func end(_ session: SessionID) { barriers.end(session) }

    // MARK: Requests

    mutating func answer(
        _ query: VolumeQuery, by session: SessionID, _ key: ClientKey?,
        _ supervisor: inout Supervisor, _ context: MasterContext
    ) throws(FileError) -> MetadataReply {
        switch query {
        case .flushed(let volume):
            barriers.confirmFlush(of: volume, by: session, context.metadata.tree)
            return .outcome(.done)
        case .jobs(let declined):
            return .volume(jobs.answer(declined: declined, &supervisor, context))
        case .storage(let volumes):
            let replies = StorageReplies(jobs: jobs, supervisor: supervisor, context: context)
            return .volume(.storage(replies.report(on: volumes, for: key)))
        case .spaceWait, .spaceWaitIn:
            var seconds = context.metadata.tree.spaceWait(at: context.date) {
                [cluster = supervisor.cluster] in cluster.isNearlyFull(context)
            }
            if case .spaceWaitIn(let set) = query {
                seconds = max(seconds, supervisor.makeRoom(in: set, context))
            }
            return .volume(.spaceWait(seconds: seconds))
        case .undecodable: return .volume(.paths([], next: nil))
        default:
            return try VolumeReport(jobs, supervisor.cluster.servers, context, for: key)
                .answer(query, by: session)
        }
    }

    /// Holds a change that cannot be proposed yet, and starts the barrier or recall that it needs.
    mutating func check(
        _ queued: QueuedChange, _ files: OpenFiles,
        _ context: MasterContext
    ) -> Hold? {
        guard case .volume(let change) = queued.change else {
            return context.metadata.tree.hasVolumes && !queued.isSettled(context)
                ? checkQuota(queued, files, context) : nil
        }
        guard !queued.isSettled(context) else { return nil }
        let (session, number, tree) = (
            queued.session, queued.request.message.number, context.metadata.tree
        )
        if change.isManagement {
            // Start no barrier for a change that the state machine will refuse to a client key.
            if queued.address.key != 0 {
                guard let key = context.metadata.keys.key(queued.address.key),
                    tree.refusal(ofManagement: change, with: key, by: session) == nil
                else { return nil }
            }
            if let refusal = refusal(of: change, context) { return .refuse(refusal) }
            if case .claim = change { return checkQuota(queued, files, context) }
            guard let volume = tree.barrier(of: change, by: session),
                tree.refusal(of: change, by: session) == nil
            else { return nil }
            barriers.begin(.request(session, number), in: volume, tree, now: context.now)
            return .park(.barrier(session, number))
        }
        if case .acquire(let volume, _, _) = change, barriers.withholds(volume, tree) {
            return .park(.pause(volume))
        }
        return checkQuota(queued, files, context)
    }

    /// Parks a change that will fit its quota once clients release allowances or unlinked files.
    private mutating func checkQuota(
        _ queued: QueuedChange, _ files: OpenFiles, _ context: MasterContext
    ) -> Hold? {
        switch context.metadata.tree.verdict(on: queued.change, by: queued.session) {
        case .fits: return nil
        case .blocked(let volume):
            barriers.recallAllowances(in: volume, context.metadata.tree)
            return .park(.allowances(volume))
        case .exceeds:
            let since = context.date.orphanHorizon
            return context.metadata.tree.fits(
                queued.change, withoutOrphansSince: since, isOpen: files.isOpen)
                ? .park(.orphans) : nil
        }
    }

    /// Whether a change exceeds a quota only because of unlinked files, of any age.
    func needsOrphans(for queued: QueuedChange, _ context: MasterContext) -> Bool {
        let tree = context.metadata.tree
        guard tree.hasVolumes, !queued.isSettled(context),
            case .exceeds = tree.verdict(on: queued.change, by: queued.session)
        else { return false }
        return tree.fits(queued.change, withoutOrphansSince: .zero)
    }

    /// Checks the preconditions that depend on the leader's unreplicated state.
    private func refusal(of change: VolumeChange, _ context: MasterContext)
        -> Outcome?
    {
        switch change {
        case .setStorage(let volume, let options):
            return context.metadata.refusal(of: options, for: volume).map(Outcome.refused)
        case .remove(let volume):
            let table = context.metadata.tree.volumes
            let hadGoal = table[volume]?.goalBarrier ?? .none != .none
            return hadGoal && jobs.movingBytes(in: volume, table) != 0
                ? .refused(Refusal(.hasOwnGoal, 0)) : nil
        case .snapshot(let id, _, _, _) where jobs.isTooDeep(id, context.metadata.tree.volumes):
            return .refused(Refusal(.layersTooDeep, 0))
        default: return nil
        }
    }

    /// Names the late client in the outcome of a request. It must precede `didApply`.
    func attributed(_ outcome: Outcome, of action: Command.Action) -> Outcome {
        guard case .refused = outcome, case .client(let session, let number, _, _) = action else {
            return outcome
        }
        return barriers.attributed(outcome, of: .request(session, number))
    }

    /// Updates the barriers after an applied change.
    mutating func didApply(
        _ change: VolumeChange, _ number: RequestNumber, of session: SessionID,
        _ context: MasterContext
    ) {
        switch change {
        case .release(let volume, _)
        where context.metadata.tree.leases.lease(of: session, in: volume) == nil:
            barriers.noteRelease(of: volume, by: session)
        // The session still has a lease, from a request that was in flight. Repeat the recall.
        case .release: barriers.notify([session])
        // Recall the new lease, because a barrier began to pause writes after it was proposed.
        case .acquire(let volume, _, _) where barriers.withholds(volume, context.metadata.tree):
            barriers.notify([session])
        case .snapshot, .configure, .reapplyGoal, .mirror, .create, .schedule, .limitMetadata,
            .setStorage, .limitOwner, .scheduleNested:
            barriers.finish(.request(session, number))
            schedules.expedite(after: change)
        default: break
        }
    }

    /// A counter that rises whenever a conflict over a barrier or a write lease may have ended.
    func releases(_ context: MasterContext) -> UInt64 {
        barriers.releases &+ context.metadata.tree.leases.releases
    }

    /// Whether a volume conflict persists. Returns false for quota conflicts, to force a recheck.
    func blocks(_ conflict: Conflict, _ context: MasterContext) -> Bool {
        switch conflict {
        case .barrier(let session, let number): barriers.delays(.request(session, number))
        case .pause(let volume): barriers.withholds(volume, context.metadata.tree)
        case .permits, .source, .allowances, .orphans, .delegation, .leases, .kernelLease,
            .writers:
            false
        }
    }

    // MARK: Barriers

    var hasBarrierWork: Bool { !barriers.isIdle }

    func hasRecalls(for session: SessionID, _ context: MasterContext) -> Bool {
        context.metadata.tree.hasVolumes
            && !barriers.recalls(of: session, context.metadata.tree).isEmpty
    }

    mutating func takeRecalls(of session: SessionID, _ context: MasterContext) -> [VolumeRecall] {
        guard context.metadata.tree.hasVolumes else { return [] }
        return barriers.takeRecalls(of: session, context.metadata.tree, now: context.now)
    }

    /// Notifies the writers, and proposes the scheduled snapshots and cold barriers that are ready.
    mutating func advanceBarriers(
        _ requests: RequestPipeline, _ permits: PermitIssuer, _ sharing: inout Sharing,
        _ context: inout MasterContext
    ) {
        barriers.advance(
            context.metadata.tree, proposed: requests.lastProposed, applied: requests.lastApplied,
            now: context.now)
        sharing.notify(barriers.takeUnnotified())
        let prepared = barriers.prepared
        for case .cold(let volume) in prepared
        where !context.proposals.isPending(.coldBarrier(volume)) {
            context.submit(.coldBarrier(volume), for: .coldBarrier(volume))
        }
        for case .schedule(let volume) in prepared
        where !context.proposals.isPending(.schedule(volume)) {
            // The secret keeps snapshot identities unique among cells with the same random seed.
            let digest = Digest(
                hmacOf: Array("\(context.random.next())".utf8), key: permits.secret.bytes)
            let identity = digest.bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) } | 1
            context.submit(.scheduledSnapshot(volume, identity: identity), for: .schedule(volume))
        }
    }

    // MARK: Schedules and background steps

    /// Starts the scheduled snapshots and background steps that are due.
    mutating func runTimers(
        _ resources: ResourceWatch, _ cluster: LiveCluster, _ context: inout MasterContext
    ) {
        func mustPurge() -> Bool {
            context.metadata.tree.deleted.holdsSpace && cluster.isNearlyFull(context)
        }
        let hasRoom = resources.shortage == nil
        jobs.advance(&context)
        advanceLocks(&context)
        let isCheckDue = schedules.takeCheck(now: context.now)
        if hasRoom { beginSchedules(context) } else { schedules.cancelRound() }
        if context.metadata.tree.hasCodes { beginColdBarriers(&context) }
        expiries.isShortOfMemory = resources.needsMemory
        if isCheckDue { expiries.scan(context.metadata.tree, at: context.date) }
        if context.metadata.tree.hasSteps || !expiries.isEmpty
            || isCheckDue
                && context.metadata.tree.hasExpired(
                    in: expiries.scope, at: context.date, isShortOfSpace: mustPurge())
        {
            steps.request(now: context.now)
        }
        guard steps.begin(now: context.now) else { return }
        let step = Command.Action.maintainScope(expiries.beginStep(), isShortOfSpace: mustPurge())
        context.submit(step, for: .volumeStep)
    }

    private mutating func advanceLocks(_ context: inout MasterContext) {
        guard let mark = context.metadata.tree.snapshots.locks.clock?.mark,
            let end = context.metadata.tree.snapshots.locks.nextEnd,
            let elapsed = locks.measure(since: mark, nextEnd: end, now: context.now),
            !context.proposals.isPending(.locks)
        else { return }
        context.submit(.advanceLocks(by: elapsed, since: mark), for: .locks)
    }

    /// Recalls the delegations and the labels that conversions wait for (V9).
    mutating func advanceConversions(_ sharing: inout Sharing, _ context: inout MasterContext) {
        guard !context.metadata.tree.conversions.isEmpty else { return }
        let tree = context.metadata.tree
        for conversion in tree.conversions.running {
            sharing.recall(tree.conversions.obstacle(to: conversion, tree), context)
        }
        barriers.notify(refreshes.advance(&sharing, &context))
    }

    /// Schedules the next background step if work remains. Purges for lack of space run only once a
    /// second, because disks report freed space late.
    mutating func finishStep(_ context: MasterContext) {
        let state = context.metadata
        expiries.endStep(state.tree, at: state.date)
        let hasMore =
            state.tree.hasSteps || !expiries.isEmpty
            || state.tree.hasExpired(
                in: expiries.scope, at: state.date, isShortOfSpace: false)
        steps.end(hasMore: hasMore, now: context.now)
    }

    private mutating func beginSchedules(_ context: MasterContext) {
        guard schedules.isBatchDue(now: context.now) else { return }
        let (tree, time) = (context.metadata.tree, context.date)
        let batch = schedules.takeBatch(
            now: context.now, due: { tree.volumes.due(at: time) },
            where: { [jobs, barriers] id in
                !barriers.contains(.schedule(id)) && tree.volumes[id]?.dueSnapshot(at: time) != nil
                    && !jobs.isTooDeep(id, tree.volumes)
            })
        for volume in batch {
            barriers.begin(.schedule(volume), in: volume, tree, now: context.now)
        }
    }

    /// The context is `inout` only to avoid its copy.
    private mutating func beginColdBarriers(_ context: inout MasterContext) {
        guard coldBarriers.isBatchDue(now: context.now) else { return }
        let (tree, time) = (context.metadata.tree, context.logTime)
        let batch = coldBarriers.takeBatch(
            now: context.now, due: { tree.volumes.dueForColdBarrier(at: time) },
            where: { [barriers] id in
                !barriers.contains(.cold(id)) && tree.volumes[id]?.cold.due ?? .latest <= time
            })
        for volume in batch { barriers.begin(.cold(volume), in: volume, tree, now: context.now) }
    }

    /// A barrier that a client has delayed is repeated later. Its data only stays in replicas.
    mutating func finishColdBarrier(of volume: VolumeID, _ outcome: Outcome, now: Instant) {
        barriers.finish(.cold(volume))
        if outcome == .done {
            coldBarriers.succeed(volume)
        } else {
            _ = coldBarriers.fail(volume, now: now)
        }
    }

    /// Handles the outcome of a scheduled snapshot.
    mutating func finishSchedule(
        of volume: VolumeID, _ outcome: Outcome, _ context: inout MasterContext
    ) {
        let outcome = barriers.attributed(outcome, of: .schedule(volume))
        barriers.finish(.schedule(volume))
        guard case .refused(let refusal) = outcome else {
            schedules.succeed(volume)
            return
        }
        guard schedules.fail(volume, now: context.now),
            let due = context.metadata.tree.volumes[volume]?.dueSnapshot(at: context.date)
        else { return }
        let path = String(decoding: context.metadata.tree.path(of: volume), as: UTF8.self)
        let name = VolumeSnapshot.name(of: due.kind, at: context.date) + path
        context.report("the scheduled snapshot \(name.debugDescription) failed: \(refusal)")
        context.record(.snapshotMissed, subject: UInt64(volume.rawValue), name: name)
    }
}
