// Returns a volume to the state of a snapshot by renames and clones, without copying data.
//
// The work is not atomic. A repetition starts from a new snapshot of whatever is there, so it also
// removes the staging directories of an earlier attempt.

package import Base
import Client
package import MartletKit
package import Wire

package struct TreeRestore {
    private let service: VolumeService
    private let volume: VolumeStatus
    private let progress: ToolProgress

    package init(_ volume: VolumeStatus, _ service: VolumeService, _ progress: ToolProgress) {
        (self.volume, self.service, self.progress) = (volume, service, progress)
    }

    /// Restores a snapshot. Returns the snapshot that keeps the previous state.
    package func restore(_ target: VolumeSnapshot) throws(MartletError) -> VolumeSnapshot {
        let path = volume.path.name
        guard volume.volume.mirror == nil else {
            throw MartletError(
                .denied, "\(path) receives snapshots and is read-only (martlet volume promote)")
        }
        let safety = try service.takeSafetySnapshot(before: "restore", of: volume)
        let plan: Plan
        do throws(MartletError) {
            plan = try describing("\(path) was not changed") {
                try self.plan(from: safety.id, to: target.id)
            }
        } catch {
            // If this fails too, the unneeded snapshot stays in the list.
            try? service.perform(.removeSnapshot(safety.id), path)
            throw error
        }
        do throws(MartletError) {
            try describing(path) { try apply(plan) }
        } catch {
            throw MartletError(
                .partlyDone,
                "\(error). The restore is incomplete: stop the volume's writers and repeat it. "
                    + "Snapshot '\(safety.name)' has the previous state")
        }
        return safety
    }

    /// Restores a snapshot, or empties the volume, without keeping the present state.
    func reset(to target: BarrierNumber?) throws {
        try service.withTemporarySnapshot(of: volume) { try apply(try plan(from: $0, to: target)) }
    }

    private struct Plan {
        var difference: TreeDifference
        var target: BarrierNumber?
        var stagingName: [UInt8]
        var roots: [VolumeID: InodeID]
    }

    private func plan(from present: BarrierNumber, to target: BarrierNumber?) throws -> Plan {
        let pair = SnapshotPair(old: target == nil ? nil : present, new: target ?? present)
        let found = try DifferenceReader(
            fileSystem: service.fileSystem, root: volume.volume.root, pair: pair, progress: progress
        ).difference()
        let difference = target == nil ? found.emptying : found
        let volumes = try service.list().volumes
        try checkBoundaries(difference, volumes)
        return Plan(
            difference: difference, target: target,
            stagingName: Array(".martlet-restore-\(present)".utf8),
            roots: Dictionary(volumes.map { ($0.volume.id, $0.volume.root) }) { $1 })
    }

    /// A volume that is newer than the snapshot can make a removal or a rename impossible.
    private func checkBoundaries(_ difference: TreeDifference, _ volumes: [VolumeStatus]) throws {
        let entries = difference.entries
        func refuse(_ id: VolumeID, _ reason: String) -> MartletError {
            let path = volumes.first { $0.volume.id == id }?.path.name ?? "\(id)"
            return MartletError(
                .refusedAsUnsafe,
                "the nested volume \(path) \(reason); make it an ordinary directory first (martlet "
                    + "volume remove)")
        }
        var enclosing: [InodeID: VolumeID] = [:]
        for nested in volumes.map(\.volume) {
            enclosing[nested.root] = nested.parent
            if let entry = entries[nested.root], entry.new == nil {
                throw refuse(nested.id, "is not in the snapshot")
            }
        }
        let newPlaces = difference.names.places(of: \.new)
        for name in difference.names {
            guard let moved = name.new.flatMap({ entries[$0]?.old }) else { continue }
            let from = enclosing[moved.inode] ?? moved.volume
            let to = sequence(first: name.place.parent) { newPlaces[$0]?.parent }.lazy
                .compactMap { entries[$0]?.old?.volume }.first
            if let to, to != from {
                throw refuse(
                    from == volume.volume.id ? to : from,
                    "would have to exchange '\(name.place.name.name)' with another volume")
            }
        }
    }

    private func apply(_ plan: Plan) throws {
        let fileSystem = service.fileSystem
        var editor = TreeEditor(plan.difference, service, progress)
        var stagings: [VolumeID: (root: InodeID, inode: InodeID)] = [:]
        try editor.detach { volume in
            if let made = stagings[volume] { return made.inode }
            guard let root = plan.roots[volume] else { throw FileError.stale }
            try fileSystem.clearFlags(of: try fileSystem.attributes(root))
            let made = try fileSystem.makeNode(
                root, plan.stagingName, kind: .directory, mode: 0o700, user: 0, group: 0, device: 0)
            stagings[volume] = (root, made.inode)
            return made.inode
        }
        try editor.attach(cloningFrom: plan.target)
        for staging in stagings.values {
            try fileSystem.removeDirectory(staging.root, plan.stagingName)
        }
        guard let target = plan.target else { return }
        progress.begin("restoring content and attributes")
        var items: [(volume: VolumeID, item: CloneItem)] = []
        for (id, entry) in plan.difference.entries.ordered {
            // A fresh clone lacks only its flags, and a directory's mtime has changed since.
            guard let new = entry.new?.attributes,
                entry.old != nil || new.kind == .directory || new.isFlagged
            else { continue }
            let object = try editor.object(id)
            let action: CloneItem.Action = entry.hasNewContent ? .copyContent : .copyAttributes
            items.append((object.volume, CloneItem(id.inSnapshot(target), action, object.inode)))
        }
        for (volume, (root, _)) in stagings where plan.difference.entries[root] == nil {
            items.append((volume, CloneItem(root.inSnapshot(target), .copyAttributes, root)))
        }
        for group in items.grouped(by: \.volume) { try service.clone(group.map(\.item), progress) }
        for (volume, _) in stagings {
            guard let path = try service.status(of: volume)?.path else { continue }
            try DeletedFiles(service, at: RemotePath(path.appending(plan.stagingName).text))
                .purge(ToolProgress())
        }
    }
}
