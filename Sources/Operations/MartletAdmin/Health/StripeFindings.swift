// The degraded groups, as `fsck` reports them.

import Base
import Glibc
import MartletKit
import Wire

struct StripeFindings {
    private let found: UInt64
    private let facts: StorageFacts

    var isClean: Bool { facts.degradedCount == 0 }
    /// The number of groups that were rebuilt during the wait.
    var repaired: Int { Int(found - min(found, facts.degradedCount)) }

    /// With `repairSeconds`, waits that long for the rebuilds.
    init(_ first: StorageFacts, _ admin: Admin, repairSeconds: Int?) throws(MartletError) {
        var facts = try admin.storage()
        for _ in 0..<(repairSeconds ?? 0)
        where facts.degraded.contains(where: { !$0.isUndecodable() }) {
            sleep(1)
            facts = try admin.storage()
        }
        (found, self.facts) = (first.degradedCount, facts)

    }

    func lines(_ overview: CellOverview) -> [String] {
        facts.degraded.map { GroupDescription($0, overview).summary + "\n" }
    }

    /// The addition to the last line of the report.
    var summary: String {
        isClean ? "" : "; shards are missing in \(counted(facts.degradedCount, "group"))"
    }

    func json(_ overview: CellOverview, _ losses: LostFiles) -> JSON {
        let groups = Set(facts.degraded.map(\.id))
        let files = losses.files.filter { file in
            file.spans.contains { $0.kind == .unavailable || groups.contains($0.set) }
        }
        return JSON([
            "degraded_groups": facts.degradedCount,
            "groups": facts.degraded.map { GroupDescription($0, overview).json },
            "undecodable_files": files.count,
            "files": files.map { JSON(["id": $0.name, "path": $0.name]) },
        ])
    }
}
