// Removes a volume with its files, snapshots, deleted files and history of changes.
//
// Every obstacle is checked before the first change. Each step can be repeated, and the volume goes
// last, so the repetition of an interrupted destruction finds what is left.

import Base
import Client
package import MartletKit
import Platform
package import VolumeTools
package import Wire

package struct VolumeDestruction {
    /// Polls a step until it is done.
    package typealias Waiter = (() throws(MartletError) -> TaskProgress) throws(MartletError) ->
        Void

    private let service: VolumeService
    private let top: VolumeStatus
    /// The volume and those nested in it, outermost first.
    private let volumes: [VolumeStatus]
    private let enclosing: [VolumeStatus]

    /// Checks that nothing protects the volume.
    package init(_ path: RemotePath, isRecursive: Bool, _ service: VolumeService) throws {
        guard try service.isUpgraded() else { throw MartletError(needingUpgrade: path.text) }
        guard let root = try service.trail(path).dropFirst(path.names.count).first else {
            throw MartletError(file: .notFound, path.text)
        }
        guard let found = try service.list(at: root.inode).volumes.first else {
            throw MartletError(
                .notFound, "\(path.text) is not a volume; martlet volume list shows the volumes")
        }
        (self.service, top) = (service, found)
        enclosing = try service.chain(of: top.volume.parent)
        let all = Dictionary(grouping: try service.list().volumes, by: \.volume.parent)
        let levels = sequence(first: [top]) { $0.flatMap { all[$0.volume.id] ?? [] } }
        volumes = levels.prefix { !$0.isEmpty }.flatMap(\.self)
        guard top.volume.root != .root else {
            throw refusal("is the root of the cell, which cannot be destroyed")
        }
        guard isRecursive || volumes.count == 1 else {
            let names = abridged(volumes.dropFirst().map(\.path.name))
            throw refusal("contains the volumes \(names); add --recursive to destroy them too")
        }
        for outer in enclosing { try outer.checkWritable() }
        for volume in volumes { try checkUnprotected(volume) }
    }

    private func refusal(_ reason: String, of volume: VolumeStatus? = nil) -> MartletError {
        MartletError(
            .refusedAsUnsafe, "\((volume ?? top).path.name) \(reason). Nothing was changed")
    }

    private func checkUnprotected(_ volume: VolumeStatus) throws(MartletError) {
        let (snapshots, path) = (try service.snapshots(of: volume), volume.path.name.shellQuoted)
        guard volume.volume.state == .active else {
            throw refusal("is being created or removed (martlet volume list)", of: volume)
        }
        guard volume.volume.mirror?.receiver ?? SessionID.none == SessionID.none else {
            throw refusal("is receiving a snapshot; stop its replication first", of: volume)
        }
        if let end = snapshots.compactMap(\.lockedUntil).max() {
            let count = counted(snapshots.count { $0.lockedUntil != nil }, "locked snapshot")
            let advice =
                volume.volume.lockSeconds > 0
                ? ". To get no further locks, run martlet snapshot schedule \(path) --lock none"
                : ""
            throw refusal(
                "has \(count), and can be destroyed after \(Amounts.local(end))\(advice)",
                of: volume)
        }
        if let held = snapshots.first(where: { !$0.holds.isEmpty }) {
            throw refusal(
                "has a held snapshot; run martlet snapshot release \(path) "
                    + "\(held.name.shellQuoted) --tag \(held.holds[0].shellQuoted)", of: volume)
        }
    }

    /// What a confirmation must say.
    package var warning: String {
        let nested = volumes.count > 1 ? ", \(counted(volumes.count - 1, "nested volume"))" : ""
        let snapshots = counted(volumes.reduce(0) { $0 + $1.snapshots }, "snapshot")
        let deleted = counted(volumes.reduce(0) { $0 + $1.deleted.files }, "deleted file")
        let files = counted(top.used.files - min(top.used.files, 1), "file")
        return "this destroys \(top.path.name) with \(files) (\(Amounts.human(top.used.bytes)))"
            + "\(nested), \(snapshots) and \(deleted). It cannot be undone"
    }

    // MARK: Destroying

    /// Returns when the chunk servers have deleted the data that nothing else keeps.
    package func run(_ progress: ToolProgress, wait: Waiter) throws(MartletError) -> Remains {
        var remains = Remains(of: top)
        do throws(MartletError) {
            try describing(top.path.name) {
                try close()
                for volume in volumes { try removeHistory(of: volume) }
                for volume in volumes.reversed() {
                    remains.openFiles += try remove(volume, progress, wait)
                }
            }
        } catch {
            throw MartletError(
                .partlyDone,
                "\(error). The destruction is incomplete: stop the volume's users and repeat it")
        }
        remains.keepers = try keepers()
        var deletion = DeletionWait()
        try wait { () throws(MartletError) in
            try progress.check()
            return Self.step(awaiting: deletion.advance(try service.storage(of: []).deletions))
        }
        return remains
    }

    /// An interrupted destruction must not leave users a volume that has lost its protection.
    private func close() throws {
        for volume in volumes where volume.volume.mirror != nil {
            try service.perform(.mirror(volume.volume.id, nil), volume.path.name)
        }
        let files = service.fileSystem
        try service.clearFlags(of: volumes.map { try files.attributes($0.volume.root) })
        var closed = AttributeChanges()
        (closed.user, closed.mode) = (0, 0)
        _ = try files.setAttributes(top.volume.root, closed, size: nil)
    }

    private func removeHistory(of volume: VolumeStatus) throws(MartletError) {
        let (id, name) = (volume.volume.id, volume.path.name)
        try service.stopSchedule(of: volume)
        for snapshot in try service.snapshots(of: volume).reversed() {
            try service.perform(.removeSnapshot(snapshot.id), "snapshot '\(snapshot.name)'")
        }
        try service.perform(.keepChanges(id, .off), name)
    }

    /// Returns the number of removed files that clients still have open.
    private func remove(_ volume: VolumeStatus, _ progress: ToolProgress, _ wait: Waiter) throws
        -> UInt64
    {
        let path = RemotePath(names: volume.path.pathNames)
        try service.discardFiles(of: volume, progress)
        try service.resetStorage(of: volume)
        let end = BootClock.now() + Limits.orphanTime
        var (open, isKept) = (UInt64(0), false)
        try wait { () throws(MartletError) in
            try progress.check()
            let now = try service.status(of: volume.volume.id) ?? volume
            open = now.used.files - min(now.used.files, 1)
            if open > 0, BootClock.now() < end {
                return Self.step(awaiting: "the clients that still refer to its files")
            }
            // An enclosing volume can take a snapshot at any time, which keeps the history.
            if now.metadata.history > 0, !isKept { isKept = try !keepers().isEmpty }
            let hasHistory = now.metadata.history > 0 && !isKept
            guard hasHistory || now.deleted.files > 0 || now.movingBytes != 0 else {
                return Self.step(awaiting: nil)
            }
            return Self.step(awaiting: "the masters' clean-up", mark: now.metadata.total)
        }
        // Files that were created meanwhile must not be left in an ordinary directory.
        try service.empty(volume.volume.root, progress)
        try wait(VolumeConversion(removing: volume, service).progress)
        // The path may lead elsewhere by now.
        let trail = try service.trail(path)
        guard let root = trail.dropFirst(path.names.count).first, root.inode == volume.volume.root
        else { throw MartletError(.failed, "\(path.text) has been moved meanwhile") }
        try service.fileSystem.publisher.remove(
            trail[trail.count - 2].inode, path.name,
            if: .unchanged(root.inode, changed: root.changed), keepsDeleted: false)
        return open
    }

    private static func step(awaiting blocker: String?, mark: UInt64 = 0) -> TaskProgress {
        TaskProgress(
            done: blocker == nil ? 1 : 0, mark: mark, total: 1, unit: "", blocker: blocker,
            left: nil)
    }

    /// The snapshots of enclosing volumes that contain this one.
    private func keepers() throws(MartletError) -> [Remains.Keeper] {
        var found: [Remains.Keeper] = []
        for outer in enclosing {
            var containing: [VolumeSnapshot] = []
            for snapshot in try service.snapshots(of: outer) {
                do throws(MartletError) {
                    guard try service.snapshot(snapshot, has: top.volume.root) else { continue }
                    containing.append(snapshot)
                } catch {
                    // The snapshot may just have expired.
                    guard error.errno == FileError.stale.errno else { throw error }
                }
            }
            if !containing.isEmpty { found.append(Remains.Keeper(outer, containing)) }
        }
        return found
    }
}

// The steps that the Kubernetes driver also takes.
extension VolumeService {
    package func stopSchedule(of volume: VolumeStatus) throws(MartletError) {
        guard volume.volume.schedule != VolumeSchedule() else { return }
        try perform(.schedule(volume.volume.id, VolumeSchedule()), volume.path.name)
    }

    /// Removes the files for good. The masters purge the deleted ones in the background. The
    /// volume's directory must be neither immutable nor append-only.
    package func discardFiles(of volume: VolumeStatus, _ progress: ToolProgress) throws {
        try configure(volume) { $0.keepDeletedSeconds = 0 }
        try empty(volume.volume.root, progress)
    }

    /// Gives an empty volume the goal, code and media of the enclosing one, as its removal needs.
    package func resetStorage(of volume: VolumeStatus) throws(MartletError) {
        try configure(volume) { $0.goal = nil }
        guard try storageOptions(of: volume) != StorageOptions() else { return }
        try perform(.setStorage(volume.volume.id, StorageOptions()), volume.path.name)
    }
}
