// The settings of a cell: parsing new values, reporting current ones, and changing the goal.

package import Base
package import MartletKit
import Placement
import Wire

package enum SettingName: String, CaseIterable, Sendable {
    case journal
    case repairDelay = "repair-delay"
    case balance
    case goal
    case trashHours = "trash-hours"

    package func operation(_ value: String) throws(MartletError) -> Operation {
        switch self {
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
                throw MartletError(.usage, "journal must be on or off, not '\(value)'")
            }
            return .useJournals(value == "on")
        case .repairDelay:
            let seconds = try Amounts.seconds(value, of: "repair-delay")
            guard seconds <= CellSettings.longestDelay else {
                throw MartletError(.usage, "repair-delay must be at most one week, not '\(value)'")
            }
            return .configure(CellSettings(repairDelay: seconds))
        case .balance:
            let digits = value.last == "%" ? String(value.dropLast()) : value
            let percent = ["off": 0, "on": Limits.balancePercent][value] ?? UInt8(digits)
            guard let percent, percent <= 100 else {
                throw MartletError(
                    .usage, "balance must be off, on or a percentage, not '\(value)'")
            }
            return .configure(CellSettings(balance: percent))
        }
    }
}

package struct SettingsReport: PlainReport {
    private let overview: CellOverview
    /// Limits the text to the value of one setting.
    private let name: SettingName?

    package init(_ overview: CellOverview, only name: SettingName? = nil) {
        self.overview = overview
        self.name = name
    }

    /// Nil until the first leader of a cell has logged its policy.
    private var policy: CellPolicy? {
        overview.diagnostics.policy.isSeeded ? overview.diagnostics.policy : nil
    }
    private var delay: UInt64 {
        let initial = policy?.initialRepairDelay ?? Limits.repairDelay
        return UInt64(overview.facts.settings.repairDelay ?? initial.wholeSeconds)
    }
    private var trashHours: UInt64? { policy.map { UInt64($0.trashTime.wholeSeconds / 3_600) } }
    private var balance: UInt8 { overview.facts.settings.balance ?? Limits.balancePercent }
    private var goal: UInt8 { overview.status.goal }
    private var pending: Int {
        overview.followingSetCount - overview.setCount(withMembers: overview.cellGoal.matches)
    }

    package var text: String {
        let total = overview.followingSetCount
        let progress = " (\(total - pending) of \(total) sets have reached it)"
        let values: [(SettingName, String)] = [
            (.journal, overview.operations.usesJournals ? "on" : "off"),
            (.repairDelay, Amounts.duration(delay)),
            (.balance, balance == 0 ? "off" : "\(balance) %"),
            (.goal, "\(goal)" + (pending > 0 && name == nil ? progress : "")),
            (.trashHours, trashHours?.description ?? "unknown"),
        ]
        return values.first { $0.0 == name }?.1 ?? table(values.map { [$0.0.rawValue, $0.1] })
    }

    package var json: JSON {
        JSON([
            "schema": 1, "journal": overview.operations.usesJournals, "repair_delay": delay,
            "balance": balance, "goal": goal, "sets_not_at_goal": pending,
            "trash_hours": trashHours,
        ])
    }
}

/// Follows a change of the goal until every set has as many members as the servers allow.
package struct GoalChange {
    private let admin: Admin
    private let goal: Redundancy
    /// The number of chunk servers that can hold a replica.
    private let servers: Int

    /// The warning to confirm before the goal is set; nil if the change deletes no replica.
    package static func warning(from current: UInt8, to goal: UInt8) -> String? {
        guard goal < current else { return nil }
        return "lowering the goal from \(current) to \(goal) deletes replicas of all existing data"
            + (goal == 1 ? ", and the failure of any disk will then lose files" : "")
    }

    package init(following goal: Redundancy, _ admin: Admin) throws(MartletError) {
        self.admin = admin
        self.goal = goal
        let view = try admin.overview(with: []).view
        servers = Set(view.servers.filter { $0.isUp && !$0.isDraining }.map(\.id.unit)).count
        guard goal.isShort(servers) else { return }
        Warnings.report(
            "goal \(goal) needs \(goal) chunk servers, and the cell has "
                + "\(servers) available; the missing replicas are created when more are started")
    }

    package func progress() throws(MartletError) -> TaskProgress {
        let overview = try admin.overview(with: [])
        guard overview.cellGoal == goal else {
            throw MartletError(.failed, "the goal was changed to \(overview.status.goal)")
        }
        let reachable = goal.limited(to: max(1, servers))
        func isDone(_ count: Int) -> Bool { !reachable.isShort(count) && !goal.hasSurplus(count) }
        let done = overview.setCount(withMembers: isDone)
        let blocker =
            try done == overview.followingSetCount
            ? nil
            : overview.blocker(admin) {
                $0.configuration.goal == 0 && !isDone($0.configuration.members.count)
            }
        return TaskProgress(
            done: done, mark: overview.copied, total: overview.followingSetCount, unit: "sets",
            blocker: blocker,
            left: TaskProgress.left(
                bytes: overview.operations.repairBytes, overview.operations.copyRate))
    }
}
