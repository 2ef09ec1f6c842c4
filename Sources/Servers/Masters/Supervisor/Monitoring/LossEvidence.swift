// What the reports of chunk servers say about data that may be unreadable (L6).
package import Base
import FileTree
import MasterState
import Wire

/// The account of lost data examines all files again when this value changes.
package struct LossEvidence: Equatable, Sendable {
    /// The sets in which no running member is free of damaged or lost blocks, and the columns with
    /// lost blocks.
    package let marred: Set<SetID>
    /// The groups with too few sound columns.
    package let undecodable: Set<SetID>
    /// The running disks of those sets and groups, with the damage that each has ever found.
    private let damage: [DiskID: UInt64]
    /// These rise with each set that is given up, and with each chunk that fails an inquiry.
    private let revisions: [Int]

    package init() { (marred, undecodable, damage, revisions) = ([], [], [:], [0, 0]) }

    package init(_ supervisor: Supervisor, _ context: MasterContext) {
        let (servers, state) = (supervisor.cluster.servers, context.metadata)
        // A new leader takes every column for missing until its disk has reported.
        let isEarly = context.now - servers.since < Limits.serverSilence
        let groups = isEarly ? [] : supervisor.groups.undecodable
        let stripes = state.tree.stripes
        let sets =
            supervisor.census.marred.flatMap {
                [$0] + stripes.groups(listing: $0).flatMap(\.columns)
            }
            + groups.flatMap { stripes[$0]?.columns ?? [] }
        var damage: [DiskID: UInt64] = [:]
        for disk in sets.flatMap({ state.cluster.set($0)?.configuration.members ?? [] })
        where damage[disk] == nil && servers.isUsable(disk, context) {
            damage[disk] = context.disk(disk).flatMap(servers.diskReport)?.scrub.everDamaged
        }
        (marred, undecodable) = (Set(supervisor.census.marred), Set(groups))
        let doubts = state.doubts.hasFailedChunks ? state.doubts.revision + 1 : 0
        (self.damage, revisions) = (damage, [state.cluster.losses, doubts])
    }
}

extension LiveCluster {
    /// The members of a set that can answer a probe now, the primary first.
    package func probedDisks(of set: SetID, _ context: MasterContext) -> [DiskID] {
        guard let known = context.metadata.cluster.set(set)?.configuration else { return [] }
        return ([known.primary] + known.backups).filter { disk in
            guard let server = context.disk(disk)?.server else { return false }
            return servers.isUsable(disk, context) && !context.isOutdated(.server(server))
        }
    }
}
