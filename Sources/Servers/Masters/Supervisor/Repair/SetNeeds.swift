// Compares a set with its goal: which replicas it lacks, and which it no longer needs.
//
// Invariant: only the goal in the log removes replicas, never a master's command line (C24).

import Base
import FileTree
import MasterState
import Wire

extension MasterContext {
    func isInMaintenance(_ disk: DiskID) -> Bool {
        let server = self.disk(disk)?.server
        return metadata.resting.contains { $0.server == server }
    }

    /// The set's goal, if the log has a goal for the cell.
    fileprivate func loggedGoal(of set: SetConfiguration) -> Redundancy? {
        metadata.settings.enforcedGoal == nil ? nil : goal(of: set)
    }
}

extension SetState {
    // MARK: Tasks

    func neededTask(_ move: ReplicaMove?, foreign: DiskID?, _ context: MasterContext) -> SetTask? {
        let members = configuration.members
        if context.goal(of: configuration).isShort(members.count) { return SetTask(kind: .repair) }
        if hasSurplus(context) { return nil }
        if !context.metadata.cluster.draining.isEmpty,
            let from = members.first(where: { context.metadata.cluster.isDraining($0) })
        {
            return SetTask(kind: .drain, from: from)
        }
        if members.count == 1, avoided.relocates(members[0], now: context.now) {
            return SetTask(kind: .drain, from: members[0])
        }
        guard let move, members.contains(move.from) else {
            return foreign.map { SetTask(kind: .drain, from: $0) }
        }
        return SetTask(kind: .move, from: move.from, to: watch.hasFailed(move.to) ? nil : move.to)
    }

    func hasTaskWork(_ context: MasterContext) -> Bool {
        task != nil || fill != nil || learner(context) != nil || needsResize(context)
    }

    /// When the set lost a member. The log has the time, so an election does not change it (C26).
    func lastLoss(_ context: MasterContext) -> Instant {
        let left = record.memberLeft
        return left > .zero ? context.now + min(left - context.logTime, .zero) : context.now
    }

    /// Why the task is waiting. A wait for an absent disk includes the remaining seconds.
    func waitReason(now: Instant) -> WaitReason? {
        guard case .absent(let seconds)? = waits else { return waits }
        let passed = UInt32(clamping: (now - activity.waitsAsOf).nanoseconds / 1_000_000_000)
        return .absent(seconds: seconds - min(seconds, passed))
    }

    /// Whether the task waits for a slot, a rate limit, the repair delay or the end of maintenance.
    func isQueued(_ context: MasterContext) -> Bool {
        switch waits {
        case .busy, .planRate, .absent: true
        case .place(let target): context.isInMaintenance(target.disk)
        case .primary: configuration.members.contains { context.isInMaintenance($0) }
        default: false
        }
    }

    // MARK: Changes of the goal

    /// Whether the next epoch accepts writes with this many members.
    func staysWritable(with count: Int, _ context: MasterContext) -> Bool {
        configuration.acceptsWrites(with: count)
            || context.loggedGoal(of: configuration)?.acceptsWrites(with: count) == true
    }

    /// The `minMembers` of the next epoch. It rises only once the set has enough members, so
    /// raising the goal never blocks writes.
    func nextMinMembers(with count: Int, _ context: MasterContext) -> UInt8 {
        guard let goal = context.loggedGoal(of: configuration), goal.acceptsWrites(with: count)
        else {
            return configuration.minMembers
        }
        return goal.minMembers
    }

    private func hasSurplus(_ context: MasterContext) -> Bool {
        context.loggedGoal(of: configuration)?.hasSurplus(configuration.members.count) == true
    }

    func hasUnusedClass(_ context: MasterContext) -> Bool {
        record.setClass != .cell && !record.isColumn && context.metadata.hasUnusedClass(id)
    }

    /// Whether a serving set has surplus replicas, an unused class, or an outdated `minMembers`.
    func needsResize(_ context: MasterContext) -> Bool {
        guard !isFrozen, !isWaiting else { return false }
        return hasSurplus(context) || hasUnusedClass(context)
            || configuration.minMembers
                != nextMinMembers(with: configuration.members.count, context)
    }

    // MARK: Stray replicas

    /// Whether stray replicas are retained, because a member was evicted within `trashTime`.
    func keepsTrash(_ context: MasterContext) -> Bool {
        record.memberLeft > .zero && context.logTime - record.memberLeft < context.trashTime
    }

    /// The disks whose replicas may be deleted. The log must have a later epoch without the disk,
    /// and the set must meet its goal and serve on every member (C14, S6).
    func discardableStrays(
        _ moves: [SetID: ReplicaMove], _ disks: DiskWatch, _ context: MasterContext
    )
        -> [DiskID]
    {
        let set = configuration
        guard replicas.count > set.members.count, !context.goal(of: set).isShort(set.members.count),
            isServing, !isWaiting, !isChanging, !condition.isDamaged
        else { return [] }
        return reports(context).filter { replica in
            let disk = replica.disk
            guard !set.members.contains(disk), fill != disk, learner(context)?.disk != disk,
                replica.epoch < set.epoch, replica.hasContent, !replica.isUnseen(context)
            else { return false }
            // A replica that was drained or moved needs no retention, because it was copied whole.
            let hasMoved =
                context.metadata.cluster.isDraining(disk)
                || moves[id].map { $0.from == disk && $0.state == .done } ?? false
                || isForeign(disk, context) && foreignMembers(context).isEmpty
            // Nothing repairs a stray replica, so `health` would keep reporting its damage.
            let isDamaged = replica.hasRot && !replica.lacksRecords
            return hasMoved || isDamaged || !keepsTrash(context) || disks.isCrowded(disk)
        }.map(\.disk)
    }
}
