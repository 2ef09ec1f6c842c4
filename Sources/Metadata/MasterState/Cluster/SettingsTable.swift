// Cell-wide settings: the log format, the policy, maintenance windows and muted health codes.
//
// Invariants:
//  1. A state of format 0 has none of these.
//  2. Only `setGoal` lowers the goal.

package import Base

package struct SettingsTable: Sendable {
    private(set) var facts = CellFacts()
    private(set) var policy = CellPolicy()
    /// The fingerprint of the storage key of which an operator has verified a copy.
    package internal(set) var copiedKey: UInt64?

    /// The values of `martlet config` that are not part of the policy.
    package var values: CellSettings { facts.settings }
    /// The goal to which sets may shrink; nil until the log has one.
    package var enforcedGoal: Redundancy? {
        Rules(format: facts.format).has(.policy) && policy.isSeeded
            ? Redundancy(stored: policy.goal) : nil
    }

    /// The last rebalance plan that the cell started automatically; 0 if there was none.
    package var ownPlan: UInt64 { facts.ownPlan }
    /// Whether the cell may start rebalance plans automatically.
    package var mayBalance: Bool { !facts.refusesPlans }
    var hasDeadlines: Bool {
        !facts.resting.isEmpty || !facts.muted.isEmpty || !policy.maintenance.isEmpty
    }

    mutating func raise(format: UInt16) { facts.format = format }
    mutating func noteOwnPlan(_ id: UInt64) { facts.ownPlan = id }
    /// Stops automatic rebalancing until an operator sets `balance` again.
    mutating func suspendBalancing() { facts.refusesPlans = true }

    mutating func setRepairDelay(_ settings: CellSettings, _ events: inout EventLog) {
        guard let delay = settings.repairDelay else { return }
        facts.settings.repairDelay = delay
        events.note(.setting, UInt64(delay), "repair-delay")
    }
    mutating func setBalance(_ settings: CellSettings, _ events: inout EventLog) {
        guard let percent = settings.balance else { return }
        facts.settings.balance = percent
        facts.refusesPlans = false
        events.note(.setting, UInt64(percent), "balance")
    }

    // MARK: Policy

    /// The first seed sets the policy. A later one can only raise an unconfirmed goal.
    mutating func seed(_ seed: CellPolicy, isNewCell: Bool, _ events: inout EventLog) -> Outcome {
        guard seed.isValid, !policy.isGoalConfirmed, seed.goal > policy.goal else {
            return .conflict
        }
        if !policy.isSeeded {
            policy.trashTime = seed.trashTime
            policy.initialRepairDelay = seed.initialRepairDelay
            policy.isGoalConfirmed = isNewCell
        }
        policy.goal = seed.goal
        events.note(.setting, UInt64(seed.goal), "goal", merges: false)
        return .done
    }

    mutating func setGoal(_ goal: UInt8, _ events: inout EventLog) throws(Refusal) {
        try changePolicy {
            $0.goal = goal
            $0.isGoalConfirmed = true
        }
        events.note(.setting, UInt64(goal), "goal", merges: false)
    }

    mutating func setTrashHours(_ hours: UInt32, _ events: inout EventLog) throws(Refusal) {
        guard hours <= CellPolicy.maximumTrashHours else { throw Refusal(.badSetting, 0) }
        try changePolicy { $0.trashTime = .seconds(Int64(hours) * 3_600) }
        events.note(.setting, UInt64(hours), "trash-hours", merges: false)
    }

    private mutating func changePolicy(_ change: (inout CellPolicy) -> Void) throws(Refusal) {
        var changed = policy
        change(&changed)
        guard policy.isSeeded, changed.isValid else { throw Refusal(.badSetting, 0) }
        policy = changed
    }

    mutating func noteRootOwner() { policy.hasRootOwner = true }
    mutating func unconfirmGoal() { policy.isGoalConfirmed = false }

    // MARK: Maintenance windows and mutes

    /// Sets the end of a chunk server's maintenance window; nil removes the window.
    mutating func setMaintenance(of server: ServerID, until: Timestamp?) {
        facts.resting.removeAll { $0.server == server }
        guard let until else { return }
        let place = facts.resting.firstIndex { $0.server > server } ?? facts.resting.count
        facts.resting.insert(Rest(server: server, until: until), at: place)
    }

    mutating func setMaintenance(
        of master: MasterID, _ seconds: UInt32, at time: Timestamp, _ events: inout EventLog
    ) throws(Refusal) {
        var entries = policy.maintenance.filter { $0.master != master }
        guard seconds > 0 || entries != policy.maintenance else { return }
        if seconds > 0 {
            entries.append(
                MasterMaintenance(master: master, until: time + .seconds(Int64(seconds))))
        }
        guard entries.count <= CellPolicy.maximumMaintenance else { throw Refusal(.badSetting, 0) }
        try changePolicy { $0.maintenance = entries }
        events.note(
            seconds > 0 ? .masterMaintenance : .masterMaintenanceEnded, UInt64(master.rawValue))
    }

    mutating func mute(
        _ code: String, _ seconds: UInt32, at time: Timestamp, _ events: inout EventLog
    ) throws(Refusal) {
        let isMuted = facts.muted.contains { $0.code == code }
        facts.muted.removeAll { $0.code == code }
        guard seconds > 0 else {
            if isMuted { events.note(.unmuted, 0, code) }
            return
        }
        guard facts.muted.count < CellFacts.bound else { throw Refusal(.badSetting, 0) }
        facts.muted.append(Mute(code: code, until: time + .seconds(Int64(seconds))))
        events.note(.muted, UInt64(seconds), code)
    }

    /// Removes the windows of chunk servers that have ended, and returns these servers.
    mutating func endServerMaintenance(at time: Timestamp) -> [ServerID] {
        defer { facts.resting.removeAll { $0.until <= time } }
        return facts.resting.filter { $0.until <= time }.map(\.server)
    }

    mutating func endMutesAndMasterMaintenance(at time: Timestamp, _ events: inout EventLog) {
        facts.muted.removeAll { $0.until <= time }
        for entry in policy.maintenance where entry.until <= time {
            events.note(.masterMaintenanceEnded, UInt64(entry.master.rawValue))
        }
        policy.maintenance.removeAll { $0.until <= time }
    }

    mutating func postponeDeadlines(by jump: Interval) {
        facts.resting = facts.resting.map { Rest(server: $0.server, until: $0.until + jump) }
        facts.muted = facts.muted.map { Mute(code: $0.code, until: $0.until + jump) }
        policy.maintenance = policy.maintenance.map {
            MasterMaintenance(master: $0.master, until: $0.until + jump)
        }
    }

    // MARK: Checkpoints

    mutating func readFacts(_ reader: inout ByteReader) throws(DecodeError) {
        guard facts == CellFacts() else { throw .invalid(field: "facts", value: 0) }
        facts = try CellFacts(from: &reader)
        guard Release.current.rules.includes(format: facts.format) else {
            throw .version("format of the log", found: UInt64(facts.format))
        }
    }
    mutating func readPolicy(_ reader: inout ByteReader) throws(DecodeError) {
        let new = try CellPolicy(from: &reader)
        guard !policy.isSeeded, new.isValid else { throw .invalid(field: "policy", value: 0) }
        policy = new
    }
}
