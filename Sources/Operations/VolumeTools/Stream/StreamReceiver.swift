// Receives a stream into a volume (V13).
//
// Invariants:
//  1. Nothing changes before the stream's metadata is checked against its base and the quotas.
//  2. Nothing outside the staging directory changes before the stream's final hash is verified.
//  3. Staged data is used only by a stream with the fingerprint of the one that brought it.

package import Base
package import MartletKit
import Platform
package import Wire

package struct StreamReceiver {
    package struct Result {
        package let snapshot: VolumeSnapshot
        package let objects: Int
        /// The snapshot that keeps the state which `isForced` has replaced.
        package let safety: VolumeSnapshot?
    }
    /// The data and the records that are written in parallel and held in memory.
    private static let windowSize = 32 << 20
    private static let windowRecords = 2_048
    private static let saveInterval = Interval.seconds(2)

    private let service: VolumeService
    private let progress: ToolProgress
    private let isForced: Bool
    private var mirror: Mirror
    private var source: any RecordSource
    /// The stream was admitted, and the mirror's position refers to it.
    private(set) var isStarted = false
    /// The stream replaces files that lost data, so it builds on none of their content.
    var isRepair = false

    /// With `isForced`, the volume may give up its present state for the stream's.
    package init(
        into volume: VolumeStatus, isForced: Bool, _ service: VolumeService,
        _ progress: ToolProgress,
        input: @escaping StreamDecoder.Input
    ) throws(MartletError) {
        let mirror = try Mirror(volume, service, progress)
        self.init(StreamDecoder(input), into: mirror, isForced: isForced, service, progress)
    }

    init(
        _ source: any RecordSource, into mirror: Mirror, isForced: Bool, _ service: VolumeService,
        _ progress: ToolProgress
    ) {
        (self.source, self.mirror, self.isForced) = (source, mirror, isForced)
        (self.service, self.progress) = (service, progress)
    }

    package mutating func receive() throws(MartletError) -> Result {
        let path = mirror.path
        do throws(MartletError) {
            return try describing(path) {
                let catalog = try readHeader()
                return try HeldClaim.with(.rewrite(mirror.volume.volume.id), service, progress) {
                    try receive(catalog, $0)
                }
            }
        } catch var error {
            if isStarted, mirror.state.incoming != 0, mirror.state.position > .start {
                error.message +=
                    ". To continue, repeat martlet snapshot send with --resume "
                    + mirror.state.position.token
            }
            throw error
        }
    }

    mutating func readHeader() throws -> StreamCatalog {
        try StreamCatalog(try source.next(), service.spill)
    }

    /// Receives the rest of the stream.
    mutating func receive(_ catalog: StreamCatalog, _ claim: HeldClaim) throws -> Result {
        progress.begin("reading metadata")
        let (header, root) = (catalog.header, mirror.volume.volume.root)
        if let finished = try mirror.takeOver(), finished.identity == header.identity {
            // A sender fails if its stream is not read to the end.
            while try source.next() != nil {}
            return Result(snapshot: finished, objects: 0, safety: nil)
        }
        _ = try admit(header, isContinued: mirror.state.incoming == header.identity)
        var record = try source.next()
        while let next = record, try catalog.add(next) {
            progress.add(objects: 1)
            record = try source.next()
        }
        try catalog.seal()
        try mirror.refresh()
        let fingerprint = catalog.fingerprint
        let isContinued = try mirror.hasStaged(fingerprint)
        let base = try admit(header, isContinued: isContinued).base
        let difference = try reserve(for: catalog, on: base, claim)

        var safety: VolumeSnapshot?
        if isContinued { try mirror.rewind() } else { safety = try begin(header) }
        isStarted = true
        let staging = try StreamStaging(in: root, fingerprint: fingerprint, service, progress)
        // An object that was created again would lack the data before the position.
        if isContinued, try !staging.isPopulated(difference) { try abandonStaging("is incomplete") }
        try staging.populate(difference, isWhole: isRepair)
        try receiveData(from: record, catalog, staging)
        try staging.setSizes(difference)
        let snapshot = try commit(catalog, on: base?.id, staging)
        // The mirror's schedule may now expire the old base.
        _ = try claim.fits(.rewrite(mirror.volume.volume.id))
        try mirror.conclude(snapshot)
        return Result(snapshot: snapshot, objects: difference.entries.count, safety: safety)
    }

    // MARK: Admission

    private func admit(_ header: StreamHeader, isContinued: Bool) throws -> StreamAdmission {
        try StreamAdmission(
            header, to: mirror, isForced: isForced, isContinued: isContinued, service)
    }

    /// Matches the stream with its base, and reserves room for the result.
    private func reserve(for catalog: StreamCatalog, on base: VolumeSnapshot?, _ claim: HeldClaim)
        throws -> TreeDifference
    {
        let (fileSystem, live) = (service.fileSystem, mirror.volume.volume.root)
        let root = base.map { live.inSnapshot($0.id) } ?? live
        let difference = try TreeDifference.matching(catalog, below: root, fileSystem, progress)
        let bound = try difference.usage(after: base?.usage ?? VolumeUsage(files: 1))
        try claim.reserve(atMost: bound, in: mirror.volume, reading: base?.id ?? .none) {
            guard base != nil else { return bound }
            return try difference.usage(after: try service.usage(ofTree: root, progress))
        }
        return difference
    }

    /// Makes the volume a mirror that has staged nothing. Returns the snapshot of a state that the
    /// stream will replace.
    private mutating func begin(_ header: StreamHeader) throws -> VolumeSnapshot? {
        let former = mirror
        var safety: VolumeSnapshot?
        try mirror.save()
        do {
            // Other clients may have written before the volume became a mirror.
            let admission = try StreamAdmission(
                header, to: former, isForced: isForced, isContinued: false, service)
            if mirror.state.incoming != 0 { try mirror.discardIncoming() }
            if admission.needsSafety {
                let name = try service.safetyName(before: "receive", in: mirror.volume)
                safety = try service.takeSnapshot(name, of: mirror.volume)
            }
        } catch {
            if former.volume.volume.mirror == nil {
                try service.perform(.mirror(mirror.volume.volume.id, nil), "cannot promote")
            }
            throw error
        }
        let present = mirror.base ?? safety
        if let present { try service.setHold(Mirror.tag, on: present, true) }
        try mirror.save {
            ($0.base, $0.incoming, $0.position) = (present?.id ?? .none, header.identity, .start)
        }
        return safety
    }

    // MARK: Data

    /// Stages the data up to the end of the stream. After an error of the input, it keeps the
    /// intact records, so that the stream can be resumed behind them. Data that an earlier attempt
    /// has staged is compared with the stream.
    private mutating func receiveData(
        from first: StreamRecord?, _ catalog: StreamCatalog, _ staging: StreamStaging
    ) throws {
        progress.begin("receiving")
        let durable = mirror.state.position
        source.skip(to: durable)
        var (record, reached, savedAt) = (first, durable, BootClock.now())
        while record != nil {
            var window: [(id: InodeID, record: StreamRecord)] = []
            var (bytes, repeated) = (0, 0)
            let reading = Swift.Result {
                while let next = record, bytes < Self.windowSize, window.count < Self.windowRecords
                {
                    let position = try catalog.position(of: next)
                    if position < durable { repeated += 1 } else { reached = position }
                    window.append((position.inode, next))
                    bytes += next.dataCount
                    record = try source.next()
                }
            }
            switch Swift.Result(catching: { try staging.contains(Array(window[..<repeated])) }) {
            case .success(true): break
            case .success(false): try abandonStaging("differs from the stream")
            case .failure(let error): try abandonStaging("cannot be read (\(error))")
            }
            try staging.write(Array(window[repeated...]), isOld: catalog.isOld)
            let hasFailed = (try? reading.get()) == nil
            if hasFailed || BootClock.now() - savedAt >= Self.saveInterval {
                try mirror.save { $0.position = reached }
                savedAt = BootClock.now()
            }
            try reading.get()
        }
    }

    /// Makes the next attempt discard the staged data.
    private mutating func abandonStaging(_ reason: String) throws -> Never {
        try mirror.save { $0.position = .start }
        throw MartletError(.failed, "the staged data \(reason); send the whole snapshot again")
    }

    // MARK: Commit

    private mutating func commit(
        _ catalog: StreamCatalog, on base: BarrierNumber?, _ staging: StreamStaging
    ) throws -> VolumeSnapshot {
        try mirror.save { $0.position = .end }
        try progress.check()
        // The stream may have taken hours, in which its name or the last free place was taken.
        try mirror.refresh()
        let (header, volume) = (catalog.header, mirror.volume)
        _ = try admit(header, isContinued: true)
        let staged = try service.takeSnapshot(Mirror.stagedSnapshot, of: mirror.volume)
        do {
            // From here on, finishing is quicker than undoing, so an interruption has to wait.
            if mirror.state.base != base ?? .none {
                try TreeRestore(volume, service, ToolProgress())
                    .reset(to: base, sparing: staging.directory)
            }
            let difference = try TreeDifference.matching(
                catalog, below: volume.volume.root, service.fileSystem, ToolProgress())
            try apply(difference, staging, staged.id)
        } catch {
            do {
                try mirror.rewind()
            } catch {
                Warnings.report("the next receive or promote undoes the partial changes: \(error)")
            }
            throw error
        }
        guard let origin = header.origin else {
            return try service.takeSnapshot(header.name, of: volume, identity: header.identity)
        }
        return try service.keep(
            try service.takeTemporarySnapshot(of: volume), of: volume, as: header.name,
            origin: origin, identity: header.identity)
    }

    private func apply(
        _ difference: TreeDifference, _ staging: StreamStaging, _ staged: BarrierNumber
    ) throws {
        let (volume, volumes) = (mirror.volume.volume, Dictionary(try service.list()))
        let hasNested = volumes.values.contains { $0.volume.parent == volume.id }
        let nested = try hasNested ? RestoreCheck(difference, in: volume.id, volumes) : nil
        try nested?.checkBoundaries()
        let editor = TreeEditor(difference, service, progress)
        let rewritten = SpillList<InodeValue<InodeID>>(service.spill)
        try staging.objects.scan { row in
            let (id, inode) = (row.id, row.value)
            guard let entry = try difference.entries[id] else { return }
            if entry.old != nil {
                try rewritten.append(row)
            } else if try nested?.volume(of: id) ?? volume.id == volume.id {
                let place = NamePlace(parent: staging.directory, name: StreamStaging.name(of: id))
                try editor.adopt(
                    TreeEditor.Object(inode: inode, volume: volume.id, staged: place), as: id)
            }
        }
        // No name can move into a nested volume, so its new objects are cloned.
        let roots = try editor.run(
            stagingAs: StreamCatalog.stagingName + "-\(staged)".utf8,
            in: volumes.mapValues(\.volume.root),
            cloningFrom: hasNested ? { try staging.objects[$0]?.inSnapshot(staged) } : nil)
        progress.begin("setting content and attributes")
        try rewritten.scanBatches { rows in
            let files = try rows.map { (source: $0.value, target: try editor.object($0.id)) }
            for group in files.grouped(by: \.target.volume) {
                let items = group.map {
                    CloneItem($0.source.inSnapshot(staged), .copyContent, $0.target.inode)
                }
                try service.clone(items, progress)
            }
        }
        var untouched = Set(roots).subtracting([volume.root])
        if !untouched.isEmpty {
            try difference.entries.scan { row in
                if row.value.new != nil, let old = row.value.old { untouched.remove(old.inode) }
            }
        }
        for root in untouched.sorted() {
            try service.clone([CloneItem(root.inSnapshot(staged), .copyAttributes, root)], progress)
        }
        try service.removeStaging(
            NamePlace(parent: volume.root, name: StreamCatalog.stagingName))
        try difference.entries.scanBatches { try setAttributes(of: $0, editor) }
    }

    private func setAttributes(of rows: [InodeValue<TreeDifference.Entry>], _ editor: TreeEditor)
        throws
    {
        let targets = try rows.compactMap { row -> ImageTarget? in
            guard let image = row.value.new else { return nil }
            return ImageTarget(
                image: image, inode: try editor.object(row.id).inode, isFresh: row.value.old == nil)
        }
        for (target, found) in zip(targets, try service.applyImages(targets, progress)) {
            let sent = target.image.attributes
            guard (found.kind, found.size, found.links) == (sent.kind, sent.size, sent.links) else {
                throw StreamError.invalid(
                    "inode \(sent.inode) ends with another size or link count")
            }
        }
    }
}
