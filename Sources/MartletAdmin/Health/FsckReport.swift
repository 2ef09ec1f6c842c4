// Compares the replicas that the masters expect with those that the chunk servers have.

import Base
import Glibc
package import MartletKit
import Placement
import Wire

package struct FsckReport: Report {
    /// The findings before any repair.
    private let found: [CheckFinding]
    private let left: [CheckFinding]
    private let restore: DamagedByRestore
    private let picture: CellPicture
    private let repair: Bool

    package var isClean: Bool { left.isEmpty && restore.isClean }
    package var hasFindings: Bool { !found.isEmpty }

    /// With `repairSeconds`, moves misplaced replicas and waits that long for the cell's repairs.
    package init(_ admin: Admin, repairSeconds: Int?) throws(MartletError) {
        var picture = try admin.picture()
        let found = Self.findings(picture)
        var left = found
        if let repairSeconds, !found.isEmpty {
            try Self.separate(found, picture, admin)
            for _ in 0..<repairSeconds * 2
            where left.contains(where: { Self.isRepairable($0.kind) }) {
                usleep(500_000)
                picture = try admin.picture()
                left = Self.findings(picture)
            }
        }
        restore = try DamagedByRestore(admin, all: true)
        (self.found, self.left, self.picture) = (found, left, picture)
        repair = repairSeconds != nil
    }

    private static func findings(_ picture: CellPicture) -> [CheckFinding] {
        CellCheck.findings(
            picture.checkedSets, goal: Int(picture.status.goal),
            unknown: picture.operations.unknownSets, in: picture.view)
    }

    /// Whether the cell, or a plan, makes it good without an operator.
    private static func isRepairable(_ kind: CheckFinding.Kind) -> Bool {
        switch kind {
        case .missing, .newer, .unknown: false
        case .absent, .damaged, .stale, .unavailable, .under, .over, .misplaced, .orphan: true
        }
    }

    /// Starts a plan that takes misplaced copies apart.
    private static func separate(
        _ found: [CheckFinding], _ picture: CellPicture, _ admin: Admin
    ) throws(MartletError) {
        let moves = found.filter { $0.kind == .misplaced }.compactMap { finding -> ReplicaMove? in
            guard let from = finding.disk, let to = finding.better,
                let set = picture.sets.first(where: { $0.id == finding.set })
            else { return nil }
            return ReplicaMove(
                set: set.id, epoch: set.configuration.epoch, from: from, to: to, bytes: set.stored)
        }
        guard !moves.isEmpty else { return }
        var random = SystemRandomNumberGenerator()
        let plan = Rebalance(
            id: max(1, random.next()), bytesPerSecond: 0,
            moves: Array(moves.prefix(Limits.rebalanceMoves)))
        try admin.perform(.startRebalance(plan), "fsck --repair")
    }

    private static func words(
        _ finding: CheckFinding, _ picture: CellPicture
    ) -> String {
        let disk = finding.disk.map { picture.name(of: $0) } ?? ""
        let set = picture.sets.first { $0.id == finding.set }
        let members = set?.configuration.members.count ?? 0
        switch finding.kind {
        case .missing:
            let way = set.flatMap { LossPlan.advice(for: $0, picture) }
            return "no running server has a replica; \(set?.chunks ?? 0) chunks cannot be read"
                + (way.map { "; " + $0 } ?? "")
        case .newer: return "\(disk) has a newer epoch than the masters, which have lost metadata"
        case .unknown: return "the set exists on disks but is unknown to the masters; it is kept"
        case .absent: return "\(disk) is a member but has no replica"
        case .damaged:
            let way = set.flatMap { LossPlan.advice(for: $0, picture) }
            return "the replica on \(disk) has damaged records" + (way.map { "; " + $0 } ?? "")
        case .stale: return "the replica on \(disk) is at an older epoch"
        case .unavailable: return "\(disk) is a member and is down"
        case .under: return "\(members) of \(picture.status.goal) replicas"
        case .over: return "\(members) replicas, but the goal is \(picture.status.goal)"
        case .misplaced:
            let better = finding.better.map { picture.name(of: $0) } ?? ""
            return
                "the replica on \(disk) shares a server, host or rack with another; \(better) is "
                + "available"
        case .orphan: return "\(disk) has a replica but is not a member"
        }
    }

    private static func trash(_ picture: CellPicture) -> Int {
        picture.checkedSets.filter(\.keepsTrash).reduce(0) { $0 + $1.strays.count }
    }

    package func text(_ show: NameStyle) -> String {
        let trash = Self.trash(picture)
        let files = (restore.lost + restore.suspect).map {
            "\($0.isCertain ? "lost" : "note")  \(show($0.name)): \($0.problem)\n"
        }
        let losses =
            (restore.count == 0 ? "" : "; \(restore.count) files lost data")
            + (restore.progress.map { "; " + $0 } ?? "")
        let head =
            files.joined() + "\(picture.sets.count) sets checked"
            + (trash == 0 ? "" : " (\(trash) stray replicas are retained)")
        if left.isEmpty {
            guard restore.isClean else { return head + losses }
            return head + (found.isEmpty ? ": clean" : ": \(found.count) findings, all corrected")
        }
        var rows = [["SET", "FINDING", "WHAT", "WAITS FOR"]]
        for finding in left {
            let task = picture.sets.first { $0.id == finding.set }?.task
            rows.append([
                "\(finding.set)", finding.kind.rawValue, Self.words(finding, picture),
                task.map { $0.waits.map(picture.text) ?? "\($0.percent) % copied" } ?? "-",
            ])
        }
        return table(rows) + "\n\n" + head + ": \(left.count) findings"
            + (repair ? " left of \(found.count)" : "") + losses
    }

    package var json: JSON {
        let all = found + left.filter { !found.contains($0) }
        let list = all.map { finding in
            JSON([
                "id": "\(finding.set)/\(finding.kind.rawValue)",
                "set": finding.set.rawValue,
                "finding": finding.kind.rawValue,
                "disk": finding.disk.map { "\($0)" },
                "chunkserver": finding.disk.map { picture.name(of: $0) },
                "text": Self.words(finding, picture),
                "corrected": !left.contains(finding),
            ])
        }
        return JSON([
            "schema": 1, "sets": picture.sets.count,
            "clean": isClean,
            "trash": Self.trash(picture),
            "findings": list,
            "files": (restore.lost + restore.suspect).map(\.json),
            "unchecked_files": restore.unchecked,
        ])
    }
}
