// Commands of log format 3: the cell policy, the owner of the root directory, and key renewal.
//
// Invariants:
//  1. Only `setGoal` lowers the goal.
//  2. An expired key is not in `keys`, so it grants nothing until an operator renews it.

import Base

extension Namespace {
    /// The first seed sets the policy. A later one can only raise an unconfirmed goal.
    mutating func seed(_ seed: CellPolicy) -> Outcome {
        guard seed.isValid, !policy.isGoalConfirmed, seed.goal > policy.goal else {
            return .conflict
        }
        if !policy.isSeeded {
            policy.trashTime = seed.trashTime
            policy.initialRepairDelay = seed.initialRepairDelay
            policy.isGoalConfirmed = setTable.isEmpty && load == nil
        }
        policy.goal = seed.goal
        note(.setting, UInt64(seed.goal), "goal", merges: false)
        return .done
    }

    /// Gives every master the leader's root owner, whatever its own `--owner` was. Fails if the
    /// directory changed after the leader read it, so that it cannot undo a concurrent `chown`.
    mutating func recordRootOwner(_ user: UInt32, _ group: UInt32, _ changed: Timestamp) -> Outcome
    {
        guard policy.isSeeded, !policy.hasRootOwner, let root = inodes.find(.root),
            inodes[root].changed == changed
        else { return .conflict }
        inodes[root].user = user
        inodes[root].group = group
        policy.hasRootOwner = true
        return .done
    }

    /// The command that records this state's root owner; nil once the log has one.
    package var rootOwnerCommand: Command.Action? {
        guard !policy.hasRootOwner, let slot = inodes.find(.root) else { return nil }
        let root = inodes[slot]
        return .recordRootOwner(user: root.user, group: root.group, changed: root.changed)
    }

    mutating func setGoal(_ goal: UInt8) throws(Refusal) {
        try changePolicy {
            $0.goal = goal
            $0.isGoalConfirmed = true
        }
        note(.setting, UInt64(goal), "goal", merges: false)
    }

    mutating func setTrashHours(_ hours: UInt32) throws(Refusal) {
        guard hours <= CellPolicy.maximumTrashHours else { throw Refusal(.badSetting, 0) }
        try changePolicy { $0.trashTime = .seconds(Int64(hours) * 3_600) }
        note(.setting, UInt64(hours), "trash-hours", merges: false)
    }

    mutating func setMaintenance(of master: MasterID, _ seconds: UInt32) throws(Refusal) {
        var entries = policy.maintenance.filter { $0.master != master }
        guard seconds > 0 || entries != policy.maintenance else { return }
        if seconds > 0 {
            entries.append(
                MasterMaintenance(master: master, until: time + .seconds(Int64(seconds))))
        }
        guard entries.count <= CellPolicy.maximumMaintenance else { throw Refusal(.badSetting, 0) }
        try changePolicy { $0.maintenance = entries }
        note(seconds > 0 ? .masterMaintenance : .masterMaintenanceEnded, UInt64(master.rawValue))
    }

    private mutating func changePolicy(_ change: (inout CellPolicy) -> Void) throws(Refusal) {
        var changed = policy
        change(&changed)
        guard policy.isSeeded, changed.isValid else { throw Refusal(.badSetting, 0) }
        policy = changed
    }

    // MARK: Deadlines

    /// Compensates for a forward jump of the log's time: every deadline keeps its distance.
    mutating func postponeDeadlines(by jump: Interval) {
        guard jump > .zero else { return }
        for key in keys.filter({ $0.until > .zero }) {
            keys.update(key.id) { $0.until = $0.until + jump }
        }
        facts.resting = facts.resting.map { Rest(server: $0.server, until: $0.until + jump) }
        facts.muted = facts.muted.map { Mute(code: $0.code, until: $0.until + jump) }
        policy.maintenance = policy.maintenance.map {
            MasterMaintenance(master: $0.master, until: $0.until + jump)
        }
        note(.clockJump, UInt64(jump.wholeSeconds), "master \(leader.master)")
    }

    /// Remembers the client keys that `endKeys` is about to remove.
    mutating func retainExpiredKeys() {
        guard format >= CellFacts.policyFormat else { return }
        for key in keys.filter({ $0.hasEnded(at: time) && !$0.isToken }) {
            expiredKeys.append(key)
            note(.keyExpired, 0, key.name)
        }
        expiredKeys.removeFirst(max(0, expiredKeys.count - ClientKey.bound))
    }

    /// Returns whether an expired key had this name.
    mutating func forgetExpiredKey(_ name: String) -> Bool {
        guard let index = expiredKeys.firstIndex(where: { $0.name == name }) else { return false }
        expiredKeys.remove(at: index)
        return true
    }

    mutating func renewKey(_ name: String, _ seconds: UInt32) throws(Refusal) {
        let live = keys.first { $0.name == name }
        guard var key = live ?? expiredKeys.first(where: { $0.name == name }), !key.isToken,
            live != nil || !keys.contains(key.id)
        else { throw Refusal(.unknownKey, 0) }
        guard live != nil || keys.count < ClientKey.bound else {
            throw Refusal(.tooManyKeys, UInt64(ClientKey.bound))
        }
        key.until = seconds == 0 ? .zero : time + .seconds(Int64(seconds))
        keys.insert(key)
        _ = forgetExpiredKey(name)
        note(.keyRenewed, UInt64(seconds), name)
    }
}
