// The cell policy in force (decision 0037). The leader's options apply until the log has a policy.
//
// Invariant: until an operator confirms the goal, it is at least the number of replicas that the
// existing data had. An upgrade or a restore therefore never removes a replica.

package import Base
import MasterState
import Wire

/// Infers the lowest goal that keeps all replicas of the existing data.
struct GoalInference: Sendable {
    private(set) var goal: Redundancy = 1

    /// Raises the goal to the largest member count that a set in the log is known to have had.
    mutating func observe(_ departures: Departures, _ metadata: MasterState) {
        guard !metadata.policy.isGoalConfirmed, !metadata.policy.isSeeded else { return }
        raise(to: max(departures.widestMembership, metadata.cluster.widestSet))
    }

    /// Raises the goal to the member count that a replica reports. A disk that was down during an
    /// upgrade may be the only one that still has the set's full member list.
    mutating func observe(_ report: SetReport, _ metadata: MasterState) {
        let count = report.members.count
        // Ignore an empty replica of an old epoch, because it may predate a lowering of the goal.
        guard goal.hasSurplus(count), !metadata.policy.isGoalConfirmed,
            let set = metadata.cluster.set(report.set), set.configuration.goal == 0,
            report.epoch >= set.configuration.epoch || report.prepared > .none
        else { return }
        // Two members do not prove goal 2, because a set of goal 1 also has two during a move.
        let wasEvicted = set.memberLeft > .zero && !set.configuration.members.contains(report.disk)
        if count > 2 || metadata.restore.isHeld(report.set) || wasEvicted { raise(to: count) }
    }

    mutating func observe(_ state: SetState, _ metadata: MasterState) {
        guard !metadata.policy.isGoalConfirmed else { return }
        for replica in state.replicas where goal.hasSurplus(replica.members.count) {
            observe(replica.report(of: state.id), metadata)
        }
    }

    private mutating func raise(to count: Int) {
        if goal.hasSurplus(count) { goal = Redundancy(members: min(count, Limits.members)) }
    }
}

extension MasterContext {
    /// The redundancy of all data that has no goal of its own.
    package var goal: Redundancy {
        let policy = metadata.policy
        let base = policy.isSeeded ? Redundancy(members: Int(policy.goal)) : options.goal
        return policy.isGoalConfirmed ? base : max(base, inference.goal)
    }

    /// The redundancy that a set should have (V12).
    func goal(of set: SetConfiguration) -> Redundancy { set.goal(or: goal) }

    /// The retention time of a replica that has left its set because of a failure (C14).
    package var trashTime: Interval {
        metadata.policy.isSeeded ? metadata.policy.trashTime : options.trashTime
    }

    /// How long a set waits for a missing member before it is repaired elsewhere (C19).
    package var repairDelay: Interval {
        metadata.settings.values.repairDelay.map { .seconds(Int64($0)) } ?? initialRepairDelay
    }

    /// The repair delay with which the cell was created, regardless of later `martlet settings`.
    var initialRepairDelay: Interval {
        metadata.policy.isSeeded ? metadata.policy.initialRepairDelay : options.repairDelay
    }

    package var effectivePolicy: CellPolicy {
        var policy = metadata.policy
        policy.goal = UInt8(goal.members)
        policy.trashTime = trashTime
        policy.initialRepairDelay = initialRepairDelay
        return policy
    }

    /// Logs the inferred policy. Runs before every round, so that repair never uses too low a goal.
    mutating func seedPolicy() {
        inference.observe(departures, metadata)
        guard !proposals.isPending(.seed) else { return }
        let policy = effectivePolicy
        if policy.goal > metadata.policy.goal { submit(.seedPolicy(policy), for: .seed) }
        if let action = metadata.rootOwnerCommand { submit(action, for: .seed) }
    }
}
