// The leader's reports on the erasure coding and the media of volumes.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct StorageReplies {
    /// The most deletion orders that one reply examines.
    private static let examinedOrders = 65_536

    let jobs: LayerJobs
    let supervisor: Supervisor
    let context: MasterContext
    private var tree: FileTree { context.metadata.tree }

    /// Omits the volumes that a client key does not manage.
    func report(on volumes: [VolumeID], for key: ClientKey?) -> StorageReport {
        let hosts = context.metadata.hostsForNewCode
        let (media, racks) = context.metadata.equipment(of: hosts.map)
        let visible = volumes.filter { id in key.map { tree.isManaged(id, by: $0) } ?? true }
        var report = StorageReport(
            isEnabled: tree.hasCodes, hosts: media,
            countsServers: hosts.areServers, cellGoal: UInt8(context.goal.members),
            deletions: deletions,
            volumes: visible.compactMap { tree.volumes[$0] }.map { volume in
                VolumeStorage(
                    volume: volume.id, options: volume.storage,
                    effective: tree.volumes.storage(of: volume.id),
                    codedBytes: tree.codedBytes(in: volume.id),
                    obstacle: codingObstacle(in: volume.id) ?? replicaObstacle(in: volume.id))
            })
        report.supplement = StorageReport.Supplement(
            racks: racks.contains { $0 != 0 } ? racks : [], misplaced: visible.filter(isMisplaced))
        return report
    }

    /// The leader does not know which volumes have data in a set, so this holds for all of a class.
    private func isMisplaced(_ volume: VolumeID) -> Bool {
        let options = tree.volumes.storage(of: volume)
        let media = [tree.volumes.setClass(of: volume).medium, options.groupClass?.medium]
        return media.contains { $0.map { supervisor.hasForeignData(for: $0, context) } ?? false }
            || options.groupClass.map { supervisor.groups.isMoving($0, context) } ?? false
    }

    var facts: StorageFacts {
        var facts = supervisor.groups.facts(supervisor.cluster, context)
        let map = context.metadata.cluster
        facts.hardDisks = Set(map.diskRecords.filter { $0.medium == .hdd }.map(\.id))
        facts.separatesMedia = map.separatesMedia
        facts.foreign = supervisor.foreignSets(limit: StorageFacts.limit)
        guard facts.isEnabled else { return facts }
        for volume in tree.volumes.all where facts.blocked.count < StorageFacts.limit {
            guard let obstacle = codingObstacle(in: volume.id),
                let code = tree.volumes.code(of: volume.id)
            else { continue }
            facts.blocked.append(
                StorageFacts.BlockedVolume(
                    path: tree.path(of: volume.id), code: code, obstacle: obstacle))
        }
        return facts
    }

    private func replicaObstacle(in volume: VolumeID) -> StorageObstacle? {
        let (kind, cluster) = (tree.volumes.setClass(of: volume), supervisor.cluster)
        let leavesStripes = tree.volumes.code(of: volume) == nil && tree.codedBytes(in: volume) > 0
        guard kind.medium != nil || leavesStripes else { return nil }
        return cluster.isFull(kind) || jobs.isMoving(volume) && cluster.isCrowded(kind)
            ? .full : nil
    }

    private func codingObstacle(in volume: VolumeID) -> StorageObstacle? {
        guard jobs.isMoving(volume) else { return nil }
        return tree.volumes.storage(of: volume).groupClass.flatMap(supervisor.groups.obstacle)
    }

    private var deletions: DeletionProgress {
        let (state, cluster) = (context.metadata, supervisor.cluster)
        return DeletionProgress(
            applied: state.applied,
            unpinned: state.archive.hasPins ? state.archive.through : state.applied,
            hasUnordered: tree.chunks.hasUnorderedDeletions, lastOrder: tree.chunks.lastOrder,
            oldestOrder: tree.chunks.oldestOrder(among: Self.examinedOrders) {
                cluster.configuration(ofServing: $0) != nil
            })
    }
}
