// Adds, moves and removes replicas (C9, C19, C24). A set's primary backfills the target disk, which
// is called a *learner* until it becomes a member. When the learner has caught up, one new epoch of
// the set adds it and removes the member that it replaces.
//
//   task     condition of the set
//   repair   it has fewer members than its goal
//   drain    a member is on a draining server, is foreign or misplaced, or is its only one and
//            out of a client's reach
//   move     the running rebalance plan lists it
//
// Invariants:
//  1. `RepairQueue` bounds the backfills of each disk, and admits the most urgent sets first.
//  2. No task leaves a set with fewer members than it had.
//  3. Targets are not in the Paxos log. A new leader continues the backfills that primaries report.
//  4. A target that is unreachable or stores nothing is abandoned for another (C23).

import Base
import MasterState
import Placement
import Wire

struct SetTask: Hashable, Sendable {
    var kind: TaskStatus.Kind
    /// The member that the new replica replaces; nil for a repair.
    var from: DiskID?
    /// The target disk that the rebalance plan names; nil for other tasks, or if that disk failed.
    var to: DiskID?
}

struct Repairer: Sendable {
    /// The most disks that all searches for backfill targets examine in one turn.
    private static let examinedPerTurn = 32_768

    private(set) var queue = RepairQueue()
    private(set) var pacer = MovePacer()

    /// Adopts the current rebalance plan. Returns the sets whose planned move has changed.
    mutating func follow(_ plan: Rebalance?) -> [SetID] { queue.follow(plan) }

    /// Frees the backfill slots of a set that has ended.
    mutating func forget(_ state: SetState) { queue.account(for: state) }

    /// Returns queued sets that may be able to proceed in this turn.
    mutating func wake(limit: Int, _ context: MasterContext) -> [SetID] {
        let searches = Self.examinedPerTurn / max(1, context.metadata.cluster.diskCount)
        return queue.wake(limit: limit, searches: max(4, searches))
    }

    // MARK: Reviews

    /// Determines the set's task, and observes the progress of its backfill. `foreign` is a member
    /// that can move to the set's medium, or away from another member.
    mutating func assignTask(
        to state: SetState, foreign: DiskID?, _ sets: inout SetTable, _ context: inout MasterContext
    )
        -> SetState
    {
        let (move, now) = (queue.openMove(of: state.id), context.now)
        let task = state.neededTask(move, foreign: foreign, context)
        let stall = context.faults.takeStall(of: state.id)
        let isActive = task != nil || move != nil
        var state = state
        defer { queue.account(for: state) }
        guard
            isActive || state.hasActivity
                || state.completeCount != state.configuration.members.count
        else { return state }
        var activity = state.activity
        if !isActive || task?.kind != activity.task?.kind { activity.watch = CopyWatch() }
        if isActive {
            if let stall { activity.watch.resume(stall, now: now) }
            activity.watch.observe(
                target: state.fill, learner: state.learner(context),
                isQueued: state.isQueued(context), now: now)
        }
        activity.task = task
        activity.lacksSince =
            task?.kind == .repair ? activity.lacksSince ?? state.lastLoss(context) : nil
        if task == nil { (activity.fill, activity.waits) = (nil, nil) }
        // A replica that is too far behind for the primary's log needs a full copy.
        if activity.fillKind == .catchUp, let fill = activity.fill,
            state.lag(of: fill, context) ?? 0 > Limits.preparedRecords
        {
            activity.fillKind = .copy
        }
        state = sets.assign(activity, to: state.id) ?? state
        return state
    }

    /// Updates the set's backfill slots, and marks the replicas on non-members that may be deleted.
    mutating func finishReview(
        of state: SetState, _ cluster: inout LiveCluster, _ context: MasterContext
    )
        -> SetState
    {
        queue.account(for: state)
        let discards = state.discardableStrays(queue.moves, cluster.servers.disks, context)
        guard discards != state.discards else { return state }
        return cluster.sets.updateActivity(of: state.id) { $0.discards = discards } ?? state
    }

    // MARK: Backfills

    /// Starts, monitors or completes the backfill of a set.
    mutating func performTask(
        of id: SetID, _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) {
        guard let state = cluster.sets[id], !state.isChanging,
            state.task != nil || state.learner(context) != nil
        else { return }
        let (set, now) = (state.configuration, context.now)
        if state.isFrozen {
            return cluster.sets.wait(state, for: state.held.map(WaitReason.held) ?? .frozen, now)
        }
        guard cluster.servers.isUsable(set.primary, context) else {
            // The backfill cannot run, so other sets may use its slots.
            cluster.sets.stopFill(of: id)
            return cluster.sets.wait(state, for: .primary(set.primary), now)
        }
        if reroute(state, &cluster, &context) { return }
        guard let primary = state.epochReport(context), primary.isServing else {
            return cluster.sets.wait(state, for: .primary(set.primary), now)
        }
        // Replacing a dead learner needs a new epoch only if the learner is *counted*, which means
        // that writes already wait for its acknowledgement.
        if let learner = primary.learner, learner.isCounted || !isGone(learner, cluster, context) {
            return monitor(learner, of: state, &cluster, &context)
        }
        guard let task = state.task else { return }
        if let fill = state.fill {
            if cluster.servers.isUsable(fill, context), !set.members.contains(fill) { return }
            cluster.sets.stopFill(of: id)
        }
        act(on: chooseTarget(task, state, cluster, context), task, state, &cluster, &context)
    }

