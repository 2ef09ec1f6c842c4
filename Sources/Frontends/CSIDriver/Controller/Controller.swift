// The CSI controller service: volumes, their expansion, and snapshots.
//
// Invariants:
//  1. Every call is idempotent, and continues whatever a killed controller has begun.
//  2. Only a CreateVolume that succeeds creates `data`. Any other volume can be discarded.
//  3. Only volumes in `deleted` are emptied.

package import Base
import Client
import Logging
import MartletKit
import Platform
import VolumeTools
import Wire

package final class Controller: Sendable {
    package struct Timing: Sendable {
        /// How long a call waits for a clone. The provisioner gives up after 10 s by default.
        package var clonePatience = Interval.seconds(5)
        package var sweepInterval = Interval.seconds(600)
        /// The provisioner repeats a pending request at least every five minutes by default.
        package var strayAge = Interval.seconds(3_600)

        package init() {}
    }
    private static let tokenPrefix = "after:"

    private let access: CellAccess
    private let timing: Timing
    private let pending = PendingOperations(patience: .zero)
    private let clones: CloneJobs
    private let reaper: VolumeReaper
    private let stopped = Latch()
    private let threads = Monitor<[NamedThread]>([])
    private let log = Logger(label: "controller")

    package init(_ access: CellAccess, timing: Timing = Timing()) {
        (self.access, self.timing) = (access, timing)
        (clones, reaper) = (CloneJobs(access), VolumeReaper(access))
    }

    package var samples: [Sample] {
        [Sample(.clones, clones.count), Sample(.deletions, reaper.count)]
    }

    private func withStore<Value>(_ body: (VolumeStore) throws -> Value) throws -> Value {
        try access.use { service in
            guard let key = service.fileSystem.ownKey, !key.managesVolumes else {
                return try body(VolumeStore(service, root: access.root))
            }
            throw DriverError(
                .permissionDenied,
                "the key \(key.name) may not manage volumes; create the controller's key with "
                    + "`martlet key new --manage-volumes`")
        }
    }
    private func changing<Value>(_ subject: ContentSource, _ body: (VolumeStore) throws -> Value)
        throws -> Value
    {
        try pending.exclusively("the \(subject)") { try withStore(body) }
    }

    // MARK: Volumes

    /// Returns the volume's size.
    package func createVolume(_ request: VolumeRequest) throws -> UInt64 {
        try changing(.volume(request.id)) { store in
            if let size = try existingSize(for: request, store) { return size }
            do {
                let size = try build(request, store)
                log.info("created the volume \(request.id): \(size) bytes, \(request.record)")
                return size
            } catch {
                // After a final error, Kubernetes assumes that there is no volume.
                if !DriverError(error).isTransient { discardIncomplete(request.id, store) }
                throw error
            }
        }
    }

    /// Nil if the volume is missing or incomplete. Throws ALREADY_EXISTS for a different volume.
    private func existingSize(for request: VolumeRequest, _ store: VolumeStore) throws -> UInt64? {
        guard let directory = try store.directory(request.id.bytes, in: store.volumes)
        else { return nil }
        func conflict(_ text: String) -> DriverError {
            DriverError(.alreadyExists, "the volume \(request.id) exists \(text)")
        }
        guard let record = try store.record(of: directory) else {
            if try store.isForeign(directory) {
                throw conflict("but this driver did not create it")
            }
            return nil
        }
        guard record == request.record else { throw conflict("with other settings: \(record)") }
        guard try store.isComplete(directory) else { return nil }
        let size = try store.volume(request.id).status.volume.settings.quota.bytes
        guard request.capacity.contains(size) else { throw conflict("with \(size) bytes") }
        return size
    }

    private func build(_ request: VolumeRequest, _ store: VolumeStore) throws -> UInt64 {
        let hasJob = clones.contains(request.id)
        var settings = request.settings
        if !hasJob {
            let content = try request.source.map { try store.content(of: $0).bytes }
            settings.quota.bytes = try request.capacity.size(holding: content ?? 0)
        }
        let directory = try store.register(request)
        if !hasJob { try store.convert(directory, settings, request.storage) }
        guard let source = request.source else {
            // Pods run as any user, and fsGroup is optional.
            try store.service.ensureDirectory(
                VolumeDirectory.data, in: directory.inode, mode: 0o777)
            return settings.quota.bytes
        }
        if !hasJob { try clones.start(source, into: request.id) }
        try clones.finish(request.id, within: timing.clonePatience)
        guard try store.adoptClone(in: directory), let size = try existingSize(for: request, store)
        else { throw DriverError(.aborted, "the clone to \(request.id) has disappeared") }
        return size
    }

    /// If this fails, the sweep discards the volume later.
    private func discardIncomplete(_ id: ObjectID, _ store: VolumeStore) {
        do {
            guard let directory = try store.directory(id.bytes, in: store.volumes),
                try StraySweep.holdsNothing(directory, store)
            else { return }
            try discard(id, directory, store)
        } catch {
            log.warning("cannot discard the incomplete volume \(id): \(DriverError(error))")
        }
    }

    private func discard(_ id: ObjectID, _ directory: VolumeDirectory, _ store: VolumeStore) throws
    {
        try clones.cancel(id, within: timing.clonePatience)
        reaper.schedule(try store.moveToDeleted(directory))
    }

    package func deleteVolume(_ id: ObjectID) throws {
        try changing(.volume(id)) { store in
            guard let directory = try store.directory(id.bytes, in: store.volumes) else { return }
            guard try !store.isForeign(directory) else {
                throw DriverError(
                    .failedPrecondition,
                    "this driver did not create \(directory.path.text), so it does not delete it")
            }
            try clones.checkUnused(.volume(id))
            try discard(id, directory, store)
            log.info("deleted the volume \(id)")
        }
    }

    /// Returns the new size. A volume that is large enough stays as it is.
    package func expandVolume(_ id: ObjectID, to capacity: CapacityRange) throws -> UInt64 {
        try changing(.volume(id)) { store in
            let status = try store.volume(id).status
            let size = status.volume.settings.quota.bytes
            guard size <= capacity.limit else {
                throw DriverError(
                    .outOfRange, "the volume \(id) has \(size) bytes and cannot shrink")
            }
            // An operator may have removed the quota.
            guard size < capacity.required else { return size == .max ? capacity.required : size }
            try store.service.configure(status) { $0.quota.bytes = capacity.required }
            log.info("expanded the volume \(id) from \(size) to \(capacity.required) bytes")
            return capacity.required
        }
    }

    /// Throws NOT_FOUND.
    package func checkVolume(_ id: ObjectID) throws { _ = try withStore { try $0.volume(id) } }

    // MARK: Snapshots

    package func createSnapshot(
        name: String, of volume: ObjectID, parameters: [String: String] = [:]
    ) throws -> SnapshotInfo {
        let id = try ObjectID(forName: name)
        try checkNames(of: parameters, known: [])
        return try changing(.snapshot(id)) { store in
            var index = SnapshotIndex(store)
            if let info = try index.find(id)?.info {
                if info.volume == volume { return info }
                throw DriverError(
                    .alreadyExists, "the snapshot \(id) exists, of the volume \(info.volume)")
            }
            let (directory, status) = try store.volume(volume)
            try index.link(id, to: volume)
            do {
                let snapshot = try store.service.takeSnapshot("\(id)", of: status)
                try keep(snapshot, ifPresent: directory, store)
                log.info("created the snapshot \(id) of the volume \(volume)")
                return SnapshotInfo(id, of: volume, snapshot)
            } catch {
                // After a timeout, the masters may still take the snapshot.
                if !DriverError(error).isTransient { try index.unlink(id) }
                throw error
            }
        }
    }

    /// Removes a new snapshot if its volume was deleted meanwhile, and may have been half empty.
    private func keep(
        _ snapshot: VolumeSnapshot, ifPresent directory: VolumeDirectory, _ store: VolumeStore
    ) throws {
        do {
            try store.checkPresence(of: directory)
        } catch let error as DriverError where error.code == .notFound {
            try store.service.perform(.removeSnapshot(snapshot.id), snapshot.name)
            throw error
        }
    }

    package func deleteSnapshot(_ id: ObjectID) throws {
        try changing(.snapshot(id)) { store in
            try clones.checkUnused(.snapshot(id))
            var index = SnapshotIndex(store)
            if let entry = try index.find(id) {
                try store.service.perform(.removeSnapshot(entry.barrier), "the snapshot \(id)")
                reaper.schedule(entry.directory.path.name)
                log.info("deleted the snapshot \(id) of the volume \(entry.info.volume)")
            }
            try index.unlink(id)
        }
    }

    /// Lists snapshots in the order of their IDs. A `limit` of 0 lists all. The returned token is
    /// empty after the last page.
    package func listSnapshots(
        id: ObjectID? = nil, of volume: ObjectID? = nil, limit: Int = 0, token: String = ""
    ) throws -> (snapshots: [SnapshotInfo], token: String) {
        guard limit >= 0 else { throw DriverError(.invalidArgument, "max_entries is negative") }
        let last = ObjectID(entry: Array(token.dropFirst(Self.tokenPrefix.count).utf8))
        guard token.isEmpty || token.hasPrefix(Self.tokenPrefix) && last != nil else {
            throw DriverError(.aborted, "the starting token is invalid; start the list again")
        }
        return try withStore { store in
            var index = SnapshotIndex(store)
            var page: [SnapshotInfo] = []
            for id in try id.map({ [$0] }) ?? index.ids.sorted() where last.map({ $0 < id }) ?? true
            {
                guard try volume == nil || index.volume(of: id) == volume,
                    let info = try index.find(id)?.info
                else { continue }
                if page.count == limit, let end = page.last {
                    return (page, Self.tokenPrefix + end.id.description)
                }
                page.append(info)
            }
            return (page, "")
        }
    }

    // MARK: Background work

    package func start() {
        let sweeper = NamedThread("sweep") { [self] in
            var strays = StraySweep(age: timing.strayAge)
            var pause = Interval.zero
            while !stopped.wait(atMost: pause) {
                do {
                    try withStore { try sweep(&strays, $0) }
                    pause = timing.sweepInterval
                } catch {
                    log.warning("cannot look for deleted and stray volumes: \(error)")
                    pause = min(timing.sweepInterval, .seconds(30))
                }
            }
        }
        threads.withLock { $0 = reaper.start() + [sweeper] }
    }

    /// Ends the background threads.
    package func stop() {
        stopped.signal()
        reaper.stop()
        for thread in threads.withLock({ exchange(&$0, with: []) }) { thread.join() }
    }

    private func sweep(_ strays: inout StraySweep, _ store: VolumeStore) throws {
        try store.entries(of: store.deleted.inode).forEach(reaper.schedule)
        for id in try strays.candidates(in: store) {
            try pending.exclusively("the \(ContentSource.volume(id))") {
                guard try strays.isStray(id, in: store) else { return }
                log.info("discarding the volume \(id): it is incomplete and no longer requested")
                discardIncomplete(id, store)
            }
        }
    }
}
