// Decides when a replica set needs a new epoch after a failure, and proposes epochs.
//
//   condition of the set                                  the next epoch has
//   a member has restarted, and all members are up        the same members (C1, C10)
//   a member is down, silent or gray; enough others stay  the other members (C7, C21)
//   one member is left after the repair delay             that member alone (decision 0010)
//   the primary lacks a link to a member                  what `LinkFaults` chooses
//
// Invariants:
//  1. At most one change of a set is pending. The log checks it again when it is applied (C1).
//  2. The primary stays while it is up, reachable and undamaged, and has not restarted. Otherwise
//     the undamaged member with the highest epoch and record number becomes the primary.
//  3. Except for a last survivor, a set does not shrink below `minMembers`. It could not accept
//     writes anyway, and the absent replicas keep their membership (C2).

import Base
import MasterState
import Placement
import Wire

enum Reconfiguration {
    /// Proposes the set's next epoch if one is due. Returns true if its state may have changed.
    static func review(
        _ state: SetState, _ cluster: inout LiveCluster, _ context: inout MasterContext
    )
        -> Bool
    {
        let set = state.configuration
        guard !state.isFrozen, !state.isChanging,
            state.isWaiting || state.hasActivity || state.hasDetail || set.acceptsLoss
                || !cluster.links.map.isIntact
        else { return false }
        let (isUp, old) = (state.condition.isUp, state.activity)
        let survivor = isUp ? nil : survivor(of: set, cluster.servers, context)
        let aloneSince = survivor == nil ? nil : old.aloneSince ?? lastEviction(in: set, context)
        let isAlarmed = old.needsOperator && survivor != nil
        if aloneSince != old.aloneSince || isAlarmed != old.needsOperator {
            cluster.sets.updateActivity(of: state.id) {
                ($0.aloneSince, $0.needsOperator) = (aloneSince, isAlarmed)
            }
        }
        if isUp, state.condition.unreported == 0, state.isBlocked(context) {
            for backup in set.backups { cluster.suspectLink(set.primary, backup, context) }
        }
        if let next = LinkFaults.bypass(for: state, cluster, context) {
            propose(next.members, preferring: next.primary, for: state, &cluster, &context)
        } else if let rest = remainingMembers(of: state, cluster.servers.disks, context) {
            propose(rest, for: state, &cluster, &context)
        } else if let survivor, let aloneSince,
            context.now - aloneSince >= context.initialRepairDelay
                || skipsDelay(state, survivor, cluster.servers.disks, context),
            cluster.views.hasTarget(beside: set.members, from: survivor)
        {
            resume(state, from: survivor, isAlarmed: isAlarmed, &cluster, &context)
        } else if isUp,
            !state.condition.isCurrent
                || set.acceptsLoss && !state.isWaiting && isLossOver(state, context)
        {
            propose(set.members, for: state, &cluster, &context)
        }
        return true
    }

    /// The members after evictions (C7); nil if no member must leave, or too few would stay.
    private static func remainingMembers(
        of state: SetState, _ disks: DiskWatch, _ context: MasterContext
    ) -> [DiskID]? {
        let (set, silent) = (state.configuration, state.silentMembers(context))
        var rest = set.members.filter {
            !disks.isGone($0, now: context.now) && !silent.contains($0)
        }
        for slow in state.slowMembers(context) where context.isGray(slow.disk) {
            let others = rest.filter { $0 != slow.disk }
            if set.acceptsWrites(with: others.count) { rest = others }
        }
        // Members that have failed a moment later must not inherit the set.
        let isViable = state.staysWritable(with: rest.count(where: disks.isUp), context)
        return rest.count < set.members.count && isViable ? rest : nil
    }

    /// The only live member, if it cannot accept writes alone. It has all acknowledged data (C5).
    private static func survivor(
        of set: SetConfiguration, _ servers: ServerMonitor, _ context: MasterContext
    ) -> DiskID? {
        let present = set.members.filter { !servers.disks.isGone($0, now: context.now) }
        guard present.count == 1, set.members.count > 1, !set.acceptsWrites(with: 1) else {
            return nil
        }
        return servers.isUsable(present[0], context) ? present[0] : nil
    }

