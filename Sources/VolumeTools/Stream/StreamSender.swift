// Writes a snapshot as a stream, whole or as its difference from a base (V13).
//
// A block is sent if another layer supplies it than in the base, or if another part of it is
// visible. Layers are immutable, so all other blocks are equal without being read.

package import Base
import Client
package import MartletKit
package import Wire

package struct StreamSender: RecordSource, Sendable {
    package typealias Output = ([UInt8]) throws(MartletError) -> Void

    private struct File: Sendable {
        var id: InodeID
        var size: UInt64
        /// Nil for a new file.
        var oldSize: UInt64?
    }
    /// A range within one chunk.
    private struct Piece: Sendable {
        var file: File
        var range: Range<UInt64>
        var isHole = false
    }
    /// The largest single read. A new file of this size is read without a look at its layers.
    private static let pieceSize: UInt64 = 4 << 20
    /// The data that is read in parallel and held in memory.
    private static let windowSize = 32 << 20
    private static let batch = 256

    private let service: VolumeService
    private let volume: VolumeStatus
    private let snapshot: VolumeSnapshot
    private let base: VolumeSnapshot?
    private let reader: DifferenceReader
    private let withTimes: Bool
    private var progress: ToolProgress { reader.progress }
    /// The number of objects in the stream; nil before the first record.
    private var objects: Int?
    private var start = StreamPosition.start
    /// The work that is left. Each of these queues is filled from the previous one.
    private var files: ArraySlice<File> = []
    private var chunks: ArraySlice<(file: File, index: UInt32)> = []
    private var unread: ArraySlice<Piece> = []
    private var ready: ArraySlice<StreamRecord> = []

    package init(
        _ snapshot: VolumeSnapshot, from base: VolumeSnapshot?, of volume: VolumeStatus,
        withTimes: Bool = false, _ service: VolumeService, _ progress: ToolProgress
    ) {
        self.withTimes = withTimes
        (self.snapshot, self.base, self.volume, self.service) = (snapshot, base, volume, service)
        reader = DifferenceReader(
            fileSystem: service.fileSystem, root: volume.volume.root,
            pair: SnapshotPair(old: base?.id, new: snapshot.id), progress: progress)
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
            var (encoder, source) = (StreamEncoder(withTimes: withTimes), self)
            source.skip(to: start)
            while let record = try source.next() {
                encoder.append(record)
                if case .data(_, _, let data) = record { progress.add(bytes: data.count) }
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
        files = files.drop { $0.id < position.inode }
        chunks = chunks.drop { StreamPosition(inode: $0.file.id, chunk: $0.index) < position }
        unread = unread.drop { StreamPosition($0.file.id, offset: $0.range.lowerBound) < position }
    }

    mutating func next() throws -> StreamRecord? {
        if objects == nil { try begin() }
        while ready.isEmpty {
            try progress.check()
            if !unread.isEmpty {
                var bytes = 0
                let window = unread.prefix { piece in
                    let fits = bytes < Self.windowSize
                    if !piece.isHole { bytes += piece.range.count }
                    return fits
                }
                let batch = unread.take(window.count)
                ready = ArraySlice(
                    try concurrently(batch) { [self] in try records(of: $0) }.joined())
            } else if !chunks.isEmpty {
                let batch = chunks.take(Self.batch)
                let found = try concurrently(batch) { [self] in try pieces(of: $0.file, $0.index) }
                unread = ArraySlice(found.joined())
            } else if !files.isEmpty {
                let batch = files.take(Self.batch)
                let found = try concurrently(batch) { [self] file in
                    try changedChunks(of: file).map { (file: file, index: $0) }
                }
                chunks = ArraySlice(found.joined())
                skip(to: start)
                progress.add(objects: batch.count)
            } else {
                return nil
            }
        }
        return ready.popFirst()
    }

    /// Compares the snapshots, and queues the metadata and the changed files.
    private mutating func begin() throws {
        let difference = try reader.difference()
        objects = difference.entries.count
        var header = StreamHeader(
            identity: snapshot.identity, base: base?.identity ?? 0, name: snapshot.name,
            root: difference.root, start: start)
        if withTimes { header.origin = VolumeSnapshot.Origin(snapshot.kind, time: snapshot.taken) }
        ready = [.header(header)]
        if let base {
            let places = try reader.places(
                of: difference.entries.filter { $0.value.old != nil }.keys, in: base.id,
                known: difference.names.places(of: \.old))
            let ordered = places.map { (depth: places.way(to: $1).count, id: $0, place: $1) }
                .sorted { ($0.depth, $0.id) < ($1.depth, $1.id) }
            for item in ordered { ready.append(.location(item.id, item.place)) }
        }
        for id in difference.entries.keys.sorted() {
            guard let entry = difference.entries[id], var image = entry.new else { continue }
            image.attributes.volume = .none
            image.attributes.flags.formIntersection(.settable)
            ready.append(.inode(image, hasNewContent: entry.hasNewContent))
        }
        ready += difference.names.map { .name($0) }
        progress.begin("sending")
        let changed = difference.entries.compactMap { id, entry -> File? in
            guard let new = entry.new?.attributes, new.kind == .file, new.size > 0,
                entry.old == nil || entry.hasNewContent, id >= start.inode
            else { return nil }
            return File(id: id, size: new.size, oldSize: entry.old?.size)
        }.sorted { $0.id < $1.id }
        files = changed[...]
    }

    private func isReadWhole(_ file: File) -> Bool {
        file.oldSize == nil && file.size <= Self.pieceSize
    }

    private func changedChunks(of file: File) throws -> [UInt32] {
        if isReadWhole(file) { return [0] }
        return try reader.changedChunks(file.id, isNew: file.oldSize == nil)
            .filter { UInt64($0) * UInt64(Limits.chunk) < file.size }
    }

    /// For each block of a chunk, its layer and the number of its bytes that are visible.
    private func sources(of id: InodeID, _ index: UInt32, size: UInt64, in snapshot: BarrierNumber?)
        throws -> [(chunk: ChunkID, bytes: Int)?]
    {
        let start = UInt64(index) * UInt64(Limits.chunk)
        guard let snapshot, start < size else {
            return Array(repeating: nil, count: Limits.blocksPerChunk)
        }
        let layers = try service.fileSystem.blockSources(of: id.inSnapshot(snapshot), index: index)
        return layers.enumerated().map { block, layer in
            let room = Int(size - start) - block * Limits.block
            guard let layer, room > 0 else { return nil }
            return (layer.chunk, min(room, layer.visibleBytes(of: block)))
        }
    }

    /// The ranges of a chunk that differ from the base.
    private func pieces(of file: File, _ index: UInt32) throws -> [Piece] {
        if isReadWhole(file) { return [Piece(file: file, range: 0..<file.size)] }
        let olds = try sources(of: file.id, index, size: file.oldSize ?? 0, in: base?.id)
        let news = try sources(of: file.id, index, size: file.size, in: snapshot.id)
        var pieces: [Piece] = []
        for (block, (old, new)) in zip(olds, news).enumerated() {
            let start = UInt64(index) * UInt64(Limits.chunk) + UInt64(block * Limits.block)
            guard start < file.size, old?.chunk != new?.chunk || old?.bytes != new?.bytes else {
                continue
            }
            let end = min(file.size, start + UInt64(Limits.block))
            if let last = pieces.last, last.range.upperBound == start, last.isHole == (new == nil),
                last.isHole || last.range.count < Self.pieceSize
            {
                pieces[pieces.count - 1].range = last.range.lowerBound..<end
            } else {
                pieces.append(Piece(file: file, range: start..<end, isHole: new == nil))
            }
        }
        return pieces
    }

    /// Blocks of zeros become holes. Beyond the end of the base's file, holes need no record.
    private func records(of piece: Piece) throws -> [StreamRecord] {
        let (id, start) = (piece.file.id, piece.range.lowerBound)
        if piece.isHole { return [.hole(id, offset: start, length: UInt32(piece.range.count))] }
        let bytes = try read(piece)
        var runs: [(range: Range<Int>, isZero: Bool)] = []
        for first in stride(from: 0, to: bytes.count, by: Limits.block) {
            let end = min(bytes.count, first + Limits.block)
            let isZero = bytes[first..<end].allSatisfy { $0 == 0 }
            if let last = runs.last, last.isZero == isZero,
                last.range.count < StreamFormat.largestData
            {
                runs[runs.count - 1].range = last.range.lowerBound..<end
            } else {
                runs.append((first..<end, isZero))
            }
        }
        return runs.compactMap { range, isZero in
            let offset = start + UInt64(range.lowerBound)
            guard isZero else { return .data(id, offset: offset, Array(bytes[range])) }
            return offset < piece.file.oldSize ?? 0
                ? .hole(id, offset: offset, length: UInt32(range.count)) : nil
        }
    }

    private func read(_ piece: Piece) throws -> [UInt8] {
        let fileSystem = service.fileSystem
        let (file, _) = try fileSystem.open(
            piece.file.id.inSnapshot(snapshot.id), options: OpenOptions(read: true))
        defer { fileSystem.release(file) }
        return try fileSystem.read(piece.range, of: file)
    }
}

extension ArraySlice {
    /// Removes and returns at most `count` elements from the front.
    fileprivate mutating func take(_ count: Int) -> [Element] {
        defer { self = dropFirst(count) }
        return Array(prefix(count))
    }
}

extension FileSystem {
    /// Reads a range within a file from the chunk servers.
    func read(_ range: Range<UInt64>, of file: OpenFile) throws -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: range.count)
        try bytes.withUnsafeMutableBytes { buffer in
            var done = 0
            while done < buffer.count {
                let rest = buffer[done...].prefix(StreamFormat.largestData)
                let count = try read(
                    file, at: range.lowerBound + UInt64(done),
                    into: UnsafeMutableRawBufferPointer(rebasing: rest), isDirect: true)
                guard count > 0 else { throw FileError.io }
                done += count
            }
        }
        return bytes
    }
}
