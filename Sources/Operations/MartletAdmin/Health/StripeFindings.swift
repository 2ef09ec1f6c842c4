// The degraded groups and the undecodable files, as `fsck` reports them.

import Base
import Client
import Glibc
import MartletKit
import Wire

/// The live files with a stripe that cannot be decoded now.
struct UndecodableFiles {
    private static let named = 1_000
    /// Without `all`, the search ends after this many pages, or about a million files.
    private static let pages = 64

    private(set) var paths: [String] = []
    private(set) var count = 0

    init() {}

    init(_ facts: StorageFacts, _ admin: Admin, all: Bool) throws(MartletError) {
        var cursor: UInt64? = facts.degraded.contains { $0.isUndecodable() } ? 0 : nil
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
    private let facts: StorageFacts
    private let files: UndecodableFiles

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
        files = try UndecodableFiles(facts, admin, all: true)
    }

    func lines(_ show: NameStyle, _ overview: CellOverview) -> [String] {
        facts.degraded.map { GroupDescription($0, overview).summary + "\n" }
            + files.paths.map { "shards  \(show($0)): a stripe cannot be decoded now\n" }
    }

    /// The addition to the last line of the report.
    var summary: String {
        (isClean ? "" : "; shards are missing in \(counted(facts.degradedCount, "group"))")
            + (files.count == 0 ? "" : "; \(counted(files.count, "file")) cannot be read in full")
    }

    func json(_ overview: CellOverview) -> JSON {
        JSON([
            "degraded_groups": facts.degradedCount,
            "groups": facts.degraded.map { GroupDescription($0, overview).json },
            "undecodable_files": files.count, "files": files.json,
        ])
    }
}
