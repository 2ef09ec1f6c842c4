// The texts of the health findings about stripes and media.

import Base
import MartletKit
import Placement
import Wire

struct StorageHealth {
    private let overview: CellOverview
    private var storage: StorageFacts { overview.storage }

    init(_ overview: CellOverview) { self.overview = overview }

    /// Servers in maintenance are expected to be down.
    private var unplannedGroups: [GroupStatus] {
        storage.degraded.filter { group in
            group.spare() < 0
                || group.unsound.contains {
                    overview.server(of: $0.disk).flatMap(overview.maintenanceLeft) == nil
                }
        }
    }

    /// The texts of COPIES_MISPLACED, for each of its causes that is present.
    func misplacement(of sets: [SetID]) -> (cause: String, next: String) {
        func names(_ ids: [SetID]) -> String { abridged(ids.map { "set \($0)" }) }
        var found: [(cause: String, next: String)] = []
        let shared = sets.filter { !storage.crowded.contains($0) && !storage.foreign.contains($0) }
        if !shared.isEmpty {
            let cause = "share a server, host or rack although another one is available"
            let next =
                "the leader moves them when that one has a disk with room, and no server is in "
                + "maintenance; martlet fsck shows the progress"
            found.append(("replicas of \(names(shared)) \(cause)", next))
        }
        if let first = storage.crowded.first {
            let cause = "lie on a host or in a rack that has more than its share of their stripes"
            let next =
                "the leader moves the shards when another host has a disk with room, and no "
                + "server is in maintenance; martlet explain \(first)"
            found.append(("the shards of \(names(storage.crowded)) \(cause)", next))
        }
        if let first = storage.foreign.first {
            let disks = (overview.set(first)?.configuration.members ?? []).map {
                "\(overview.name(of: $0)) (\(overview.medium(of: $0)))"
            }
            let cause =
                "\(names(storage.foreign)): data is on another medium than its volume asks for"
                + (disks.isEmpty ? "" : "; set \(first) is on \(disks.joined(separator: ", "))")
            let next =
                "the leader moves the data when its medium has a disk with room on a suitable "
                + "host: start or add such a disk, or correct the media (martlet chunkserver list)"
            found.append((cause, next))
        }
        return (
            found.map(\.cause).joined(separator: "; "), found.map(\.next).joined(separator: "; ")
        )
    }

    func faults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .shardsMissing:
            guard let worst = unplannedGroups.first else { return [] }
            let disks = unplannedGroups.flatMap(\.unsound).filter { !$0.isGivenUp }.map {
                overview.name(of: $0.disk)
            }
            return [
                HealthFault(
                    subjects: disks + unplannedGroups.map { "group \($0.id)" },
                    text:
                        "\(Amounts.human(storage.rebuildBytes)) of shards are missing in "
                        + "\(counted(storage.degradedCount, "group")); "
                        + GroupDescription(worst, overview).summary)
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