    /// Whether to skip the repair delay: all other members are lost, or flapping disks are needed.
    private static func skipsDelay(
        _ state: SetState, _ survivor: DiskID, _ disks: DiskWatch, _ context: MasterContext
    ) -> Bool {
        state.configuration.members.allSatisfy { $0 == survivor || disks.isLost($0) }
            || state.condition.isShort && context.faults.needsFlappingDisks
    }

    /// When the last absent member became due for eviction. The time survives elections (C26).
    private static func lastEviction(in set: SetConfiguration, _ context: MasterContext) -> Instant
    {
        set.members.compactMap(context.faults.downSince).max().map { $0 + Limits.eviction }
            ?? context.now
    }

    private static func resume(
        _ state: SetState, from survivor: DiskID, isAlarmed: Bool, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) {
        let isDamaged =
            state.report(from: survivor, context).map { state.isFaulty($0, context) } ?? false
        if !isDamaged || !isAlarmed {
            let name = cluster.servers.name(of: survivor, context)
            let advice =
                ", and it is damaged; start the other members or, if they are lost, run "
                + "martlet set accept-loss \(state.id)"
            context.report(
                "set \(state.id): \(name) has the only available replica"
                    + (isDamaged ? advice : ""),
                isAlarm: true)
        }
        cluster.sets.updateActivity(of: state.id) { $0.needsOperator = isDamaged }
        propose([survivor], for: state, &cluster, &context)
    }

    /// Whether no member is damaged, and no repair remains that could find more damage.
    private static func isLossOver(_ state: SetState, _ context: MasterContext) -> Bool {
        let set = state.configuration
        return !context.goal(of: set).isShort(set.members.count)
            && set.members.allSatisfy { state.report(from: $0, context)?.hasRot != true }
    }

    /// Proposes the next epoch, unless a member has no current report or none can be the primary.
    static func propose(
        _ members: [DiskID], preferring preferred: DiskID? = nil, for state: SetState,
        _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) {
        guard let next = nextEpoch(members, preferred, state, context) else { return }
        cluster.sets.beginChange(of: state.id, next, &context)
    }

    private static func nextEpoch(
        _ members: [DiskID], _ preferred: DiskID?, _ state: SetState, _ context: MasterContext
    ) -> Command.Action? {
        let old = state.configuration
        let present = members.compactMap { state.report(from: $0, context) }
        guard present.count == members.count else { return nil }
        // An operator's `accept-loss` applies only while the members stay the same.
        let acceptsLoss = old.acceptsLoss && members == old.members && !isLossOver(state, context)
        // If all members are damaged, one may still become the primary and repair itself from the
        // others or the learner. This requires that no member leaves or lacks records.
        let isComplete =
            old.members.allSatisfy(members.contains)
            && !present.contains { $0.hasRot && $0.lacksRecords }
        let eligible = present.filter {
            old.members.contains($0.disk) && !state.mayBeOutdated($0.disk, context)
        }
        let sound = eligible.filter { !$0.hasRot }
        let candidates = acceptsLoss || isComplete && sound.isEmpty ? eligible : sound
        let stays =
            candidates.contains { $0.disk == old.primary }
            && state.isInSameRun(old.primary, context)
        let usual = stays ? old.primary : choosePrimary(candidates, old: old.primary)
        guard let primary = candidates.first(where: { $0.disk == preferred })?.disk ?? usual else {
            return nil
        }
        var next = old
        (next.epoch, next.members, next.primary) = (old.epoch.next, members, primary)
        next.acceptsLoss = acceptsLoss
        next.minMembers = state.nextMinMembers(with: members.count, context)
        if state.hasUnusedClass(context) { next.goal = 0 }
        return .changeEpoch(
            next, incarnations: members.compactMap { context.disk($0)?.incarnation })
    }

    /// Chooses the most advanced replica. The old primary wins a tie.
    static func choosePrimary(_ replicas: [SetReport], old: DiskID) -> DiskID? {
        func rank(_ replica: SetReport) -> (Epoch, RecordNumber, Int) {
            (replica.epoch, replica.prepared, replica.disk == old ? 1 : 0)
        }
        return replicas.max { rank($0) < rank($1) }?.disk
    }
}
