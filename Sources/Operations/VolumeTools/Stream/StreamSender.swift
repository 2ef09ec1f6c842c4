// Writes a snapshot as a stream, whole or as its difference from a base (V13).

package import Base
package import MartletKit
package import Wire

package struct StreamSender: RecordSource {
    package typealias Output = ([UInt8]) throws(MartletError) -> Void

    private typealias File = ChangedData.File

    /// The data that is read in parallel and held in memory.
    private static let windowSize = 32 << 20
    private static let batch = 2_048
    /// The total size of the files whose lists of chunks are held in memory together.
    private static let listedBytes: UInt64 = 1 << 40

    private let service: VolumeService
    private let volume: VolumeStatus
    private let snapshot: VolumeSnapshot
    private let base: VolumeSnapshot?
    private let reader: DifferenceReader
    private let withKind: Bool
    /// The paths of the files that a repair sends again.
    private var resent: [[[UInt8]]] = []
    private var progress: ToolProgress { reader.progress }
    /// The number of objects in the stream; nil before the first record.
    private var objects: Int?
    private var start = StreamPosition.start
    /// The readers of the locations, the inodes and the names that are left.
    private var metadata: [() throws -> StreamRecord?] = []
    /// The data that is left. Each of these queues is filled from the previous one.
    private var nextFile: () throws -> File? = { nil }
    private var chunks: ArraySlice<ChangedData.Chunk> = []
    private var unread: ArraySlice<ChangedData.Piece> = []
    private var ready: ArraySlice<StreamRecord> = []

    package init(
        _ snapshot: VolumeSnapshot, from base: VolumeSnapshot?, of volume: VolumeStatus,
        withKind: Bool = false, _ service: VolumeService, _ progress: ToolProgress
    ) {
        self.withKind = withKind
        (self.snapshot, self.base, self.volume, self.service) = (snapshot, base, volume, service)
        reader = DifferenceReader(
            service: service, root: volume.volume.root,
            pair: SnapshotPair(old: base?.id, new: snapshot.id), progress: progress)
    }

    /// A stream from a snapshot to itself, with the whole content of the files at these paths.
    init(
        resending paths: [[[UInt8]]], in snapshot: VolumeSnapshot, of volume: VolumeStatus,
        _ service: VolumeService, _ progress: ToolProgress
    ) {
        self.init(snapshot, from: snapshot, of: volume, service, progress)
        resent = paths
    }

    /// Sends the stream, and returns the number of objects in it. With `tag`, both snapshots are
    /// held: a pipe does not tell whether the receiver has the new one.
    package func send(from start: StreamPosition, holding tag: String?, to output: Output)
        throws(MartletError) -> Int
    {
        if let tag {
            for case let held? in [base, snapshot] { try service.setHold(tag, on: held, true) }
        }
        let count = try describing("snapshot '\(snapshot.name)' of \(volume.path.name)") {
            var (encoder, source) = (StreamEncoder(), self)
            source.skip(to: start)
            while let record = try source.next() {
                encoder.append(record)
                progress.add(bytes: record.dataCount)
                if encoder.count >= StreamFormat.largestData { try output(encoder.take()) }
            }
            encoder.finish()
            try output(encoder.take())
            return source.objects ?? 0
        }
        guard let tag, let base else { return count }
        for old in try service.snapshots(of: volume)
        where old.id < min(base.id, snapshot.id) && old.holds.contains(tag) {
            try service.setHold(tag, on: old, false)
        }
        return count
    }

    mutating func skip(to position: StreamPosition) {
        start = position
        chunks = chunks.drop { StreamPosition(inode: $0.file.id, chunk: $0.index) < position }
        unread = unread.drop { StreamPosition($0.file.id, offset: $0.range.lowerBound) < position }
    }

    mutating func next() throws -> StreamRecord? {
        if objects == nil { try begin() }
        let data = ChangedData(reader: reader)
        while ready.isEmpty {
            try progress.check()
            if let next = metadata.first {
                if let record = try next() { return record }
                metadata.removeFirst(1)
            } else if !unread.isEmpty {
                var bytes = 0
                let window = unread.prefix { piece in
                    let fits = bytes < Self.windowSize
                    if !piece.isHole { bytes += piece.range.count }
                    return fits
                }
                ready = try data.records(of: unread.take(window.count))[...]
            } else if !chunks.isEmpty {
                unread = try data.pieces(of: chunks.take(Self.batch))[...]
            } else if case let batch = try nextFiles(), !batch.isEmpty {
                chunks = try data.changedChunks(of: batch)[...]
                skip(to: start)
                progress.add(objects: batch.count)
            } else {
                return nil
            }
        }
        return ready.popFirst()
    }

    private func nextFiles() throws -> [File] {
        var (files, bytes) = ([File](), UInt64(0))
        while files.count < Self.batch, bytes < Self.listedBytes, let file = try nextFile() {
            guard file.id >= start.inode else { continue }
            files.append(file)
            bytes += file.size
        }
        return files
    }

    /// Compares the snapshots, and queues the metadata and the changed files.
    private mutating func begin() throws {
        let (isRepair, files) = (!resent.isEmpty, try reader.inodes(at: resent))
        let difference = try reader.difference(including: files)
        for file in files {
            guard var entry = try difference.entries[file], entry.kind == .file else { continue }
            entry.hasNewContent = true
            try difference.entries.set(file, entry)
        }
        objects = difference.entries.count
        var header = StreamHeader(
            identity: isRepair ? MirrorRepair.interimIdentity(for: snapshot) : snapshot.identity,
            base: base?.identity ?? 0, name: isRepair ? MirrorRepair.interimName : snapshot.name,
            root: difference.root, start: start)
        header.origin = VolumeSnapshot.Origin(
            withKind ? snapshot.kind : .manual, time: snapshot.taken)
        ready = [.header(header)]
        if let base { metadata.append(try locations(of: difference, in: base.id)) }
        let inodes = difference.entries.reader { row -> StreamRecord? in
            guard var image = row.value.new else { return nil }
            image.extended = image.extended.map { $0.forCopy(of: image.attributes) }
            image.attributes.volume = .none
            image.attributes.flags.formIntersection(.settable)
            return .inode(image, hasNewContent: row.value.hasNewContent)
        }
        metadata += [inodes, difference.names.reader { StreamRecord.name($0) }]
        progress.begin("sending")
        nextFile = difference.entries.reader { row -> File? in
            let entry = row.value
            guard let new = entry.new?.attributes, new.kind == .file, new.size > 0,
                entry.old == nil || entry.hasNewContent
            else { return nil }
            return File(id: row.id, size: new.size, oldSize: isRepair ? nil : entry.old?.size)
        }
    }

    /// A reader of the names of the old objects, by depth and then by inode number.
    private func locations(of difference: TreeDifference, in base: BarrierNumber) throws
        -> () throws -> StreamRecord?
    {
        let olds = SpillTable<Bool>(service.spill)
        try difference.entries.scan { if $0.value.old != nil { try olds.set($0.id, true) } }
        let ancestry = try reader.ancestry(of: olds, in: base, known: difference.places(of: \.old))
        let (places, all) = (ancestry.places, SpillList<AtDepth<InodeValue<NamePlace>>>(olds.space))
        try places.scan { try all.append(AtDepth(ancestry.depth(of: $0.value), $0)) }
        return try all.sorted { $0.depth < $1.depth }.reader {
            StreamRecord.location($0.value.id, $0.value.value)
        }
    }
}

extension ArraySlice {
    /// Removes and returns at most `count` elements from the front.
    fileprivate mutating func take(_ count: Int) -> [Element] {
        defer { self = dropFirst(count) }
        return Array(prefix(count))
    }
}