    private mutating func act(
        on choice: TargetChoice, _ task: SetTask, _ state: SetState, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) {
        let (primary, now) = (state.configuration.primary, context.now)
        switch choice {
        case .search(let reason):
            guard let found = search(task, state, otherwise: reason, &cluster, &context) else {
                return
            }
            act(on: found, task, state, &cluster, &context)
        case .wait(let reason): cluster.sets.wait(state, for: reason, now)
        case .queue(let disk, let kind):
            queue.enqueue(state, at: disk, for: kind)
            cluster.sets.wait(state, for: .busy(disk), now)
        case .fill(let target, _) where needsEpoch(toFill: target, state, cluster, context):
            Reconfiguration.propose(state.configuration.members, for: state, &cluster, &context)
        case .fill(let target, let kind):
            if task.kind == .move, let plan = context.metadata.rebalancer.plan {
                // An automatic plan also limits the rate of each disk.
                let paced = plan.id == context.metadata.settings.ownPlan ? [primary, target] : []
                let disks = paced.compactMap(cluster.views.cell.disk)
                pacer.begin(bytes: state.storedBytes(context), limited: disks, in: plan, now: now)
            }
            cluster.sets.startFill(of: state.id, to: target, kind)
            // Do not log catch-ups, because a returning host needs one for each of its sets.
            if kind == .copy {
                let name = cluster.servers.name(of: target, context)
                context.report("set \(state.id): copying a replica to \(name)")
            }
            if let server = context.disk(primary)?.server { cluster.orders.owe(server) }
        }
    }

