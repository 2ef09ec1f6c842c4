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
        facts.degraded.map { "group \($0.id) (\($0.code)) \(overview.state(of: $0))\n" }
            + files.paths.map { "shards  \(show($0)): a stripe cannot be decoded now\n" }
    }

    /// The addition to the last line of the report.
    var summary: String {
        (isClean ? "" : "; shards are missing in \(counted(facts.degradedCount, "group"))")
            + (files.count == 0 ? "" : "; \(counted(files.count, "file")) cannot be read in full")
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
        storage.degraded.filter { group in
            group.spare() < 0
                || group.unsound.contains { server(of: $0.disk).flatMap(maintenanceLeft) == nil }
        }
    }

    /// The texts of COPIES_MISPLACED, for each of its causes that is present.
    func misplacements(of sets: [SetID]) -> [(cause: String, next: String)] {
        func names(_ ids: [SetID]) -> String { abridged(ids.map { "set \($0)" }) }
        var found: [(cause: String, next: String)] = []
        let shared = sets.filter { !storage.crowded.contains($0) && !storage.foreign.contains($0) }
        if !shared.isEmpty {
            let cause = "share a server, host or rack although another one is available"
            found.append(("replicas of \(names(shared)) \(cause)", "martlet fsck --repair"))
        }
        if let first = storage.crowded.first {
            let cause = "lie on a host that has more than its share of their stripes"
            let next =
                "the leader moves the shards when another host has a disk with room, and no "
                + "server is in maintenance; martlet explain \(first)"
            found.append(("the shards of \(names(storage.crowded)) \(cause)", next))
        }
        if let first = storage.foreign.first {
            let disks = (set(first)?.configuration.members ?? []).map {
                "\(name(of: $0)) (\(medium(of: $0)))"
            }
            let cause =
                "\(names(storage.foreign)): data is on another medium than its volume asks for"
                + (disks.isEmpty ? "" : "; set \(first) is on \(disks.joined(separator: ", "))")
            let next =
                "the leader moves the data when its medium has a disk with room on a suitable "
                + "host: start or add such a disk, or correct the media (martlet chunkserver list)"
            found.append((cause, next))
        }
        return found
    }

    func stripeFaults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .shardsMissing:
            guard let worst = unplannedGroups.first else { return [] }
            let disks = unplannedGroups.flatMap(\.unsound).filter { !$0.isGivenUp }.map {
                name(of: $0.disk)
            }
            return [
                HealthFault(
                    subjects: disks + unplannedGroups.map { "group \($0.id)" },
                    text:
                        "\(Amounts.human(storage.rebuildBytes)) of shards are missing in "
                        + "\(counted(storage.degradedCount, "group")); group \(worst.id) "
                        + "(\(worst.code)) \(state(of: worst))")
            ]
        case .codingBlocked:
            return storage.blocked.map { blocked in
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
