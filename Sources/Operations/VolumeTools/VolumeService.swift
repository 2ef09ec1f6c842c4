// Finds volumes and snapshots by name, and sends the changes that manage them.
//
// Invariants of this module:
//  1. Nothing prints or ends the process, and every call blocks.
//  2. The client uses no journal, so each change is durable when its call returns.

package import Base
package import Client
import ClientAdmin
package import ClientSessions
package import MartletKit
import Platform
package import Wire

package struct VolumeService: Sendable {
    package struct Listing: Sendable {
        package var volumes: [VolumeStatus] = []
        /// The hard link that cancelled the last conversion.
        package var conflict: [UInt8]?
    }
    private static let barrierAttempts = 3
    /// Long enough for the session of a stopped client to expire.
    private static let conversionWait = Limits.sessionTerm * 2

    let caller: CallerContext
    package var fileSystem: FileSystem { caller.fileSystem }
    var keyed: KeyedSource { KeyedSource(caller, cancellation) }
    let spill: SpillSpace
    private let cancellation: Cancellation?

    /// `cancellation` interrupts queries. Changes always run to their end. The `credentials` limit
    /// paths, clones and deleted files; only the key limits the management of volumes.
    package init(
        _ fileSystem: FileSystem, _ cancellation: Cancellation? = nil,
        spill: SpillSpace = .standard,
        as credentials: Credentials = Credentials(user: 0, group: 0)
    ) {
        self.spill = spill
        caller = CallerContext(fileSystem: fileSystem, credentials: credentials)
        self.cancellation = cancellation
    }

    // MARK: Queries

    func ask(_ query: VolumeQuery, _ what: String) throws(MartletError) -> VolumeReply {
        try attempt(what) { () throws(FileError) in try fileSystem.ask(query, cancellation) }
    }

    /// Sends queries in shared round trips.
    func ask<Reply>(_ queries: [Query<Reply>]) throws -> [Reply] {
        try fileSystem.askTogether(queries, cancellation).map { try $0.get() }
    }

    package func isUpgraded() throws(FileError) -> Bool { try fileSystem.isUpgraded(cancellation) }

    private func listing(_ query: VolumeQuery) throws(MartletError) -> (Listing, next: VolumeID?) {
        guard
            case .volumeDetails(let page, let next, _, let conflict) = try ask(query, "volume list")
        else { throw MartletError(file: .io, "volume list") }
        return (Listing(volumes: page, conflict: conflict), next)
    }

    /// The volumes with IDs from `first` on; with `isOnePage`, at least the first of them.
    private func list(from first: UInt32, isOnePage: Bool) throws(MartletError) -> Listing {
        var listing = Listing()
        var cursor: VolumeID? = VolumeID(rawValue: first - 1)
        while let last = cursor, listing.volumes.isEmpty || !isOnePage {
            let (page, next) = try self.listing(.volumeDetails(after: last))
            listing.volumes += page.volumes.filter { $0.volume.state != .removed }
            (cursor, listing.conflict) = (next, page.conflict)
        }
        return listing
    }

    package func list() throws(MartletError) -> Listing { try list(from: 1, isOnePage: false) }

    /// The listing for one directory: its volume, and the link that cancelled its creation.
    package func list(at root: InodeID) throws(MartletError) -> Listing {
        try listing(.volumeAt(root)).0
    }

    package func status(of id: VolumeID) throws(MartletError) -> VolumeStatus? {
        guard id != .none else { return nil }
        return try list(from: id.rawValue, isOnePage: true).volumes.first { $0.volume.id == id }
    }

    package func storage(of volumes: [VolumeID]) throws(MartletError) -> StorageReport {
        func page(_ volumes: [VolumeID]) throws(MartletError) -> StorageReport {
            guard case .storage(let report) = try ask(.storage(volumes), "volume list") else {
                throw MartletError(file: .io, "volume list")
            }
            return report
        }
        let batches = volumes.batches(of: VolumeQuery.page)
        var report = try page(batches.first ?? [])
        for batch in batches.dropFirst() { report.volumes += try page(batch).volumes }
        return report
    }

    /// The volume's own options.
    package func storageOptions(of volume: VolumeStatus) throws(MartletError) -> StorageOptions {
        try storage(of: [volume.volume.id]).volumes.first?.options ?? StorageOptions()
    }

    package func resolve(_ path: RemotePath, followLast: Bool = true) throws(MartletError)
        -> Attributes
    {
        try fileSystem.requireFiles()
        return try attempt(path.text) { () throws(FileError) in
            try caller.resolve(path.bytes, followLast: followLast, cancellation)
        }
    }

    /// Nil if the path does not exist, or is closed to the key.
    package func find(_ path: RemotePath) throws(MartletError) -> Attributes? {
        do throws(MartletError) {
            return try resolve(path, followLast: false)
        } catch {
            guard [.notFound, .notDirectory, .permissionDenied].contains(error.code) else {
                throw error
            }
            return nil
        }
    }

    /// The objects along a path, from the root to the last one that exists. A symbolic link is
    /// refused, unless it is the last component and `mayEndInLink`. A user who can plant a link
    /// could otherwise redirect an administrator's command to the files of another.
    package func trail(_ path: RemotePath, mayEndInLink: Bool = false) throws(MartletError)
        -> [Attributes]
    {
        var trail = [try resolve(RemotePath(names: []))]
        for (depth, name) in zip(1..., path.names) {
            guard let parent = trail.last, parent.kind == .directory,
                let found = try attempt(
                    path.text, { () throws(FileError) in try caller.find(name, in: parent.inode) })
            else { break }
            guard found.kind != .symlink || mayEndInLink && depth == path.names.count else {
                throw MartletError(
                    symbolicLink: RemotePath(names: Array(path.names.prefix(depth))).text)
            }
            trail.append(found)
        }
        return trail
    }

    /// A volume and those that enclose it, innermost first, as far as the key sees them.
    package func chain(of id: VolumeID) throws(MartletError) -> [VolumeStatus] {
        guard let own = try status(of: id) else { return [] }
        return try [own] + chain(of: own.volume.parent)
    }

    /// The volume whose directory is `path`. Without `followsLinks`, the path is that of `trail`.
    package func volume(at path: RemotePath, followsLinks: Bool = true) throws(MartletError)
        -> VolumeStatus
    {
        if fileSystem.ownKey?.reachesFiles == false,
            let listed = try list().volumes.first(where: { $0.path == path.bytes })
        {
            return listed
        }
        let last =
            followsLinks ? try resolve(path) : try trail(path).dropFirst(path.names.count).first
        guard let found = last else { throw MartletError(file: .notFound, path.text) }
        if let own = try list(at: found.inode).volumes.first { return own }
        let enclosing = try status(of: found.volume)
        throw MartletError(
            .notFound,
            "\(path.text) is not a volume"
                + (enclosing.map { "; it is in the volume \($0.path.name)" } ?? "")
                + "; martlet volume create makes it one")
    }

    private func allSnapshots(of volume: VolumeStatus) throws(MartletError) -> [VolumeSnapshot] {
        let id = volume.volume.id
        guard case .snapshotDetails(let all) = try ask(.snapshotDetails(id), volume.path.name)
        else { throw MartletError(file: .io, volume.path.name) }
        return all
    }

    /// The snapshots of a volume without the temporary ones, oldest first.
    package func snapshots(of volume: VolumeStatus) throws(MartletError) -> [VolumeSnapshot] {
        try allSnapshots(of: volume).filter { $0.kind != .temporary }
    }

    /// A snapshot of the volume, or else of the first of the `enclosing` ones that has this name.
    package func snapshot(
        _ name: String, of volume: VolumeStatus, or enclosing: [VolumeStatus] = []
    ) throws(MartletError) -> VolumeSnapshot {
        var all: [VolumeSnapshot] = []
        for status in [volume] + enclosing {
            all += try snapshots(of: status)
            if let found = all.first(where: { $0.name == name }) { return found }
        }
        throw MartletError(
            .notFound,
            "\(volume.path.name) has no snapshot '\(name)' (martlet snapshot list)."
                + NearestName.hint(for: name, of: all.map(\.name)))
    }

    /// Whether a live inode was in the snapshot.
    package func snapshot(_ snapshot: VolumeSnapshot, has inode: InodeID) throws(MartletError)
        -> Bool
    {
        let what = "snapshot '\(snapshot.name)'"
        guard case .images(let images) = try ask(.images(snapshot.id, [inode]), what) else {
            throw MartletError(file: .io, what)
        }
        return images.contains { $0 != nil }
    }

    // MARK: Changes

    /// Changes the present settings of a volume.
    package func configure(_ volume: VolumeStatus, _ change: (inout VolumeSettings) -> Void)
        throws(MartletError)
    {
        let old = (try status(of: volume.volume.id) ?? volume).volume.settings
        var new = old
        change(&new)
        if new != old { try perform(.configure(volume.volume.id, new), volume.path.name) }
    }

    /// A refusal is an error that gives the reason. A barrier that times out is repeated (V2).
    package func perform(_ change: VolumeChange, _ what: String) throws(MartletError) {
        var attempts = 1
        while let refusal = try refusal(of: change, what) {
            let isBarrier = refusal.cause == .leaseHeld || refusal.cause == .truncationPending
            guard isBarrier, attempts < Self.barrierAttempts else {
                throw failure(refusal, what)
            }
            Warnings.report(
                "\(what): \(refusal). Trying again in \(Limits.barrierRetry.wholeSeconds) s")
            BootClock.sleep(Limits.barrierRetry)
            attempts += 1
        }
    }

    /// Begins the creation or removal of a volume. Waits for a conversion around or within it.
    package func beginConversion(_ change: VolumeChange, _ what: String) throws(MartletError) {
        let start = BootClock.now()
        var isReported = false
        while let refusal = try refusal(of: change, what) {
            let waited = BootClock.now() - start
            guard refusal.cause == .conversionOpen, waited < Self.conversionWait,
                cancellation?.isCancelled != true
            else { throw failure(refusal, what) }
            if waited > .seconds(1), !exchange(&isReported, with: true) {
                Warnings.report(
                    "\(what): waiting for the creation or removal of a volume (martlet volume list)"
                )
            }
            BootClock.sleep(min(waited + .milliseconds(10), .milliseconds(500)))
        }
    }

    private func failure(_ refusal: Refusal, _ what: String) -> MartletError {
        let isUnknown = refusal.cause == .unknownVolume || refusal.cause == .unknownSnapshot
        let note =
            refusal.cause == .metadataLimit ? "; the snapshots of enclosing volumes count too" : ""
        var error = MartletError(
            isUnknown ? .notFound : .refusedAsUnsafe, "\(what): \(refusal)\(note)")
        error.refusal = refusal.cause
        return error
    }

    private func refusal(of change: VolumeChange, _ what: String) throws(MartletError) -> Refusal? {
        do throws(FileError) {
            switch try fileSystem.submit(change) {
            case .done: return nil
            case .refused(let refusal): return refusal
            default: throw FileError.io
            }
        } catch {
            if error == .quota, case .snapshot = change { return Refusal(.metadataLimit, 0) }
            guard error == .notSupported else { throw MartletError(file: error, what) }
            throw MartletError(needingUpgrade: what)
        }
    }

    @discardableResult package func takeSnapshot(
        _ name: String, of volume: VolumeStatus, kind: VolumeSnapshot.Kind = .manual,
        identity: UInt64 = Host.random()
    ) throws(MartletError) -> VolumeSnapshot {
        let what = "snapshot '\(name)' of \(volume.path.name)"
        try perform(.snapshot(volume.volume.id, name: name, kind, identity: identity), what)
        guard let taken = try allSnapshots(of: volume).last(where: { $0.identity == identity })
        else { throw MartletError(.failed, "\(what) was taken, but has been removed since") }
        return taken
    }

    /// Lists a temporary snapshot under a name.
    func keep(
        _ temporary: VolumeSnapshot, of volume: VolumeStatus, as name: String,
        origin: VolumeSnapshot.Origin = .init(.manual), identity: UInt64 = Host.random()
    ) throws(MartletError) -> VolumeSnapshot {
        let what = "snapshot '\(name)' of \(volume.path.name)"
        try perform(.keepSnapshot(temporary.id, name: name, origin, identity: identity), what)
        return try snapshot(name, of: volume)
    }

    /// An unused snapshot name of the form `before-ACTION-DATETHHMMSS`, in UTC.
    func safetyName(before action: String, in volume: VolumeStatus) throws(MartletError) -> String {
        let now = WallClock.now()
        let seconds = now.nanoseconds / 1_000_000_000 % 3_600
        let hour = VolumeSnapshot.name(of: .hourly, at: now).drop { $0 != "-" }
        let stem =
            "before-\(action)\(hour)\("\(10_000 + seconds / 60 * 100 + seconds % 60)".suffix(4))"
        return VolumeSnapshot.name(stem, unlike: Set(try snapshots(of: volume).map(\.name)))
    }

    /// Takes an unlisted snapshot, which the end of the session removes.
    func takeTemporarySnapshot(of volume: VolumeStatus) throws(MartletError) -> VolumeSnapshot {
        let name = "temporary-" + String(Host.random(), radix: 16)
        return try takeSnapshot(name, of: volume, kind: .temporary)
    }

    /// Runs `body` with an unlisted snapshot of the volume's present state.
    func withTemporarySnapshot<Value>(
        of volume: VolumeStatus, _ body: (BarrierNumber) throws -> Value
    ) throws -> Value {
        let snapshot = try takeTemporarySnapshot(of: volume)
        // If the removal fails, the end of the session removes it.
        defer { try? perform(.removeSnapshot(snapshot.id), snapshot.name) }
        return try body(snapshot.id)
    }

    package func setHold(_ tag: String, on snapshot: VolumeSnapshot, _ isHeld: Bool)
        throws(MartletError)
    {
        try perform(.hold(snapshot.id, tag: tag, isHeld: isHeld), "snapshot '\(snapshot.name)'")
    }

    /// Makes independent changes in shared round trips. After an error, no further batch starts.
    @discardableResult func apply(_ changes: [Change], _ progress: ToolProgress? = nil) throws
        -> [Outcome]
    {
        try changes.batches(of: MasterSession.batchLength).flatMap { batch in
            let outcomes = try fileSystem.applyTogether(batch).map { try $0.get() }
            progress?.add(objects: batch.count)
            return outcomes
        }
    }

    /// Clears the immutable and append-only flags of the objects that have any.
    package func clearFlags(of objects: [Attributes]) throws {
        var plain = AttributeChanges()
        plain.flags = []
        try apply(objects.filter(\.isFlagged).map { .setAttributes($0.inode, plain) })
    }

    /// Sends items in full batches, several at a time. All targets must be in one volume. Returns
    /// the inode that each item has created or changed.
    @discardableResult func clone(_ items: [CloneItem], _ progress: ToolProgress) throws
        -> [InodeID]
    {
        try concurrently(items.batches(of: Limits.clonedItems), threads: 4) { batch in
            switch try fileSystem.submit(.clone(batch)) {
            case .cloned(let inodes) where inodes.count == batch.count:
                progress.add(objects: batch.count)
                return inodes
            case .refused(let refusal): throw MartletError(.refusedAsUnsafe, "\(refusal)")
            default: throw FileError.io
            }
        }.flatMap { $0 }
    }
}

