// The manifest of a stripe, which every shard stores in its last block (FORMATS.md).
//
// The *stream* of a shard is the concatenation of the payloads of its blocks. Parity covers the
// streams of the data shards, each padded with zeros to the longest.

package import Base

/// Verified blocks of a stripe, by position and row.
package typealias ShardBlocks = [[Int: Extent]]

package struct StripeManifest: Hashable, Sendable {
    /// A stored block.
    struct Entry: Hashable, Sendable {
        let start: UInt32
        let length: UInt32
        let codec: Codec
        let size: UInt32
        let checksum: Checksum
    }
    package static let block = UInt16(Limits.blocksPerChunk - 1)
    private static let magic: UInt32 = 0x5254_534D
    private static let version: UInt8 = 1

    package let layer: ChunkID
    let id: StripeID
    let code: ErasureCode
    let rows: Int
    /// By position and row. Nil is a hole, and rows may be omitted at the end.
    private(set) var entries: [[Entry?]]
    /// For each position, the offset in its stream at which each row begins, and the stream's end.
    private var offsets: [[Int]]

    init(of layer: ChunkID, _ stripe: Stripe) {
        (self.layer, id, code, rows) = (layer, stripe.id, stripe.code, stripe.rows)
        entries = Array(repeating: [], count: code.width)
        offsets = Array(repeating: [0], count: code.width)
    }

    /// Adds the next row of a shard.
    mutating func append(_ entry: Entry?, to position: Int) {
        offsets[position].append(offset(of: rows, in: position) + Int(entry?.size ?? 0))
        entries[position].append(entry)
    }

    func entry(_ row: Int, in position: Int) -> Entry? {
        row < entries[position].count ? entries[position][row] : nil
    }

    func offset(of row: Int, in position: Int) -> Int {
        offsets[position][min(row, entries[position].count)]
    }

    /// The range of a shard's stream that some of its rows occupy.
    package func bytes(of rows: Range<Int>, in position: Int) -> Range<Int> {
        offset(of: rows.lowerBound, in: position)..<offset(of: rows.upperBound, in: position)
    }

    /// The rows whose payloads overlap a range of the stream.
    package func rows(covering bytes: Range<Int>, in position: Int) -> [Int] {
        let starts = offsets[position]
        let first = starts.sortedIndex(notBelow: { $0 <= bytes.lowerBound }) - 1
        return (first..<entries[position].count).prefix { starts[$0] < bytes.upperBound }
            .filter { !bytes.isEmpty && starts[$0 + 1] > starts[$0] }
    }

    /// A range of a shard's stream, padded with zeros. `blocks` has the rows that cover it. A range
    /// within one block is not copied.
    func stream(_ range: Range<Int>, of position: Int, _ blocks: ShardBlocks) -> ArraySlice<UInt8> {
        var bytes: [UInt8] = []
        for row in rows(covering: range, in: position) {
            guard let block = blocks[position][row] else { preconditionFailure("an unread row") }
            let skipped = max(0, range.lowerBound - offset(of: row, in: position))
            let part = block.payload.dropFirst(skipped).prefix(range.count - bytes.count)
            if part.count == range.count { return part }
            bytes.reserveCapacity(range.count)
            bytes += part
        }
        bytes += [UInt8](repeating: 0, count: range.count - bytes.count)
        return bytes[...]
    }

    /// The rows of a shard that have a block.
    package func storedRows(in position: Int) -> [Int] {
        entries[position].indices.filter { entries[position][$0] != nil }
    }

    /// The layer's block map: the stored size of each block, and 0 for a hole (E5).
    package var blockMap: [UInt32] {
        (0..<Limits.blocksPerChunk).map { block in
            guard block / rows < code.data else { return 0 }
            return entry(block % rows, in: block / rows).map { max($0.size, 1) } ?? 0
        }
    }

    /// The blocks of the layer that are given up, or that neither their own shard nor k others can
    /// supply. `isReadable` takes a position and a row.
    package func lostBlocks(isReadable: (Int, Int) -> Bool) -> [Int] {
        func isLost(_ row: Int, in own: Int) -> Bool {
            if entry(row, in: own)?.codec == .lost { return true }
            guard !isReadable(own, row) else { return false }
            let range = bytes(of: row..<row + 1, in: own)
            let sources = entries.indices.count { other in
                rows(covering: range, in: other).allSatisfy { isReadable(other, $0) }
            }
            return sources < code.data
        }
        return (0..<code.data).flatMap { position in
            storedRows(in: position).filter { isLost($0, in: position) }.map {
                position * rows + $0
            }
        }
    }

    /// Whether a shard lacks a row on which the other shards' rows depend.
    package func dependsOnAny(_ rows: [Int], in position: Int) -> Bool {
        rows.contains { entry($0, in: position).map { $0.codec != .lost } ?? false }
    }

    // MARK: The stored form

    package func extent(for position: Int, in shard: ChunkID) -> Extent {
        var writer = ByteWriter()
        writer.put(Self.magic, Self.version, layer, id, code, UInt8(position), UInt16(rows))
        for position in entries.indices {
            for row in 0..<rows {
                guard let entry = entry(row, in: position) else {
                    writer.write(0 as UInt8)
                    continue
                }
                writer.write(entry.codec.rawValue + 1)
                writer.write(UInt16(entry.start))
                writer.write(UInt16(entry.length - 1))
                writer.write(entry.size)
                writer.write(entry.checksum.value)
            }
        }
        return BlockCodec.encode(raw: writer.bytes[...], as: Self.block, of: shard)
    }

    /// Returns nil unless the extent is the intact manifest of this shard.
    package init?(_ extent: Extent, of layer: ChunkID, _ stripe: Stripe, position: Int) {
        guard extent.block == Self.block, extent.start == 0,
            let bytes = try? BlockCodec.decode(extent)
        else { return nil }
        self.init(bytes, of: layer, stripe, position: position)
    }

    package init?(_ bytes: [UInt8], of layer: ChunkID, _ stripe: Stripe, position: Int) {
        self.init(of: layer, stripe)
        var head = ByteWriter()
        head.put(Self.magic, Self.version, layer, id, code, UInt8(position), UInt16(rows))
        guard bytes.starts(with: head.bytes) else { return nil }
        var reader = ByteReader(bytes[head.count...])
        do throws(DecodeError) {
            for position in 0..<code.width {
                for _ in 0..<rows { append(try Self.readEntry(&reader), to: position) }
            }
            try reader.finish()
        } catch {
            return nil
        }
    }

    private static func readEntry(_ reader: inout ByteReader) throws(DecodeError) -> Entry? {
        let kind = try reader.read(UInt8.self)
        guard kind > 0 else { return nil }
        let (start, last) = try (reader.read(UInt16.self), reader.read(UInt16.self))
        let (size, checksum) = try (reader.read(UInt32.self), reader.read(UInt32.self))
        guard let codec = Codec(rawValue: kind - 1), Int(start) + Int(last) < Limits.block,
            size <= Limits.block, (size == 0) == (codec == .lost)
        else { throw .invalid(field: "block of a manifest", value: UInt64(kind)) }
        return Entry(
            start: UInt32(start), length: UInt32(last) + 1, codec: codec, size: size,
            checksum: Checksum(value: checksum))
    }
}

extension StripeManifest.Entry {
    init(_ extent: Extent) {
        self.init(
            start: extent.start, length: extent.length, codec: extent.codec,
            size: UInt32(extent.payload.count), checksum: extent.stored)
    }

    /// Whether the bytes are this block's payload (E6).
    func matches(_ payload: ArraySlice<UInt8>) -> Bool {
        payload.count == size && Checksum(of: payload) == checksum
    }
}
