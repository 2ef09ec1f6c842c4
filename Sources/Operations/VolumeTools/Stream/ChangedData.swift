// Finds and reads the file data that a stream must contain (V13).
//
// A block is sent if another layer supplies it than in the base, or if another part of it is
// visible. Layers are immutable, so all other blocks are equal without being read.

import Base
import Client
import ClientData
import ClientSessions
import Wire

struct ChangedData: Sendable {
    struct File: Sendable {
        var id: InodeID
        var size: UInt64
        /// Nil for a new file.
        var oldSize: UInt64?
    }
    typealias Chunk = (file: File, index: UInt32)
    /// A range within one chunk.
    struct Piece: Sendable {
        var file: File
        var range: Range<UInt64>
        var isHole = false
    }
    /// The largest single read. A new file of this size is read without a look at its layers.
    private static let pieceSize: UInt64 = 4 << 20
    private static let threads = 32

    let reader: DifferenceReader
    private var fileSystem: FileSystem { reader.service.fileSystem }

    /// Any change of a file with one block changes that block.
    private func isReadWhole(_ file: File) -> Bool {
        file.size <= (file.oldSize == nil ? Self.pieceSize : UInt64(Limits.block))
    }

    func changedChunks(of files: [File]) throws -> [Chunk] {
        let others = files.filter { !isReadWhole($0) }
        var found = try reader.changedChunks(of: others.map { ($0.id, $0.oldSize == nil) })[...]
        return files.flatMap { file -> [Chunk] in
            let indexes = isReadWhole(file) ? [0] : found.removeFirst()
            return indexes.filter { UInt64($0) * UInt64(Limits.chunk) < file.size }.map {
                (file, $0)
            }
        }
    }

    /// For each block of a chunk, its layer and the number of its bytes that are visible.
    private func sources(of id: InodeID, _ index: UInt32, size: UInt64, in snapshot: BarrierNumber?)
        throws -> [(chunk: ChunkID, bytes: Int)?]
    {
        let start = UInt64(index) * UInt64(Limits.chunk)
        guard let snapshot, start < size else {
            return Array(repeating: nil, count: Limits.blocksPerChunk)
        }
        let layers = try fileSystem.blockSources(of: id.inSnapshot(snapshot), index: index)
        return layers.enumerated().map { block, layer in
            let room = Int(size - start) - block * Limits.block
            guard let layer, room > 0 else { return nil }
            return (layer.chunk, min(room, layer.visibleBytes(of: block)))
        }
    }

    /// The ranges of the chunks that differ from the base.
    func pieces(of chunks: [Chunk]) throws -> [Piece] {
        let others = chunks.filter { !isReadWhole($0.file) }
        var found = try concurrently(others, threads: Self.threads) {
            try pieces(of: $0.file, $0.index)
        }[...]
        return chunks.flatMap { file, _ -> [Piece] in
            isReadWhole(file) ? [Piece(file: file, range: 0..<file.size)] : found.removeFirst()
        }
    }

    private func pieces(of file: File, _ index: UInt32) throws -> [Piece] {
        var olds: [(chunk: ChunkID, bytes: Int)?]?
        do {
            olds = try sources(of: file.id, index, size: file.oldSize ?? 0, in: reader.pair.old)
        } catch FileError.io {
            // The base has lost this chunk (C29), so every block counts as changed.
        }
        let news = try sources(of: file.id, index, size: file.size, in: reader.pair.new)
        var pieces: [Piece] = []
        for (block, new) in news.enumerated() {
            let old = olds?[block]
            let start = UInt64(index) * UInt64(Limits.chunk) + UInt64(block * Limits.block)
            guard start < file.size,
                olds == nil || old?.chunk != new?.chunk || old?.bytes != new?.bytes
            else {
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

    /// Reads the pieces. The small ones of a batch share their round trips.
    func records(of pieces: [Piece]) throws -> [StreamRecord] {
        let batches = pieces.batches(for: Self.threads, count: 64, limit: 1 << 20) {
            $0.isHole ? 0 : $0.range.count
        }
        return try concurrently(batches, threads: Self.threads) { batch -> [StreamRecord] in
            let inodes = batch.filter { !$0.isHole }.map { $0.file.id.inSnapshot(reader.pair.new) }
            return try fileSystem.withFiles(inodes) { opened in
                fileSystem.prefetchTogether(opened)
                var files = opened[...]
                return try batch.flatMap { piece -> [StreamRecord] in
                    let (id, range) = (piece.file.id, piece.range)
                    guard !piece.isHole else {
                        return [.hole(id, offset: range.lowerBound, length: UInt32(range.count))]
                    }
                    return records(of: piece, try fileSystem.read(range, of: files.removeFirst()))
                }
            }
        }.flatMap { $0 }
    }

    /// Blocks of zeros become holes. Beyond the end of the base's file, holes need no record.
    private func records(of piece: Piece, _ bytes: [UInt8]) -> [StreamRecord] {
        let (id, start) = (piece.file.id, piece.range.lowerBound)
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
}

extension FileSystem {
    /// Runs `body` while the files are open.
    func withFiles<Value>(
        _ inodes: [InodeID], forWriting: Bool = false, _ body: ([OpenFile]) throws -> Value
    ) throws -> Value {
        let opened = openTogether(inodes, forWriting: forWriting)
        defer { for case .success(let file) in opened { release(file) } }
        return try body(opened.map { try $0.get() })
    }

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