extension FileSystem {
    /// The object that a name refers to; nil if there is none, or only a list of snapshots.
    package func find(_ name: [UInt8], in parent: InodeID) throws(FileError) -> Attributes? {
        do throws(FileError) {
            let found = try lookup(parent, name)
            return found.inode.isSnapshotList ? nil : found
        } catch {
            if error == .notFound { return nil }
            throw error
        }
    }

    /// The same for many names, in shared round trips.
    func find(_ places: [NamePlace]) throws -> [Attributes?] {
        let replies = try askTogether(places.map { Query.lookup($0.parent, $0.name) })
        return try zip(places, replies).map { place, reply -> Attributes? in
            if case .failure(.notFound) = reply { return nil }
            // The attributes of a directory that is delegated to another client need its recall.
            guard case .entry(let found, _) = try reply.get() else {
                return try find(place.name, in: place.parent)
            }
            return found.inode.isSnapshotList ? nil : found
        }
    }
}

extension Outcome {
    /// The object that a change has created or changed.
    var object: Attributes {
        get throws(FileError) {
            switch self {
            case .entry(let attributes), .created(let attributes, _): attributes
            default: throw .io
            }
        }
    }
}

extension Change {
    static func unlink(at place: NamePlace) -> Change {
        .unlink(parent: place.parent, name: place.name)
    }
    static func removeDirectory(at place: NamePlace) -> Change {
        .removeDirectory(parent: place.parent, name: place.name)
    }
    static func link(_ inode: InodeID, at place: NamePlace) -> Change {
        .link(inode, parent: place.parent, name: place.name)
    }
}

extension MartletError {
    package init(symbolicLink path: String) {
        self.init(
            .refusedAsUnsafe,
            "\(path) is a symbolic link, which this command does not follow; name the real path")
    }
}

extension [VolumeID: VolumeStatus] {
    init(_ listing: VolumeService.Listing) {
        self.init(listing.volumes.map { ($0.volume.id, $0) }) { $1 }
    }

    /// A volume and those that enclose it, innermost first.
    func chain(_ id: VolumeID) -> [VolumeStatus] {
        guard let first = self[id] else { return [] }
        return Array(sequence(first: first) { self[$0.volume.parent] }.prefix(count))
    }
}

extension Attributes {
    var isFlagged: Bool { !flags.isDisjoint(with: .settable) }
}
