// `martlet settings [NAME VALUE]`: what holds for the whole cell, whoever asks.

import ArgumentParser
import Base
import Client
import MartletAdmin
import MartletKit
import Wire

struct SettingsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "settings", abstract: "Show or change what holds for the whole cell.",
        discussion: """
            goal N: replicas per chunk, 1 to \(Limits.members), for existing data too. The command \
            waits until all sets have them. Lowering the goal asks for confirmation.
            trash-hours N: how long a disk keeps a replica that left its set after a failure.
            journal on|off: mounts change new directories by themselves. With it, which is how new \
            cells begin, a change that nobody else sees is on disk within a second, and at once \
            with fsync; without it, each is on disk when its call returns.
            repair-delay TIME: how long a set waits for a chunk server that is down before it gets \
            another copy; a minute in a new cell.
            balance PERCENT|off: the cell moves copies by itself, slowly, where disks differ by \
            more in how full they are.
            """)

    enum Name: String, CaseIterable, ExpressibleByArgument {
        case journal
        case repairDelay = "repair-delay"
        case balance
        case goal
        case trashHours = "trash-hours"
    }
    @Argument(help: "goal, trash-hours, journal, repair-delay or balance.")
    var name: Name?
    @Argument(help: "The new value.")
    var value: String?
    @Flag(help: "Lower the goal without asking.")
    var yes = false
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let change = try name.flatMap { (name) throws(MartletError) in
            try value.map { (value) throws(MartletError) in try Self.operation(name, value) }
        }
        let fileSystem = try cell.connect("settings")
        defer { fileSystem.close() }
        if case .setGoal(let goal) = change {
            let change = GoalChange(goal: goal, fileSystem: fileSystem)
            if !yes { try change.confirm() }
            try carryOut(.setGoal(goal), "goal", fileSystem)
            // `martlet up` passes the folder's goal to the masters that it starts.
            if let folder = try cell.folder() {
                var description = try folder.description()
                description.goal = Int(goal)
                try folder.write(description)
            }
            try change.awaitCompletion(wait)
        } else if let change, let name {
            try carryOut(change, name.rawValue, fileSystem)
        }
        show(try CellPicture(fileSystem))
    }

    private func show(_ picture: CellPicture) {
        let (settings, goal) = (picture.facts.settings, picture.status.goal)
        // A leader of an older release does not report its policy.
        let policy = picture.diagnostics.policy.isSeeded ? picture.diagnostics.policy : nil
        let delay = UInt64(
            settings.repairDelay ?? (policy?.initialRepairDelay ?? Limits.repairDelay).wholeSeconds)
        let trashHours = policy.map { UInt64($0.trashTime.wholeSeconds / 3_600) }
        let balance = settings.balance ?? Limits.balancePercent
        let pending = picture.sets.count { $0.configuration.members.count != Int(goal) }
        guard !json else {
            return print(
                JSON.object([
                    ("schema", .integer(1)), ("journal", .bool(picture.operations.usesJournals)),
                    ("repair_delay", .unsigned(delay)), ("balance", .unsigned(UInt64(balance))),
                    ("goal", .unsigned(UInt64(goal))),
                    ("sets_not_at_goal", .unsigned(UInt64(pending))),
                    ("trash_hours", trashHours.map(JSON.unsigned) ?? .null),
                ]).encoded(indented: true))
        }
        let progress = " (\(picture.sets.count - pending) of \(picture.sets.count) sets are at it)"
        let values: [(Name, String)] = [
            (.journal, picture.operations.usesJournals ? "on" : "off"),
            (.repairDelay, Amounts.duration(delay)),
            (.balance, balance == 0 ? "off" : "\(balance) %"),
            (.goal, "\(goal)" + (pending > 0 && name == nil ? progress : "")),
            (.trashHours, trashHours?.description ?? "unknown"),
        ]
        if let name {
            print(values.first { $0.0 == name }?.1 ?? "")
        } else {
            print(table(values.map { [$0.0.rawValue, $0.1] }))
        }
    }

    private static func operation(
        _ name: Name, _ value: String
    ) throws(MartletError) -> Operation {
        switch name {
        case .goal:
            guard let goal = UInt8(value), (1...Limits.members).contains(Int(goal)) else {
                throw MartletError(
                    .usage, "goal must be from 1 to \(Limits.members), not '\(value)'")
            }
            return .setGoal(goal)
        case .trashHours:
            let most = CellPolicy.maximumTrashHours
            guard let hours = UInt32(value), hours <= most else {
                throw MartletError(
                    .usage, "trash-hours must be from 0 to \(most), not '\(value)'")
            }
            return .setTrashHours(hours)
        case .journal:
            guard ["on", "off"].contains(value) else {
                throw MartletError(.usage, "journal is on or off, not '\(value)'")
            }
            return .useJournals(value == "on")
        case .repairDelay:
            let seconds = try Amounts.seconds(value, of: "repair-delay")
            guard seconds <= CellSettings.longestDelay else {
                throw MartletError(.usage, "repair-delay is a week at the most, not '\(value)'")
            }
            return .configure(CellSettings(repairDelay: seconds))
        case .balance:
            let digits = value.last == "%" ? String(value.dropLast()) : value
            let percent = ["off": 0, "on": Limits.balancePercent][value] ?? UInt8(digits)
            guard let percent, percent <= 100 else {
                throw MartletError(
                    .usage, "balance is off, on, or a number of percent, not '\(value)'")
            }
            return .configure(CellSettings(balance: percent))
        }
    }
}
