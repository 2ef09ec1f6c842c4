// Erasure codes, and the place of a coded layer (FORMATS.md, decision 0070).
//
// A *stripe* stores one frozen layer as data shards and parity shards. Each shard is a chunk in a
// *column*, which is a replica set with one member. A *group* lists the columns of its stripes.

/// A Reed-Solomon code. Any `data` shards of a stripe determine all others.
package struct ErasureCode: Hashable, Comparable, Coded, LosslessStringConvertible {
    package static let dataShards = 2...12
    package static let parityShards = 1...4
    package static let all: [ErasureCode] = dataShards.flatMap { data in
        parityShards.compactMap { ErasureCode(data: data, parity: $0) }
    }

    /// The number of data shards in the upper half, and of parity shards in the lower half.
    package let rawValue: UInt8

    package init?(data: Int, parity: Int) {
        guard Self.dataShards.contains(data), Self.parityShards.contains(parity) else { return nil }
        rawValue = UInt8(data << 4 | parity)
    }
    /// Reads a text such as `4+2`.
    package init?(_ text: String) {
        let parts = text.split(separator: "+", omittingEmptySubsequences: false)
        guard parts.count == 2, let data = Int(parts[0]), let parity = Int(parts[1]) else {
            return nil
        }
        self.init(data: data, parity: parity)
    }

    package var data: Int { Int(rawValue >> 4) }
    package var parity: Int { Int(rawValue & 15) }
    package var width: Int { data + parity }
    package var description: String { "\(data)+\(parity)" }
    package static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }

    /// The most shards on one host if a stripe is spread evenly. `hosts` has the number of disks of
    /// each host. Returns nil if a host would need more shards than the code can lose (E8).
    package func mostShards(onOneOf hosts: [Int]) -> Int? {
        (1...parity).first { most in hosts.reduce(0) { $0 + min($1, most) } >= width }
    }

    /// The same if no rack gets more shards than the code can lose (E19). `racks` has the number of
    /// each host's rack, or 0 if it is unknown. Returns nil if the racks do not allow that.
    package func mostShards(onOneOf hosts: [Int], inRacks racks: [UInt32]) -> Int? {
        guard racks.contains(where: { $0 != 0 }) else { return nil }
        return (1...parity).first { most in
            var room: [UInt32: Int] = [:]
            for (disks, rack) in zip(hosts, racks) { room[rack, default: 0] += min(disks, most) }
            return room.reduce(0) { $0 + ($1.key == 0 ? $1.value : min($1.value, parity)) } >= width
        }
    }

    package func encode(into writer: inout ByteWriter) { writer.write(rawValue) }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        let byte = try reader.read(UInt8.self)
        guard let code = ErasureCode(data: Int(byte >> 4), parity: Int(byte & 15)) else {
            throw .invalid(field: "erasure code", value: UInt64(byte))
        }
        self = code
    }
}

/// One attempt to encode a layer: the log time of its `beginEncoding` (E9).
package struct StripeID: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    package static let none = StripeID(rawValue: 0)

    /// Each encoding raises the identifier of its layer, so the sum changes with any of the layers.
    package static func sum(_ stripes: some Sequence<StripeID>) -> StripeID {
        StripeID(rawValue: stripes.reduce(0) { $0 &+ $1.rawValue })
    }
}

package struct Stripe: Hashable, Coded {
    package let id: StripeID
    package let code: ErasureCode
    /// The number of blocks in each data shard.
    package let rows: Int
    /// The data shards come first.
    package let columns: [SetID]

    /// `length` is that of the layer, in bytes.
    package init(_ id: StripeID, code: ErasureCode, length: UInt32, columns: [SetID]) {
        let blocks = (Int(length) + Limits.block - 1) / Limits.block
        (self.id, self.code, self.columns) = (id, code, columns)
        rows = max(1, (blocks + code.data - 1) / code.data)
    }

    /// The data shard of a block of the layer, and the block's number in that shard.
    package func place(of block: Int) -> (position: Int, row: Int) { (block / rows, block % rows) }

    /// A shard as an ordinary frozen chunk.
    package func shard(_ position: Int) -> ChunkLayer {
        ChunkLayer(
            chunk: ChunkID(shardOf: id, in: columns[position]), set: columns[position],
            bounds: LayerBounds(truncation: 0, length: UInt32(Limits.chunk), isFrozen: true))
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(id, code, UInt16(rows), columns)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (id, code, rows) = try (reader.get(), reader.get(), Int(reader.read(UInt16.self)))
        columns = try reader.get(atMost: code.width)
        guard columns.count == code.width, (1...Limits.blocksPerChunk / 2).contains(rows) else {
            throw .invalid(field: "stripe", value: id.rawValue)
        }
    }
}

extension ChunkID {
    /// No inode of a cell with volumes has this bit of the slot.
    private static let shardBit: UInt64 = 1 << 39

    /// A shard's identifier contains its column, because a disk's index is keyed by chunk alone.
    package init(shardOf stripe: StripeID, in column: SetID) {
        let (high, low) = column.rawValue.quotientAndRemainder(dividingBy: Self.shardBit)
        self.init(
            inode: InodeID(rawValue: high << 40 | Self.shardBit | low),
            index: UInt32(stripe.rawValue >> 32), version: UInt32(stripe.rawValue & 0xFFFF_FFFF))
    }

    package var isShard: Bool { inode.rawValue & Self.shardBit != 0 }
    /// The stripe of a shard.
    package var stripe: StripeID { StripeID(rawValue: UInt64(index) << 32 | UInt64(version)) }
    /// The key of the archive's pin. All shards of a stripe share one (A4).
    package var pin: ChunkID { isShard ? ChunkID(shardOf: stripe, in: .none) : self }
}
