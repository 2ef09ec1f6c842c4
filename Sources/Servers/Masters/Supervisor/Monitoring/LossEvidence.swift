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
    /// The leader has yet to learn whether some groups are undecodable.
    package let isIncomplete: Bool
    /// The members of those sets and groups. Their answers can change only with these values.
    private let witnesses: [Witness]
    /// These rise with each set that is given up, and with each chunk that fails an inquiry.
    private let revisions: [Int]

    private struct Witness: Equatable, Sendable {
        let epoch: Epoch?
        let lacksRecords: Bool?
        /// The damage that its disk has ever found; nil if the disk is down.
        let damage: UInt64?
    }

    package init() {
        (marred, undecodable, isIncomplete, witnesses, revisions) = ([], [], false, [], [0, 0])
    }

    package init(_ supervisor: Supervisor, _ context: MasterContext) {
        let (servers, state) = (supervisor.cluster.servers, context.metadata)
        // A new leader takes every column for missing until its disk has reported.
        let isEarly = context.now - servers.since < Limits.serverSilence
        let (suspects, stripes) = (supervisor.groups.undecodable, state.tree.stripes)
        let groups = isEarly ? [] : suspects
        let sets =
            supervisor.census.marred.flatMap {
                [$0] + stripes.groups(listing: $0).flatMap(\.columns)
            }
            + groups.flatMap { stripes[$0]?.columns ?? [] }
        witnesses = sets.compactMap { supervisor.cluster.sets.state(of: $0, context) }.flatMap {
            set in
            set.configuration.members.map { disk in
                let report = set.report(from: disk, context)
                let record = servers.isUsable(disk, context) ? context.disk(disk) : nil
                return Witness(
                    epoch: report?.epoch, lacksRecords: report?.lacksRecords,
                    damage: record.flatMap(servers.diskReport)?.scrub.everDamaged)
            }
        }
        (marred, undecodable) = (Set(supervisor.census.marred), Set(groups))
        isIncomplete = groups.count < suspects.count
        revisions = [
            state.cluster.losses, state.doubts.hasFailedChunks ? state.doubts.revision + 1 : 0,
        ]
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
