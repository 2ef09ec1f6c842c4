// Replica sets: what state each is in, and its epochs.
//
//   a set                                                    the leader
//   a member restarted, all are up and reported since        proposes the next epoch (C1, C10)
//   a member is down, or silent for its primary, or gray     proposes one without it (C7, C21)
//   and slow, and enough others are up
//   all members but one are down for `repairDelay`, and      proposes one of that member alone,
//   there is another disk                                    and has it filled at once
//   it lacks members                                         has one filled (MasterCoreRepair)
//   its learner is ready                                     proposes an epoch with it (C9)
//   its primary lacks a link to a member                     see MasterCoreLinks
//   it has more members than the goal                        see MasterCoreSurplus
//   its members disagree with the log upwards                leaves it alone (frozen)
//   it is of a loaded state                                  see MasterCoreLoad
//
// Invariants:
//  1. One change of a set is on its way at a time; apply checks it again (C1).
//  2. The primary stays while it is up, reachable, sound and the same run; else the next is the
//     member without rot with the highest (epoch, prepared).
//  3. A set does not shrink below `minMembers` where waiting helps: nothing would be written to
//     it anyway, and every copy that is away keeps its place (C2). Only a last survivor goes on
//     alone (decision 0010).

import Base
import Consensus
import FileTree
import MasterState
import Node
import Placement
import Wire

extension MasterCore {
    /// Derives a set's condition from the reports and from the disks as of the last round.
    func condition(of state: SetState, _ record: SetRecord) -> SetCondition {
        let set = record.configuration
        var condition = SetCondition(
            isShort: set.members.count < goal(of: set), blocksFences: false)
        guard state.held == nil else { return condition }
        (condition.isUp, condition.isCurrent) = (true, true)
        var (isHeard, enforcesFences) = (false, false)
        for (index, member) in set.members.enumerated() {
            let (incarnation, isUp) = (
                metadata.cluster.disk(member)?.incarnation, disks.isUp(member)
            )
            let replica = state.replicas.first {
                $0.disk.rawValue == member.rawValue
                    && $0.incarnation.rawValue == incarnation?.rawValue
            }
            let hasEpoch = replica?.epoch == set.epoch
            if isUp { isHeard = true } else { condition.isUp = false }
            if incarnation != record.incarnations[index] { condition.isCurrent = false }
            if replica == nil { condition.unreported |= 1 << index }
            if !hasEpoch { condition.unconfigured |= 1 << index }
            if replica?.hasRot == true { condition.isDamaged = true }
            guard member == set.primary else { continue }
            condition.isPrimaryServing = hasEpoch && replica?.isServing == true
            enforcesFences = isUp && (hasEpoch || state.isFrozen)
        }
        condition.blocksFences = isHeard && !enforcesFences
        return condition
    }

    /// Proposes the set's next epoch if one is due. Returns false if the set is unchanged.
    mutating func reviewMembers(of state: SetState) -> Bool {
        let configuration = state.record.configuration
        let hasDetail = state.replicas.contains { $0.hasDetail }
        if hasDetail { suspectSlowMembers(of: state) }
        guard !state.isFrozen, !state.isChanging,
            state.isWaiting || state.hasActivity || hasDetail || configuration.acceptsLoss
                || lead?.links.map.isIntact == false
        else { return false }
        let isUp = state.condition.isUp
        let survivor = isUp ? nil : survivor(of: configuration)
        let old = state.activity
        let aloneSince = survivor.map { _ in old.aloneSince ?? lastEviction(in: configuration) }
        let needsOperator = old.needsOperator && survivor != nil
        if aloneSince != old.aloneSince || needsOperator != old.needsOperator {
            sets.update(state.id) { set in
                set.activity.aloneSince = aloneSince
                set.activity.needsOperator = needsOperator
            }
        }
        if isUp, state.condition.unreported == 0, isBlocked(state) {
            for backup in configuration.backups { suspectLink(configuration.primary, backup) }
        }
        if let next = bypass(for: state) {
            propose(next.members, preferring: next.primary, for: state)
        } else if let left = membersLeft(of: state) {
            propose(left, for: state)
        } else if let survivor, let aloneSince,
            time.now - aloneSince >= initialRepairDelay || skipsDelay(state, survivor: survivor),
            hasPlace(beside: configuration.members, from: survivor)
        {
            resume(state, from: survivor, isAlarmed: needsOperator)
        } else if isUp,
            !state.condition.isCurrent
                || configuration.acceptsLoss && !state.isWaiting
                    && isLossOver(
                        of: configuration, configuration.members.compactMap { replica(state, $0) })
        {
            propose(configuration.members, for: state)
        }
        return true
    }

    /// Whether the other members are lost, or the set is short because a flapping disk was paused.
    private func skipsDelay(_ state: SetState, survivor: DiskID) -> Bool {
        state.record.configuration.members.allSatisfy { $0 == survivor || disks.isLost($0) }
            || state.condition.isShort && history.needsFlappingDisks
    }

    /// When the last of the members that are down was due to leave, under any leader (C26).
    private func lastEviction(in set: SetConfiguration) -> Instant {
        set.members.compactMap(history.downSince).max().map { $0 + Limits.eviction } ?? time.now
    }

