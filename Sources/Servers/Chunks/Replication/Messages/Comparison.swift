// The messages with which a primary compares the replicas of its set (C18).

package import Base

/// A request for the content of some blocks of a chunk, as of one record.
package struct CompareRequest: Hashable, Sendable {
    /// The most blocks in one request.
    package static let blocks = 16
    package var chunk: ChunkID
    package var first: UInt16
    /// 1 to `blocks`.
    package var count: UInt8
    /// The comparison includes exactly the records up to this one.
    package var number: RecordNumber

    package init(chunk: ChunkID, first: UInt16, count: UInt8, number: RecordNumber) {
        self.chunk = chunk
        self.first = first
        self.count = count
        self.number = number
    }
    package var range: Range<Int> { Int(first)..<Int(first) + Int(count) }

    func encode(into writer: inout ByteWriter) { writer.put(chunk, first, count, number) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        chunk = try reader.readChunk()
        first = try reader.read()
        count = try reader.read()
        number = try reader.read()
        guard (1...Self.blocks).contains(Int(count)), range.upperBound <= Limits.blocksPerChunk
        else { throw .invalid(field: "compared blocks", value: UInt64(count)) }
    }
}

/// A summary of one block on one replica.
package struct BlockDigest: Hashable, Listed {
    /// CRC32C of the 64 KiB of content; zeros where nothing was written.
    package var content: Checksum
    /// The newest record that contributes to the block.
    package var newest: RecordNumber

    package init(content: Checksum, newest: RecordNumber) {
        self.content = content
        self.newest = newest
    }
    package static let fields = Fields(
        { Self(content: Checksum(value: $0), newest: $1) }, Field(\.content.value), Field(\.newest))
}

/// The answer to a `CompareRequest`.
package struct CompareAnswer: Hashable, Sendable {
    package var request: CompareRequest
    /// The length of the whole chunk on the replica, in blocks.
    package var blocks: UInt16
    /// One digest for each requested block; nil if the block is damaged or changed during the read.
    /// The list is empty if the replica is past the requested record.
    package var digests: [BlockDigest?]

    package init(request: CompareRequest, blocks: UInt16, digests: [BlockDigest?]) {
        self.request = request
        self.blocks = blocks
        self.digests = digests
    }
    func encode(into writer: inout ByteWriter) {
        request.encode(into: &writer)
        writer.put(blocks, digests)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        request = try CompareRequest(from: &reader)
        blocks = try reader.read()
        digests = try reader.get(atMost: CompareRequest.blocks)
        guard digests.isEmpty || digests.count == Int(request.count) else {
            throw .invalid(field: "digests", value: UInt64(digests.count))
        }
    }
}
