// The parts of `health` and `fsck` that concern stripes.

import Base
import Client
import Glibc
import MartletKit
import Placement
import Wire

/// The live files with a stripe that cannot be decoded now.
struct UndecodableFiles {
    private static let named = 1_000
    /// Without `all`, the search ends after this many pages, or about a million files.
    private static let pages = 64

    private(set) var paths: [String] = []
    private(set) var count = 0

    init() {}

    init(_ facts: CodingFacts, _ admin: Admin, all: Bool) throws(MartletError) {
        var cursor: UInt64? = facts.degraded.contains(where: \.isUndecodable) ? 0 : nil
        for _ in 0..<(all ? Int.max : Self.pages) {
            guard let first = cursor else { return }
            let reply = try admin.request("stripes") { () throws(FileError) in
                try admin.fileSystem.ask(.undecodable(from: first), admin.cancellation)
            }
            guard case .paths(let page, let next) = reply else {
                throw MartletError(file: .io, "stripes")
            }
            paths += page.prefix(Self.named - paths.count).map(\.name)
            (count, cursor) = (count + page.count, next)
        }
    }

    var json: [JSON] { paths.map { JSON(["id": $0, "path": $0]) } }
}

struct StripeFindings {
    private let found: UInt64
    private let facts: CodingFacts
    private let files: UndecodableFiles

    var isClean: Bool { facts.degradedCount == 0 }
    /// The number of groups that were rebuilt during the wait.
    var repaired: Int { Int(found - min(found, facts.degradedCount)) }

    /// With `repairSeconds`, waits that long for the rebuilds.
    init(_ first: CodingFacts, _ admin: Admin, repairSeconds: Int?) throws(MartletError) {
        var facts = try admin.coding()
        for _ in 0..<(repairSeconds ?? 0)
        where facts.degraded.contains(where: { !$0.isUndecodable }) {
            sleep(1)
            facts = try admin.coding()
        }
        (found, self.facts) = (first.degradedCount, facts)
        files = try UndecodableFiles(facts, admin, all: true)
    }

    func lines(_ show: NameStyle, _ overview: CellOverview) -> [String] {
        facts.degraded.map { "group \($0.id) (\($0.code)) \(overview.state(of: $0))\n" }
            + files.paths.map { "shards  \(show($0)): a stripe cannot be decoded now\n" }
    }

    /// The addition to the last line of the report.
    var summary: String {
        (isClean ? "" : "; \(facts.degradedCount) groups lack shards")
            + (files.count == 0 ? "" : "; \(files.count) files have stripes that cannot be decoded")
    }

    func json(_ overview: CellOverview) -> JSON {
        JSON([
            "degraded_groups": facts.degradedCount, "groups": facts.degraded.map(overview.json),
            "undecodable_files": files.count, "files": files.json,
        ])
    }
}

extension CellOverview {
    /// Servers in maintenance are expected to be down.
    private var unplannedGroups: [GroupStatus] {
        coding.degraded.filter { group in
            group.spare() < 0
                || group.unsound.contains { server(of: $0.disk).flatMap(maintenanceLeft) == nil }
        }
    }

    func stripeFaults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .shardsMissing:
            guard let worst = unplannedGroups.first else { return [] }
            let disks = unplannedGroups.flatMap(\.unsound).map { name(of: $0.disk) }
            return [
                HealthFault(
                    subjects: disks + unplannedGroups.map { "group \($0.id)" },
                    text:
                        "\(coding.degradedCount) groups lack \(Amounts.human(coding.rebuildBytes)) "
                        + "of shards; group \(worst.id) (\(worst.code)) \(state(of: worst))")
            ]
        case .codingBlocked:
            return coding.blocked.map { blocked in
                let volume = "volume \(String(name: blocked.path))"
                return HealthFault(
                    subjects: [volume],
                    text: "the cold data of \(printable(volume)) stays in replicas, because "
                        + "\(blocked.obstacle.text) for \(blocked.code)")
            }
        default: return []
        }
    }
}
