// What is set for the whole cell, and what happened in it.
//
// Invariants:
//  1. Nothing of it is in a state of format 0: masters of the release before have to read that.
//  2. Events are derived from commands as they are applied, so every master has the same ones.

package import Base

/// Events of one kind and subject within this are one, if at most so many came between.
private let together = Interval.seconds(60)
private let between = 16

extension Namespace {
    /// Settings, and what is in force for a while.
    package var cellFacts: CellFacts {
        var facts = facts
        facts.time = time
        return facts
    }
    /// What the log may have in it.
    package var format: UInt16 { facts.format }
    package var settings: CellSettings { facts.settings }
    /// The plan that the cell made by itself last; 0: none.
    package var ownPlan: UInt64 { facts.ownPlan }
    /// Servers that may be away now, and until when.
    package var resting: [Rest] { facts.resting.filter { $0.until > time } }
    /// Directories that clients have for themselves, and locks of files.
    package var keptCounts: (directories: Int, locks: Int) {
        (heldDirectories, locks.count - heldDirectories - openEnds)
    }
    /// The events after one, the first of them.
    package func events(after number: UInt64) -> [CellEvent] {
        guard let first = events.first, let last = events.last, number < last.number else {
            return []
        }
        let skipped = number < first.number ? 0 : Int(number - first.number) + 1
        return Array(events[skipped...].prefix(CellEvent.page))
    }

    /// `merges`: a repetition within a minute only increments the count of the earlier event.
    mutating func note(
        _ kind: CellEvent.Kind, _ subject: UInt64, _ name: String = "", merges: Bool = true
    ) {
        guard facts.format >= kind.format else { return }
        let bytes = Array(name.utf8)
        let isLong = bytes.count > CellEvent.nameLength
        // A character that was cut takes up to three bytes more.
        let name =
            isLong
            ? String(decoding: bytes.prefix(CellEvent.nameLength - 3), as: UTF8.self) : name
        let known = events.indices.suffix(between).last { index in
            events[index].kind == kind && events[index].subject == subject
                && events[index].name == name && time - events[index].time < together
        }
        if merges, let known {
            events[known].count = UInt32(clamping: UInt64(events[known].count) + 1)
            return
        }
        events.append(
            CellEvent(
                number: (events.last?.number ?? 0) + 1, time: time, kind: kind, subject: subject,
                name: name))
        // Many at a time: the others move.
        if events.count > CellEvent.kept { events.removeFirst(CellEvent.kept / 16) }
    }
    /// The same of a server, by its name.
    mutating func note(_ kind: CellEvent.Kind, of server: ServerID) {
        note(kind, UInt64(server.rawValue), servers[server]?.name ?? "")
    }
    mutating func note(_ kind: CellEvent.Kind, on disk: DiskID) {
        if let server = disks[disk]?.server { note(kind, of: server) }
    }

    mutating func raise(_ format: UInt16) -> Outcome {
        guard format > facts.format else { return .done }
        let isFirst = facts.format == 0
        facts.format = format
        note(.format, UInt64(format))
        // When that one began, nothing was noted yet.
        if isFirst, leader.round > 0 { note(.leader, UInt64(leader.master.rawValue)) }
        return .done
    }

    mutating func configure(_ settings: CellSettings) throws(Refusal) {
        guard settings.isValid else { throw Refusal(.badSetting, 0) }
        if let delay = settings.repairDelay {
            facts.settings.repairDelay = delay
            note(.setting, UInt64(delay), "repair-delay")
        }
        if let percent = settings.balance {
            facts.settings.balance = percent
            facts.refusesPlans = false
            if percent == 0 { endOwnPlan() }
            note(.setting, UInt64(percent), "balance")
        }
    }

    mutating func rest(_ server: ServerID, _ seconds: UInt32) throws(Refusal) {
        guard servers.contains(server) else {
            throw Refusal(.unknownServer, UInt64(server.rawValue))
        }
        let wasResting = resting.contains { $0.server == server }
        facts.resting.removeAll { $0.server == server }
        guard seconds > 0 else {
            if wasResting { note(.restEnded, of: server) }
            return
        }
        let rest = Rest(server: server, until: time + .seconds(Int64(seconds)))
        let place = facts.resting.firstIndex { $0.server > server } ?? facts.resting.count
        facts.resting.insert(rest, at: place)
        note(.resting, of: server)
    }

    mutating func mute(_ code: String, _ seconds: UInt32) throws(Refusal) {
        let isMuted = facts.muted.contains { $0.code == code }
        facts.muted.removeAll { $0.code == code }
        guard seconds > 0 else {
            if isMuted { note(.unmuted, 0, code) }
            return
        }
        guard facts.muted.count < CellFacts.bound else { throw Refusal(.badSetting, 0) }
        facts.muted.append(Mute(code: code, until: time + .seconds(Int64(seconds))))
        note(.muted, UInt64(seconds), code)
    }

    /// What is in force for a while ends by itself.
    mutating func endRests() {
        for rest in facts.resting where rest.until <= time { note(.restEnded, of: rest.server) }
        facts.resting.removeAll { $0.until <= time }
        facts.muted.removeAll { $0.until <= time }
        for entry in policy.maintenance where entry.until <= time {
            note(.masterMaintenanceEnded, UInt64(entry.master.rawValue))
        }
        policy.maintenance.removeAll { [time] in $0.until <= time }
    }
    /// Whether time has to pass for it.
    package var awaitsEnds: Bool {
        !facts.resting.isEmpty || !facts.muted.isEmpty || !policy.maintenance.isEmpty
            || keys.contains { $0.until > .zero }
    }

    /// Begins a plan of the cell's own, or ends the open one. It gives way to an operator's.
    mutating func balance(_ plan: Rebalance?) throws(Refusal) {
        guard let plan else { return endOwnPlan() }
        if let open = rebalance, open.state.isOpen { throw Refusal(.openPlan, open.id) }
        try startRebalance(plan)
        facts.ownPlan = plan.id
    }
    private mutating func endOwnPlan() {
        guard let open = rebalance, open.state.isOpen, open.id == facts.ownPlan else { return }
        rebalance?.state = .cancelled
        note(.planCancelled, open.id)
    }
    /// Whether the cell may make plans of its own.
    package var mayBalance: Bool { !facts.refusesPlans }
}
