// A layer worker's claim on the reserve of a full disk (C20).

package import Base

/// Asks a disk to admit the fills of one merge. A later request for the same chunk replaces it.
///
/// The reply is a `WriteReply`. Its status is `done` if the disk has set the space aside, `busy` if
/// earlier merges still occupy it, and `noSpace` if the reserve is too small.
package struct ReserveRequest: Message {
    package static let kind = FrameKind.reserveRequest
    /// The target of the merge.
    package var chunk: ChunkID
    /// The stored bytes of all remaining fills; 0 releases the claim.
    package var bytes: UInt32

    package init(chunk: ChunkID, bytes: UInt32) { (self.chunk, self.bytes) = (chunk, bytes) }

    package func encode(into writer: inout ByteWriter) { writer.put(chunk, bytes) }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        try self.init(chunk: reader.get(), bytes: reader.get())
    }
}