    /// A replica that may have lost the end of its log is sound only after it starts an epoch.
    /// If it has already started the current one, a backfill would never make it a member.
    private func needsEpoch(
        toFill target: DiskID, _ state: SetState, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Bool {
        guard let replica = state.report(from: target, context) else { return false }
        return replica.lacksRecords && replica.epoch == state.configuration.epoch
            && state.primaryReport(context)?.hasRot == false
            && state.configuration.members.allSatisfy { cluster.servers.isUsable($0, context) }
    }

    /// Searches the cell for a target. Returns nil if the search is postponed.
    private mutating func search(
        _ task: SetTask, _ state: SetState, otherwise reason: WaitReason?,
        _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) -> TargetChoice? {
        let (now, set, view) = (context.now, state.configuration, cluster.views.cell)
        let generation = cluster.servers.disks.generation
        if let next = state.activity.nextSearch, now < next.time, next.generation == generation {
            guard case .busy(let disk)? = state.waits else { return nil }
            if !queue.isFree(disk) { return .queue(disk, .copy) }
        }
        guard queue.admitSearch(for: state) else { return nil }
        var random = context.random
        let target = bestTarget(task, state, &random, cluster, context)
        context.random = random
        if let target, queue.isFree(target) {
            cluster.views.expect(
                copyset: set.members.filter { $0 != task.from } + [target], now: now)
            if task.kind != .move { return .fill(target, .copy) }
        }
        if let target, task.kind == .move { return admitMove(of: state, to: target, view, context) }
        // Back off, so that failing searches take only a bounded share of the leader's time.
        let examined = Int64(cluster.sets.withTask.count * view.disks.count)
        cluster.sets.updateActivity(of: state.id) { activity in
            activity.nextSearch = (now + min(.microseconds(5) * examined, .seconds(60)), generation)
            if target == nil, task.kind != .move {
                activity.watch.allowRetry(blocksWrites: !set.acceptsWrites, now: now)
            }
        }
        if let target { return .queue(target, .copy) }
        if task.kind == .repair, let left = maintenanceWait(of: set, cluster.servers, context) {
            return .wait(.absent(seconds: left.wholeSeconds))
        }
        return .wait(reason ?? .noPlace(PlacementPolicy.unfit(beside: set.members, in: view)))
    }

    /// Unlike a member, a learner does not prevent the removal of its disk from the cell.
    private func isGone(
        _ learner: LearnerProgress, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Bool {
        context.disk(learner.disk) == nil
            || cluster.servers.disks.isGone(learner.disk, now: context.now)
    }

    /// Promotes a learner that is ready, or dismisses one that is no longer wanted.
    private func monitor(
        _ learner: LearnerProgress, of state: SetState, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) {
        let (disk, members) = (learner.disk, state.configuration.members)
        let isSlow = context.isGray(disk) && state.slowMembers(context).contains { $0.disk == disk }
        let isWanted =
            !isSlow && !state.watch.hasFailed(disk)
            && state.task.map { $0.to == nil || $0.to == disk } ?? false
        guard isWanted, cluster.servers.isUsable(disk, context) else {
            cluster.sets.stopFill(of: state.id)
            // If writes already wait for the learner, only a new epoch can remove it (C9).
            if !isWanted || learner.isCounted && isGone(learner, cluster, context) {
                Reconfiguration.propose(members, for: state, &cluster, &context)
            }
            return
        }
        if state.fill != disk || state.waits != nil {
            let kind = state.fill == disk ? state.activity.fillKind : .copy
            cluster.sets.startFill(of: state.id, to: disk, kind)
        }
        guard learner.isReady, state.report(from: disk, context)?.hasRot == false else { return }
        var staying = members.filter { $0 != state.task?.from }
        // The next primary must be a current member (C2), so a sole member leaves one epoch later.
        if staying.isEmpty, context.metadata.settings.enforcedGoal != nil { staying = members }
        Reconfiguration.propose((staying + [disk]).sorted(), for: state, &cluster, &context)
    }

    /// Gives a stuck backfill another primary or target. Returns false if nothing was changed.
    private func reroute(
        _ state: SetState, _ cluster: inout LiveCluster, _ context: inout MasterContext
    )
        -> Bool
    {
        let set = state.configuration
        guard let target = state.fill else {
            guard let planned = state.task?.to, state.waits?.isBlocked == true,
                state.watch.stalledTime >= CopyWatch.timeout
            else { return false }
            abandon(planned, of: state, "it cannot take the replica", &cluster, &context)
            return true
        }
        guard !set.members.contains(target) else { return false }
        let idle = state.watch.idleTime(context.now)
        if idle >= Limits.memberSilence { cluster.suspectLink(set.primary, target, context) }
        if idle >= CopyWatch.timeout, let server = context.disk(set.primary)?.server,
            cluster.servers.hasUnreadReports(server)
        {
            return false
        }
        // Damage on the primary stops every backfill, so another target would only waste space.
        if idle >= CopyWatch.timeout, state.primaryReport(context)?.hasRot != true {
            abandon(target, of: state, "no progress for \(idle.wholeSeconds) s", &cluster, &context)
        } else if cluster.views.cell.connects(set.primary, to: [target]) {
            return false
        } else if let hub = state.hubs(reaching: set.members + [target], cluster, context).first {
            Reconfiguration.propose(set.members, preferring: hub, for: state, &cluster, &context)
        } else {
            let source = cluster.servers.name(of: set.primary, context)
            abandon(target, of: state, "it has no link to \(source)", &cluster, &context)
        }
        return true
    }

    private func abandon(
        _ target: DiskID, of state: SetState, _ reason: String, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) {
        let (now, name) = (context.now, cluster.servers.name(of: target, context))
        cluster.sets.updateActivity(of: state.id) { activity in
            activity.watch.abandon(target, now: now)
            activity.fill = nil
        }
        context.report("set \(state.id): abandoned the copy to \(name): \(reason)")
        if state.watch.lastFailure?.target != target, let server = context.disk(target)?.server {
            context.record(.copyAbandoned, subject: server.rawValue, name: name)
        }
    }

    // MARK: Surplus replicas

    /// Removes the replicas that exceed the goal, provided that enough undamaged ones stay.
    mutating func resize(_ id: SetID, _ cluster: inout LiveCluster, _ context: inout MasterContext)
    {
        guard queue.mayResize, let state = cluster.sets[id], !state.isChanging,
            state.needsResize(context)
        else { return }
        let (set, view, now) = (state.configuration, cluster.views.cell, context.now)
        let (goal, source) = (context.goal(of: set), queue.openMove(of: id)?.from)
        var kept = set.members.filter { state.report(from: $0, context)?.hasRot == false }
        guard kept == set.members || !goal.isShort(kept.count) else { return }
        while goal.hasSurplus(kept.count) {
            let ordered = kept.first {
                $0 == source || context.metadata.cluster.isDraining($0)
                    || state.avoided.relocates($0, now: now)
            }
            let unreachable =
                kept.first { view.disk($0).map { view.isIsolated($0.server) } ?? false }
                ?? kept.first {
                    kept.contains(set.primary) && !view.connects(set.primary, to: [$0])
                }
            let surplus =
                ordered ?? unreachable ?? state.foreignMembers(context).first(where: kept.contains)
                ?? PlacementPolicy.chooseSurplus(
                    of: kept, primary: set.primary, in: view, random: &context.random)
            kept.removeAll { $0 == surplus }
        }
        Reconfiguration.propose(kept, for: state, &cluster, &context)
        queue.beginResize(of: id)
    }

    /// Ends each resize whose set serves again, or has been idle for `Limits.leaseWait`.
    mutating func endResizes(_ sets: SetTable, now: Instant) {
        let settled = queue.resizing.filter { set in
            guard let state = sets[set] else { return true }
            return !state.isChanging && state.idleSince.map { now - $0 >= Limits.leaseWait } ?? true
        }
        queue.endResizes(of: settled)
    }
}
