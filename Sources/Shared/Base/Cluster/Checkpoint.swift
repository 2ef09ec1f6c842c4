// The hashes that identify the masters' log entries and checkpoints, and the block list of a
// checkpoint (M15, M16).

/// The first 128 bits of a SHA-256.
package struct ShortHash: Hashable, Coded, CustomStringConvertible {
    package let high: UInt64
    package let low: UInt64
    /// The hash of an empty log.
    package static let none = ShortHash(high: 0, low: 0)

    package init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }
    package init(of bytes: [UInt8]) {
        var reader = ByteReader(Digest(sha256: bytes).bytes)
        guard let hash = try? ShortHash(from: &reader) else { preconditionFailure("digest") }
        self = hash
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(high)
        writer.write(low)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        high = try reader.read()
        low = try reader.read()
    }
    /// 32 hexadecimal digits.
    package var description: String { CellID(high: high, low: low).description }
}

/// Identifies a checkpoint. Checkpoints with equal marks have equal bytes.
package struct CheckpointMark: Hashable, Listed {
    /// The last slot that the checkpoint includes.
    package var slot: Slot
    /// The hash of the checkpoint's plan.
    package var root: ShortHash

    package init(slot: Slot, root: ShortHash) {
        self.slot = slot
        self.root = root
    }
    package static let fields = Fields(Self.init, Field(\.slot), Field(\.root))
}

/// The list of a checkpoint's blocks. Its hash is the `root` of the checkpoint's mark.
package struct CheckpointPlan: Hashable, Sendable {
    package struct Block: Hashable, Sendable {
        package var length: UInt32
        package var hash: ShortHash
        package init(length: UInt32, hash: ShortHash) {
            self.length = length
            self.hash = hash
        }
        package init(_ bytes: [UInt8]) {
            self.init(length: UInt32(bytes.count), hash: ShortHash(of: bytes))
        }
    }
    package var slot: Slot
    /// The hash of the log up to the slot.
    package var entry: ShortHash
    /// The writer's summary of the state, of at most `headBound` bytes.
    package var head: [UInt8]
    package var blocks: [Block]

    /// A plan of this many blocks fits in one block itself. A larger one needs
    /// `Rule.largeCheckpoints`.
    package static let smallBound = 50_000
    /// The blocks of the largest plan, which describes 4 TiB, and an upper bound for its size.
    package static let blockBound = 1 << 22
    package static let byteBound = blockBound * 20 + 2 * headBound
    private static let version: UInt16 = 2
    private static let headBound = 8 << 10

    package init(slot: Slot, entry: ShortHash, head: [UInt8] = [], blocks: [Block] = []) {
        self.slot = slot
        self.entry = entry
        self.head = head
        self.blocks = blocks
    }
    package var bytes: [UInt8] {
        var writer = ByteWriter(capacity: 32 + blocks.count * 20)
        writer.write(Self.version)
        writer.write(slot)
        entry.encode(into: &writer)
        writer.writeBytes(head)
        writer.writeList(blocks) {
            $0.write($1.length)
            $1.hash.encode(into: &$0)
        }
        return writer.bytes
    }
    package var mark: CheckpointMark { CheckpointMark(slot: slot, root: ShortHash(of: bytes)) }

    /// Decodes a plan. Trailing bytes are an error.
    package init(decoding bytes: ArraySlice<UInt8>) throws(DecodeError) {
        var reader = ByteReader(bytes)
        let version = try reader.read(UInt16.self)
        guard version == Self.version else { throw .version("checkpoint", found: UInt64(version)) }
        slot = try reader.read()
        entry = try ShortHash(from: &reader)
        head = Array(try reader.readBytes(bound: Self.headBound))
        blocks = try reader.readList(bound: Self.blockBound) { (reader) throws(DecodeError) in
            Block(length: try reader.read(), hash: try ShortHash(from: &reader))
        }
        guard blocks.allSatisfy({ (1...UInt32(Limits.checkpointBlock)).contains($0.length) }) else {
            throw .invalid(field: "length of a block", value: slot.rawValue)
        }
        try reader.finish()
    }
}
