// Compares the replicas that the masters expect with those that the chunk servers have.

package import Base
import Glibc
package import MartletKit
import Placement
import Platform
import Supervisor
import Wire

package struct FsckReport: Report {
    /// The findings before any repair.
    private let found: [CheckFinding]
    private let left: [CheckFinding]
    private let losses: LostFiles
    private let goals: GoalFindings
    private let stripes: StripeFindings
    private let accounts: AccountFindings
    /// Includes at least the irregular sets.
    private let overview: CellOverview
    private let checked: Int
    private let repair: Bool

    package var isClean: Bool {
        left.isEmpty && losses.isClean && goals.isClean && stripes.isClean && accounts.isClean
    }
    package var hasFindings: Bool { !found.isEmpty || goals.repaired + stripes.repaired > 0 }

    /// With `repairSeconds`, waits that long for the cell's repairs.
    package init(_ admin: Admin, repairSeconds: Int?) throws(MartletError) {
        var overview = try admin.overview(with: [])
        checked = try overview.scan(admin)
        let found = Self.findings(overview)
        var left = found
        let (storage, start) = (overview.storage, BootClock.now())
        var secondsLeft: Int? {
            repairSeconds.map { max(0, $0 - Int((BootClock.now() - start).wholeSeconds)) }
        }
        if let repairSeconds, !found.isEmpty {

            for _ in 0..<repairSeconds * 2
            where left.contains(where: { Self.isRepairable($0.kind) }) {
                usleep(500_000)
                overview = try admin.overview(with: [.irregular])
                left = Self.findings(overview)
            }
            // The report also describes the sets that were corrected.
            let corrected = Set(found.map(\.set)).filter { overview.set($0) == nil }
            overview = try overview.loading(.named(corrected.sorted()), from: admin)
        }
        losses = try LostFiles(admin, all: true)
        goals = try GoalFindings(admin.fileSystem, repairSeconds: secondsLeft)
        stripes = try StripeFindings(storage, admin, repairSeconds: secondsLeft)
        accounts = try AccountFindings(admin)
        (self.found, self.left, self.overview) = (found, left, overview)
        repair = repairSeconds != nil
    }

    private static func findings(_ overview: CellOverview) -> [CheckFinding] {
        CellCheck.findings(
            overview.sets.map(CheckedSet.init), goal: overview.cellGoal,
            unknown: overview.operations.unknownSets, in: overview.view
        ).filter { $0.kind != .missing || overview.set($0.set)?.isSpareColumn != true }
    }

    /// Whether the cell corrects the finding without an operator.
    private static func isRepairable(_ kind: CheckFinding.Kind) -> Bool {
        switch kind {
        case .missing, .newer, .unknown: false
        case .absent, .damaged, .stale, .unavailable, .under, .over, .misplaced, .orphan: true
        }
    }

    private static func words(
        _ finding: CheckFinding, _ overview: CellOverview
    ) -> String {
        let disk = finding.disk.map { overview.name(of: $0) } ?? ""
        let set = overview.set(finding.set)
        let goal = set.map(overview.goal) ?? overview.cellGoal
        let members = set?.configuration.members.count ?? 0
        switch finding.kind {
        case .missing:
            let way = set.flatMap { LossPlan.advice(for: $0, overview) }
            return "no running server has a replica; \(set?.chunks ?? 0) chunks cannot be read"
                + (way.map { "; " + $0 } ?? "")
        case .newer: return "\(disk) has a newer epoch than the masters, which have lost metadata"
        case .unknown:
            return "the set exists on disks but is unknown to the masters; it is kept "
                + "(see martlet meta discard)"
        case .absent: return "\(disk) is a member but has no replica"
        case .damaged:
            let way = set.flatMap { LossPlan.advice(for: $0, overview) }
            return "the replica on \(disk) has damaged records" + (way.map { "; " + $0 } ?? "")
        case .stale: return "the replica on \(disk) is at an older epoch"
        case .unavailable: return "\(disk) is a member and is down"
        case .under: return "\(members) of \(goal) replicas"
        case .over: return "\(members) replicas, but the goal is \(goal)"
        case .misplaced:
            let better = finding.better.map { overview.name(of: $0) } ?? ""
            return
                "the replica on \(disk) shares a server, host or rack with another; \(better) is "
                + "available"
        case .orphan: return "\(disk) has a replica but is not a member"
        }
    }

    private static func trash(_ overview: CellOverview) -> Int {
        overview.sets.filter(\.keepsTrash).reduce(0) { $0 + CheckedSet($1).strays.count }
    }

    package func text(_ show: NameStyle) -> String {
        let trash = Self.trash(overview)
        let files = losses.files.map { file in
            let label = file.has(.lost) ? "lost" : file.fails ? "doubtful" : "shards"
            return "\(label)  \(show(file.name)): \(file.problem)\n"
        }
        let advice = losses.count == 0 ? [] : ["next: \(losses.remedy)\n"]
        let summary =
            (losses.count == 0 ? "" : "; \(losses.count) files lost data")
            + (losses.waiting.isEmpty
                ? "" : "; \(counted(losses.waiting.count, "file")) cannot be read in full")
            + (losses.progress.map { "; " + $0 } ?? "") + goals.summary + stripes.summary
            + accounts.summary
        let head =
            (files + advice + goals.lines(show) + stripes.lines(overview) + accounts.lines).joined()
            + "\(checked) sets checked"
            + (trash == 0 ? "" : " (\(trash) stray replicas are retained)")
        if left.isEmpty {
            guard isClean else { return head + summary }
            let count = found.count + goals.repaired + stripes.repaired
            return head + (count == 0 ? ": clean" : ": \(count) findings, all corrected")
        }
        var rows = [["SET", "FINDING", "WHAT", "WAITS FOR"]]
        for finding in left {
            let task = overview.set(finding.set)?.task
            rows.append([
                "\(finding.set)", finding.kind.rawValue, Self.words(finding, overview),
                task.map { $0.waits.map(overview.text) ?? "\($0.percent) % copied" } ?? "-",
            ])
        }
        return table(rows) + "\n\n" + head + ": \(left.count) findings"
            + (repair ? " left of \(found.count)" : "") + summary
    }

    package var json: JSON {
        let (before, after) = (Set(found), Set(left))
        let all = found + left.filter { !before.contains($0) }
        let list = all.map { finding in
            JSON([
                "id": "\(finding.set)/\(finding.kind.rawValue)", "set": finding.set.rawValue,
                "finding": finding.kind.rawValue, "disk": finding.disk.map { "\($0)" },
                "chunkserver": finding.disk.map { overview.name(of: $0) },
                "text": Self.words(finding, overview), "corrected": !after.contains(finding),
            ])
        }
        return JSON([
            "schema": 1, "sets": checked, "clean": isClean,
            "trash": Self.trash(overview), "findings": list,
            "files": losses.failing.flatMap(\.json),
            "unchecked_files": losses.unchecked, "below_goal": goals.json,
            "stripes": stripes.json(overview, losses), "wrong_totals": accounts.json,
        ])
    }
}
