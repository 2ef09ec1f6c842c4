// A set of the blocks of one chunk.

package struct BlockSet: Hashable, Coded {
    /// Ends with the last word that is not zero.
    private var words: [UInt64] = []

    package init() {}

    package init(_ blocks: some Sequence<Int>) { for block in blocks { insert(UInt16(block)) } }

    package static let all = BlockSet(0..<Limits.blocksPerChunk)

    package func contains(_ block: UInt16) -> Bool {
        Int(block) / 64 < words.count && words[Int(block) / 64] >> UInt64(block % 64) & 1 != 0
    }

    package mutating func insert(_ block: UInt16) {
        while words.count <= Int(block) / 64 { words.append(0) }
        words[Int(block) / 64] |= 1 << UInt64(block % 64)
    }

    /// In ascending order.
    package var blocks: [Int] { (0..<words.count * 64).filter { contains(UInt16($0)) } }

    package func encode(into writer: inout ByteWriter) { writer.put(words) }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        words = try reader.get(atMost: Limits.blocksPerChunk / 64)
    }
}
