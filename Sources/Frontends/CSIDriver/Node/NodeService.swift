// The CSI node service. Staging starts one mount for a volume, and publishing binds it.
//
// Invariants:
//  1. Each call reads the kernel's mount table, so a restart of the plugin forgets nothing.
//  2. Only a live mount of the requested volume is bound, never the directory below it.
//  3. Cleanup succeeds for missing, dead and hung mounts.

package import Base
import Client
import ClientSessions
import Glibc
import Logging
import MartletKit
import Mount
import Platform
import VolumeTools
package import Wire

package struct VolumeHealth: Sendable {
    package var space: VolumeSpace?
    /// Nil if the volume works.
    package var problem: String?
}

package struct NodeService: Sendable {
    /// A mount process gives up its last flush after 30 s.
    private static let exitWait = Interval.seconds(40)

    private let table: MountTable
    private let holder: HolderLink
    /// The kubelet sets up the pods of one volume concurrently.
    private let pending = PendingOperations(patience: .seconds(10))
    private let log = Logger(label: "node")

    init(_ table: MountTable, _ holder: HolderLink) { (self.table, self.holder) = (table, holder) }

    package func stage(_ request: MountRequest) throws {
        let point = MountPoint(request.staging)
        try pending.exclusively(point.path) {
            let record = try ensureMounted(request, at: point).record
            guard record.options == request.capability.options else {
                throw DriverError(
                    .alreadyExists,
                    "the volume \(request.volume) is staged with other options: "
                        + "'\(record.options.joined(separator: ","))'")
            }
        }
    }

    /// The served mount of the volume. It replaces a dead or missing one.
    private func ensureMounted(_ request: MountRequest, at point: MountPoint) throws -> ServedMount
    {
        let entry = try point.martletEntry()
        if let entry, let mount = table.mount(behind: entry) {
            guard mount.record.volume == request.volume, entry.root == "/",
                mount.record.directory.names == request.directory.names
            else {
                throw DriverError(
                    .alreadyExists, "\(point.path) has a mount of the volume \(mount.record.volume)"
                )
            }
            if let problem = mount.problem { throw DriverError(.unavailable, problem) }
            return mount
        }
        guard entry != nil || LocalFile.isDirectory(point.path) else {
            throw DriverError(
                .failedPrecondition, "the staging directory \(point.path) does not exist")
        }
        var record = MountRecord(
            volume: request.volume, directory: request.directory, staging: point.path,
            options: request.capability.options)
        record.isExclusive = try table.program.access.use { service in
            let root = try directory(of: record, service)
            guard request.capability.isExclusive else { return false }
            // A mount that cannot write needs no lock.
            return !root.isHistorical && service.fileSystem.ownKey?.isReadOnly != true
        }
        if entry != nil {
            log.warning("replacing the dead mount at \(point.path)")
            try point.detachAll()
        }
        let mount = try table.mount(record)
        holder.flush()
        log.info("staged the volume \(request.volume) at \(point.path)")
        return mount
    }

    private func directory(of record: MountRecord, _ service: VolumeService) throws -> InodeID {
        let path = table.program.directory(of: record)
        guard let found = try service.directory(at: path) else {
            throw DriverError(
                .notFound,
                "the volume \(record.volume) does not exist: the nodes' key sees no directory "
                    + path.text)
        }
        return found.inode
    }

    package func publish(_ request: MountRequest, at path: String, readOnly: Bool) throws {
        try checkLocalPath(path, field: "target path")
        let (staging, target) = (MountPoint(request.staging), MountPoint(path))
        guard !(target.path + "/").hasPrefix(staging.path + "/") else {
            throw DriverError(.invalidArgument, "the target path is within the staging path")
        }
        try pending.exclusively(staging.path) {
            try pending.exclusively(target.path) {
                let mount = try ensureMounted(request, at: staging)
                let isReadOnly =
                    readOnly || request.capability.isReadOnly || mount.record.options.contains("ro")
                if try isPublished(request.volume, at: target, isReadOnly: isReadOnly) { return }
                if request.capability.mode.allowsOnePod, let other = binds(of: mount).first {
                    throw DriverError(
                        .failedPrecondition,
                        "the access mode allows one pod, and the volume is published at \(other)")
                }
                let flags = request.capability.flags | (isReadOnly ? UInt(MS_RDONLY) : 0)
                try bind(staging, to: target, flags: flags)
                log.info("published the volume \(request.volume) at \(target.path)")
            }
        }
    }

    /// False if the target is free or has a dead mount. Throws for a different live one.
    private func isPublished(_ volume: String, at target: MountPoint, isReadOnly: Bool) throws
        -> Bool
    {
        guard let entry = try target.martletEntry(), let mount = table.mount(behind: entry)
        else { return false }
        let wasReadOnly = entry.options.contains("ro")
        guard mount.record.volume == volume, wasReadOnly == isReadOnly else {
            throw DriverError(
                .alreadyExists,
                "\(target.path) has a \(wasReadOnly ? "read-only" : "writable") mount of the "
                    + "volume \(mount.record.volume)")
        }
        return true
    }

    private func bind(_ staging: MountPoint, to target: MountPoint, flags: UInt) throws {
        let copy = try DetachedMount(copying: staging.path, flags: flags)
        try target.detachAll()
        let isNew = try target.makeDirectory()
        do {
            try copy.attach(at: target.path)
        } catch {
            if isNew { try target.removeDirectory() }
            throw error
        }
    }

    /// The paths at which a mount is published. If the kubelet's directory is visible at several
    /// paths, so is the staging mount.
    private func binds(of mount: ServedMount) -> [String] {
        let end = "/" + mount.record.staging.split(separator: "/").suffix(2).joined(separator: "/")
        return MountEntry.all().filter { $0.device == mount.record.device }.map(\.path)
            .filter { !$0.hasSuffix(end) }
    }

    package func unpublish(_ volume: String, at path: String) throws {
        try checkText(volume, field: "volume ID")
        try checkLocalPath(path, field: "target path")
        let target = MountPoint(path)
        try pending.exclusively(target.path) {
            let entry = try target.martletEntry()
            if let mount = entry.flatMap(table.mount), mount.record.volume != volume { return }
            try target.detachAll()
            try target.removeDirectory()
            if entry != nil { log.info("unpublished the volume \(volume) at \(target.path)") }
        }
    }

    /// The staging directory belongs to the kubelet, and stays.
    package func unstage(_ volume: String, at path: String) throws {
        try checkText(volume, field: "volume ID")
        try checkLocalPath(path, field: "staging path")
        let point = MountPoint(path)
        try pending.exclusively(point.path) {
            guard let mount = try point.martletEntry().flatMap(table.mount) else {
                return try point.detachAll()
            }
            guard mount.record.volume == volume else { return }
            if let target = binds(of: mount).first {
                throw DriverError(
                    .failedPrecondition, "the volume \(volume) is still published at \(target)")
            }
            try point.detachAll()
            mount.release()
            log.info("unstaged the volume \(volume) at \(point.path)")
            guard !table.awaitExit(of: mount, within: Self.exitWait) else { return }
            let causes = "it waits for the cell, or another mount namespace has a copy of the mount"
            log.warning("the mount process of \(volume) is still running: \(causes)")
        }
    }

    /// Asks the cell instead of the mount, because statfs(2) on a hung mount cannot be cancelled.
    /// A mount counts as hung after `patience`.
    package func health(of volume: String, at path: String, patience: Interval = .seconds(30))
        throws -> VolumeHealth
    {
        try checkText(volume, field: "volume ID")
        try checkText(path, field: "volume path")
        let entry = path.hasPrefix("/") ? MountPoint(path).entry : nil
        let mount = entry.flatMap(table.mount)
        guard entry?.isMartlet == true, mount?.record.volume ?? volume == volume else {
            throw DriverError(.notFound, "the volume \(volume) is not mounted at \(path)")
        }
        guard let mount else {
            return VolumeHealth(problem: "the mount is dead; delete the pod to get a new one")
        }
        // The cell's answer can depend on the hung mount.
        if let problem = mount.problem ?? mount.stall(after: patience) {
            return VolumeHealth(problem: problem)
        }
        do {
            let space = try pending.exclusively("the statistics of \(volume)") {
                try table.program.access.use {
                    try $0.fileSystem.space(at: directory(of: mount.record, $0))
                }
            }
            return VolumeHealth(space: space)
        } catch {
            return VolumeHealth(problem: "\(error)")
        }
    }
}
