// `martlet settings [NAME VALUE]`.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Wire

extension SettingName: ExpressibleByArgument {
    package init?(argument: String) { self.init(rawValue: argument.lowercased()) }
}

struct SettingsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "settings", abstract: "Show or change the settings of the cell.",
        discussion: """
            goal N: replicas per chunk, 1 to \(Limits.members), for existing data too. The command \
            waits until all sets have them. Lowering the goal asks for confirmation.
            trash-hours N: how long a disk keeps a replica that left its set after a failure.
            journal on|off: whether mounts change newly created directories locally. When on (the \
            default), a change that no other client has seen becomes durable within a second, or \
            immediately with fsync. When off, each change is durable when its call returns.
            repair-delay TIME: how long a set waits for a chunk server that is down before it gets \
            a new replica (default: one minute).
            balance PERCENT|off: the cell slowly moves replicas when disk usage differs by more \
            than this. For a disk that is over 95 % full, the limit is at most 5 percentage points.
            """)

    @Argument(help: "goal, trash-hours, journal, repair-delay or balance.")
    var name: SettingName?
    @Argument(help: "The new value.")
    var value: String?
    @Flag(help: "Lower the goal without asking.")
    var yes = false
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let change = try value.flatMap { try name?.operation($0) }
        let admin = try cell.admin("settings")
        defer { admin.close() }
        if case .setGoal(let goal) = change {
            if !yes, let warning = GoalChange.warning(from: try admin.status().goal, to: goal) {
                try confirm(warning)
            }
            try admin.perform(.setGoal(goal), "goal")
            // `martlet up` passes the folder's goal to the masters that it starts.
            if let folder = try cell.folder() {
                var description = try folder.description()
                description.goal = Int(goal)
                try folder.write(description)
            }
            try follow(goal, admin)
        } else if let change, let name {
            try admin.perform(change, name.rawValue)
        }
        print(SettingsReport(try admin.overview(with: []), only: name), asJSON: json)
    }

    private func follow(_ goal: UInt8, _ admin: Admin) throws(MartletError) {
        let change = try GoalChange(following: Redundancy(stored: goal), admin)
        guard !wait.detach else { return }
        var printed: String?
        try Waiting.until(patience: wait.patience, "settings goal", shownBy: "martlet settings") {
            () throws(MartletError) in
            let step = try change.progress()
            // A terminal gets a progress bar instead.
            let line = "martlet: goal \(goal): \(step.done) of \(step.total) sets done"
            if isatty(2) == 0, line != printed { write(error: line) }
            printed = line
            return step
        }
    }
}