    /// Proposes an epoch of the last survivor alone (decision 0010).
    private mutating func resume(_ state: SetState, from survivor: DiskID, isAlarmed: Bool) {
        let isDamaged = replica(state, survivor)?.hasRot ?? false
        if !isDamaged || !isAlarmed {
            report(
                "set \(state.id): only \(name(of: survivor)) is left of its members"
                    + (isDamaged
                        ? ", and it is damaged: start the others, or, if they are lost, "
                            + "martlet set accept-loss \(state.id)" : ""),
                isAlarm: true)
        }
        sets.update(state.id) { $0.activity.needsOperator = isDamaged }
        propose([survivor], for: state)
    }

    /// Whether a write or the start of an epoch has been waiting for a member.
    func isBlocked(_ state: SetState) -> Bool {
        state.idleSince.map { time.now - $0 >= Limits.memberSilence } ?? false
            || !silentMembers(of: state).isEmpty
    }

    /// The members that do not answer their primary.
    private func silentMembers(of state: SetState) -> [DiskID] {
        let configuration = state.record.configuration
        let primary = replica(state, configuration.primary)
        let reported = primary?.epoch == configuration.epoch ? primary?.silent ?? [] : []
        // One that was started again has nothing to say before the next epoch (C10).
        let runs = zip(configuration.members, state.record.incarnations)
        return reported.filter { disk in
            runs.contains { $0.0 == disk && $0.1 == metadata.cluster.disk(disk)?.incarnation }
        }
    }

    /// The members without those that must go (C7); nil if none must, or too few would stay.
    private func membersLeft(of state: SetState) -> [DiskID]? {
        let configuration = state.record.configuration
        let silent = silentMembers(of: state)
        let there = configuration.members.filter { !isGone($0) && !silent.contains($0) }
        let left = withoutGray(there, of: state)
        guard left.count < configuration.members.count,
            left.count >= requiredMembers(of: configuration)
        else { return nil }
        return left
    }

    /// The member that is up while all others are down, if it is too few for writing. It has
    /// everything acknowledged, as every member has (C5).
    private func survivor(of configuration: SetConfiguration) -> DiskID? {
        let there = configuration.members.filter { !isGone($0) }
        guard there.count == 1, configuration.members.count > 1, configuration.minMembers > 1,
            let disk = metadata.cluster.disk(there[0]), isUp(disk)
        else { return nil }
        return disk.id
    }

    /// Whether some other disk could be filled from `source`.
    func hasPlace(beside members: [DiskID], from source: DiskID) -> Bool {
        lead?.view.disks.contains { disk in
            !members.contains(disk.id) && lead?.view.obstacle(disk.id) == nil
                && lead?.view.connects(source, to: [disk.id]) == true
        } ?? false
    }

    /// It is down for so long that it leaves its sets.
    func isGone(_ disk: DiskID) -> Bool { disks.isGone(disk, now: time.now) }

    /// Proposes the next epoch; every member must have reported since its start.
    mutating func propose(_ members: [DiskID], preferring hub: DiskID? = nil, for state: SetState) {
        let old = state.record.configuration
        let incarnations = members.compactMap { metadata.cluster.disk($0)?.incarnation }
        let present = members.compactMap { replica(state, $0) }
        guard incarnations.count == members.count, present.count == members.count else { return }
        let run = zip(old.members, state.record.incarnations).first { $0.0 == old.primary }?.1
        let isSameRun = run == metadata.cluster.disk(old.primary)?.incarnation
        // An operator spoke of what is damaged on these members, and of no others.
        let acceptsLoss =
            old.acceptsLoss && members == old.members && !isLossOver(of: old, present)
        // A damaged member may lead if no sound one can, and if all members stay and know of every
        // record. It then repairs itself from the others, or from the learner that joins.
        let isComplete =
            old.members.allSatisfy(members.contains) && present.allSatisfy { !$0.lacksRecords }
        let eligible = present.filter { old.members.contains($0.disk) }
        let sound = eligible.filter { !$0.hasRot }
        let candidates = acceptsLoss || isComplete && sound.isEmpty ? eligible : sound
        let stays = candidates.contains { $0.disk == old.primary } && isSameRun
        let usual = stays ? old.primary : choosePrimary(candidates, old: old.primary)
        guard let primary = candidates.first(where: { $0.disk == hub })?.disk ?? usual else {
            return
        }
        var next = old
        next.acceptsLoss = acceptsLoss
        next.epoch = old.epoch.next
        next.members = members
        next.primary = primary
        next.minMembers = nextMinMembers(of: old, count: members.count)
        if hasUnusedGoal(state.record) { next.goal = 0 }
        sets.update(old.set) { $0.isChanging = true }
        submit(.changeEpoch(next, incarnations: incarnations), for: .changeEpoch(old.set))
    }

    /// Nothing of a set is damaged any more, and it is not copied anywhere, which might find more.
    private func isLossOver(of set: SetConfiguration, _ present: [SetReport]) -> Bool {
        set.members.count >= goal(of: set) && present.allSatisfy { !$0.hasRot }
    }

    /// The one that has most; the old primary among equals.
    func choosePrimary(_ replicas: [SetReport], old: DiskID) -> DiskID? {
        let best = replicas.max {
            ($0.epoch, $0.prepared, $0.disk == old ? 1 : 0)
                < ($1.epoch, $1.prepared, $1.disk == old ? 1 : 0)
        }
        return best?.disk
    }
}
