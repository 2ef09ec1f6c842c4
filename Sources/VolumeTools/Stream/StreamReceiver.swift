// Receives a stream into a volume (V13).
//
// Invariants:
//  1. A volume that is not a mirror becomes one only after the stream's metadata has been checked.
//  2. Nothing outside the staging directory changes before the stream's final hash is verified.
//  3. The stream's objects are found by names from the volume's root, and no link is followed.

package import Base
import Client
package import MartletKit
import Platform
import Wire

package struct StreamReceiver {
    package struct Result {
        package let snapshot: VolumeSnapshot
        package let objects: Int
        /// The snapshot that keeps the state which `isForced` has replaced.
        package let safety: VolumeSnapshot?
    }
    /// The data and the records that are written in parallel and held in memory.
    private static let windowSize = 32 << 20
    private static let windowRecords = 1_024
    private static let saveInterval = Interval.seconds(2)

    private let service: VolumeService
    private let progress: ToolProgress
    private let isForced: Bool
    private var mirror: Mirror
    private var decoder: StreamDecoder

    /// With `isForced`, the volume may go back to the stream's base from any other state.
    package init(
        at path: RemotePath, isForced: Bool, _ service: VolumeService, _ progress: ToolProgress,
        input: @escaping StreamDecoder.Input
    ) throws(MartletError) {
        (self.service, self.progress, self.isForced) = (service, progress, isForced)
        mirror = try Mirror(at: path, service, progress)
        decoder = StreamDecoder(input)
    }

    package mutating func receive() throws(MartletError) -> Result {
        let path = mirror.path
        var isStarted = false
        do throws(MartletError) {
            return try describing(path) {
                progress.begin("reading metadata")
                var catalog = try StreamCatalog(try decoder.next())
                try mirror.claim()
                _ = try admit(catalog.header)
                var record = try decoder.next()
                while let next = record, try catalog.add(next) {
                    progress.add(objects: 1)
                    record = try decoder.next()
                }
                try catalog.seal()
                let safety = try begin(catalog.header)
                isStarted = true
                let difference = try match(catalog)
                var staging = try StreamStaging(in: mirror.volume.volume.root, service, progress)
                try staging.populate(difference, in: mirror.volume)
                try receiveData(from: record, &catalog, staging)
                try staging.setSizes(difference)
                let snapshot = try commit(difference, staging, catalog.header)
                return Result(snapshot: snapshot, objects: difference.entries.count, safety: safety)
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

    // MARK: Admission

    /// Returns the base of a stream, and whether the volume must give up another state for it.
    private func admit(_ header: StreamHeader) throws -> (VolumeSnapshot?, isRollback: Bool) {
        func refuse(_ reason: String) -> MartletError { MartletError(.refusedAsUnsafe, reason) }
        let (state, volume) = (mirror.state, mirror.volume.volume)
        if let same = mirror.snapshots.first(where: { $0.identity == header.identity }) {
            throw refuse("the volume already has this snapshot, named '\(same.name)'")
        }
        if mirror.snapshots.contains(where: { $0.name == header.name }) {
            throw refuse("the volume has another snapshot named '\(header.name)'; remove it first")
        }
        if let nested = try service.list().volumes.first(where: { $0.volume.parent == volume.id }) {
            throw refuse("a volume with nested volumes cannot receive; it has \(nested.path.name)")
        }
        let base = mirror.snapshots.first { $0.identity == header.base }
        let last = mirror.base.map { "; it last received '\($0.name)', so send --from \($0.name)" }
        if header.base != 0, base == nil {
            throw refuse("the volume lacks the snapshot that the stream is based on" + (last ?? ""))
        }
        let isContinued = state.incoming == header.identity && state.base == base?.id ?? .none
        guard header.start <= (isContinued ? state.position : .start) else {
            throw refuse(
                "the stream omits data that the volume lacks; send it "
                    + (isContinued ? "with --resume \(state.position.token)" : "without --resume"))
        }
        guard let base else {
            let page = try service.fileSystem.readDirectory(
                volume.root, after: 0, limit: 1, withAttributes: false)
            guard page.entries.isEmpty || state.base == .none && state.incoming != 0 else {
                throw refuse("a full stream needs an empty volume" + (last ?? ""))
            }
            return (nil, false)
        }
        let isRollback = volume.mirror == nil || state.base != base.id
        guard isForced || !isRollback else {
            throw refuse(
                "the stream is based on '\(base.name)', and the volume "
                    + (last.map { "is in a later state\($0)" } ?? "may have changed since")
                    + ". With --force it returns to '\(base.name)' first, and a snapshot keeps its "
                    + "present state")
        }
        return (base, isRollback)
    }

    /// Makes the live tree equal to the base, apart from the staged data of this stream.
    private mutating func begin(_ header: StreamHeader) throws -> VolumeSnapshot? {
        let wasMirror = mirror.volume.volume.mirror != nil
        var (base, isRollback) = try admit(header)
        if !wasMirror {
            try mirror.save()
            do {
                // Other clients may have written before the volume became a mirror.
                try mirror.refresh()
                (base, isRollback) = try admit(header)
            } catch {
                try service.perform(.mirror(mirror.volume.volume.id, nil), "cannot promote")
                throw error
            }
        }
        let state = mirror.state
        if state.incoming == header.identity, state.base == base?.id ?? .none,
            state.position > .start
        {
            try mirror.rewind()
            return nil
        }
        let safety =
            isRollback ? try service.takeSafetySnapshot(before: "receive", of: mirror.volume) : nil
        try mirror.save {
            ($0.base, $0.incoming, $0.position) = (base?.id ?? .none, header.identity, .start)
        }
        if let base { try service.setHold(Mirror.tag, on: base, true) }
        if isRollback || state.incoming != 0 { try mirror.discardIncoming() }
        return safety
    }

    /// Finds the stream's objects in the live tree, and checks that its old names are there.
    private func match(_ catalog: StreamCatalog) throws -> TreeDifference {
        progress.begin("locating objects")
        let (fileSystem, progress, volume) = (service.fileSystem, progress, mirror.volume.volume)
        var live = [catalog.header.root: try fileSystem.attributes(volume.root)]
        var taken: Set = [volume.root]
        func mismatch(_ place: NamePlace) -> StreamError {
            .invalid("the name '\(place.name.name)' does not match the volume")
        }
        func find(_ places: [NamePlace]) throws -> [Attributes?] {
            let work = try places.map { place in
                guard let parent = live[place.parent], parent.kind == .directory else {
                    throw mismatch(place)
                }
                return NamePlace(parent: parent.inode, name: place.name)
            }
            return try concurrently(work) { place in
                try progress.check()
                progress.add(objects: 1)
                return try fileSystem.find(place.name, in: place.parent)
            }
        }
        for level in catalog.locations.ordered.grouped(by: \.value.depth) {
            for ((id, location), found) in zip(level, try find(level.map(\.value.place))) {
                guard let found, found.volume == volume.id, taken.insert(found.inode).inserted,
                    catalog.images[id].map({ $0.attributes.kind == found.kind }) ?? true
                else { throw mismatch(location.place) }
                live[id] = found
            }
        }
        let unchecked = catalog.names.filter { name in
            catalog.isOld(name.place.parent)
                && name.old.flatMap { catalog.locations[$0]?.place } != name.place
        }
        for (name, found) in zip(unchecked, try find(unchecked.map(\.place)))
        where found?.inode != name.old.flatMap({ live[$0]?.inode }) {
            throw mismatch(name.place)
        }
        var difference = TreeDifference(root: catalog.header.root, names: catalog.names)
        for id in catalog.names.flatMap({ [$0.place.parent, $0.old] })
            + catalog.images.keys.map({ $0 })
        {
            guard let id else { continue }
            difference.entries[id] = TreeDifference.Entry(
                old: live[id], new: catalog.images[id],
                hasNewContent: catalog.rewritten.contains(id))
        }
        return difference
    }

    // MARK: Data

    /// Stages the data up to the end of the stream. After an error of the input, it keeps the
    /// intact records, so that the stream can be resumed behind them.
    private mutating func receiveData(
        from first: StreamRecord?, _ catalog: inout StreamCatalog, _ staging: StreamStaging
    ) throws {
        progress.begin("receiving")
        let durable = mirror.state.position
        var (record, reached, savedAt) = (first, durable, BootClock.now())
        while record != nil {
            var window: [(id: InodeID, record: StreamRecord)] = []
            var bytes = 0
            let reading = Swift.Result {
                while let next = record, bytes < Self.windowSize, window.count < Self.windowRecords
                {
                    let position = try catalog.position(of: next)
                    if position >= durable {
                        window.append((position.inode, next))
                        if case .data(_, _, let data) = next { bytes += data.count }
                        reached = position
                    }
                    record = try decoder.next()
                }
            }
            try staging.write(window)
            let hasFailed = (try? reading.get()) == nil
            if hasFailed || BootClock.now() - savedAt >= Self.saveInterval {
                try mirror.save { $0.position = reached }
                savedAt = BootClock.now()
            }
            try reading.get()
        }
    }

    // MARK: Commit

    private mutating func commit(
        _ difference: TreeDifference, _ staging: StreamStaging, _ header: StreamHeader
    ) throws -> VolumeSnapshot {
        try mirror.save { $0.position = .end }
        try progress.check()
        let staged = try service.takeSnapshot(Mirror.stagedSnapshot, of: mirror.volume)
        do {
            try apply(difference, staging, staged.id)
        } catch {
            do {
                try mirror.rewind()
            } catch {
                Warnings.report("the next receive or promote undoes the partial changes: \(error)")
            }
            throw error
        }
        let received = try service.takeSnapshot(
            header.name, of: mirror.volume, identity: header.identity)
        try mirror.conclude(received)
        return received
    }

    private func apply(
        _ difference: TreeDifference, _ staging: StreamStaging, _ staged: BarrierNumber
    ) throws {
        let (fileSystem, progress, volume) = (service.fileSystem, progress, mirror.volume.volume)
        var editor = TreeEditor(difference, service, progress)
        var contents: [CloneItem] = []
        for (id, inode) in staging.objects.ordered {
            guard let entry = difference.entries[id] else { continue }
            if let old = entry.old {
                contents.append(CloneItem(inode.inSnapshot(staged), .copyContent, old.inode))
            } else {
                editor.adopt(
                    TreeEditor.Object(inode: inode, volume: volume.id), as: id,
                    at: NamePlace(parent: staging.directory, name: StreamStaging.name(of: id)))
            }
        }
        try editor.detach { _ in staging.directory }
        try editor.attach(cloningFrom: nil)
        progress.begin("setting content and attributes")
        try service.clone(contents, progress)
        try fileSystem.removeEntries(of: staging.directory)
        try fileSystem.removeDirectory(volume.root, StreamCatalog.stagingName)
        let images = try difference.entries.ordered.compactMap { id, entry in
            try entry.new.map { ($0, try editor.object(id).inode, entry.old == nil) }
        }
        try concurrently(images, threads: 32) { image, inode, isFresh in
            try fileSystem.apply(image, to: inode, isFresh: isFresh)
            progress.add(objects: 1)
        }
    }
}
