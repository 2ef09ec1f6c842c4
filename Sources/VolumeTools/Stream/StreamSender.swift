// Writes a snapshot as a stream, whole or as its difference from a base (V13).
//
// A block is sent if another layer supplies it than in the base, or if another part of it is
// visible. Layers are immutable, so all other blocks are equal without being read.

package import Base
import Client
package import MartletKit
package import Wire

package struct StreamSender: Sendable {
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
    private var progress: ToolProgress { reader.progress }

    package init(
        _ snapshot: VolumeSnapshot, from base: VolumeSnapshot?, of volume: VolumeStatus,
        _ service: VolumeService, _ progress: ToolProgress
    ) {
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
            var encoder = StreamEncoder()
            func emit(_ record: StreamRecord) throws {
                encoder.append(record)
                if encoder.count >= StreamFormat.largestData { try output(encoder.take()) }
            }
            let difference = try reader.difference()
            try sendMetadata(difference, start, emit)
            try sendData(difference, start, emit)
            encoder.finish()
            try output(encoder.take())
            return difference.entries.count
        }
        guard let tag, let base else { return count }
        for old in try service.snapshots(of: volume)
        where old.id < min(base.id, snapshot.id) && old.holds.contains(tag) {
            try service.setHold(tag, on: old, false)
        }
        return count
    }

    private func sendMetadata(
        _ difference: TreeDifference, _ start: StreamPosition, _ emit: (StreamRecord) throws -> Void
    ) throws {
        let header = StreamHeader(
            identity: snapshot.identity, base: base?.identity ?? 0, name: snapshot.name,
            root: difference.root, start: start)
        try emit(.header(header))
        if let base {
            let places = try reader.places(
                of: difference.entries.filter { $0.value.old != nil }.keys, in: base.id,
                known: difference.names.places(of: \.old))
            let ordered = places.map { (depth: places.way(to: $1).count, id: $0, place: $1) }
                .sorted { ($0.depth, $0.id) < ($1.depth, $1.id) }
            for item in ordered { try emit(.location(item.id, item.place)) }
        }
        for id in difference.entries.keys.sorted() {
            guard let entry = difference.entries[id], var image = entry.new else { continue }
            image.attributes.volume = .none
            image.attributes.flags.formIntersection(.settable)
            try emit(.inode(image, hasNewContent: entry.hasNewContent))
        }
        for name in difference.names { try emit(.name(name)) }
    }

    private func sendData(
        _ difference: TreeDifference, _ start: StreamPosition, _ emit: (StreamRecord) throws -> Void
    ) throws {
        progress.begin("sending")
        let files = difference.entries.compactMap { id, entry -> File? in
            guard let new = entry.new?.attributes, new.kind == .file, new.size > 0,
                entry.old == nil || entry.hasNewContent, id >= start.inode
            else { return nil }
            return File(id: id, size: new.size, oldSize: entry.old?.size)
        }.sorted { $0.id < $1.id }
        for batch in files.batches(of: Self.batch) {
            let chunks = try concurrently(batch) { file in
                try changedChunks(of: file).map { (file: file, index: $0) }
                    .filter { StreamPosition(inode: file.id, chunk: $0.index) >= start }
            }
            for group in Array(chunks.joined()).batches(of: Self.batch) {
                var rest = try concurrently(group) { try pieces(of: $0.file, $0.index) }
                    .flatMap { $0 }[...]
                while !rest.isEmpty {
                    try progress.check()
                    var bytes = 0
                    let window = rest.prefix { piece in
                        let fits = bytes < Self.windowSize
                        if !piece.isHole { bytes += piece.range.count }
                        return fits
                    }
                    rest = rest.dropFirst(window.count)
                    for record in try concurrently(Array(window), { try records(of: $0) }).joined()
                    {
                        try emit(record)
                        if case .data(_, _, let data) = record { progress.add(bytes: data.count) }
                    }
                }
            }
            progress.add(objects: batch.count)
        }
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
        var bytes = [UInt8](repeating: 0, count: piece.range.count)
        try bytes.withUnsafeMutableBytes { buffer in
            var done = 0
            while done < buffer.count {
                let rest = buffer[done...].prefix(StreamFormat.largestData)
                let count = try fileSystem.read(
                    file, at: piece.range.lowerBound + UInt64(done),
                    into: UnsafeMutableRawBufferPointer(rebasing: rest), isDirect: true)
                guard count > 0 else { throw FileError.io }
                done += count
            }
        }
        return bytes
    }
}
