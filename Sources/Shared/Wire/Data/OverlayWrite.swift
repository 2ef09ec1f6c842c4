// A partial write to an inherited block, together with its fill (V4).

package import Base

/// Answered by a `WriteReply`. The status `damaged` means that the chunk lacks the block and the
/// primary cannot fill it. Nothing is written then.
package struct OverlayWrite: Message {
    /// The content that the block gets first, unless the chunk has the block.
    package enum Fill: Hashable, Sendable {
        /// The writer expects that the chunk has the block.
        case omitted
        case content(Extent)
        /// A block of a frozen layer on the primary's disk, and the visible length of that layer.
        /// The length must come first. After the request it would share a word with padding, and
        /// the optimizer of Swift 6.3.1 has mixed undefined bits of that padding into it.
        case layer(length: UInt32, ReadRequest)
    }

    package static let kind = FrameKind.overlayWrite
    /// Extents of one block.
    package var write: WriteRequest
    package var fill: Fill

    package init(_ write: WriteRequest, fill: Fill) { (self.write, self.fill) = (write, fill) }

    package var payloads: [ArraySlice<UInt8>] {
        guard case .content(let extent) = fill else { return write.payloads }
        return write.payloads + [extent.payload]
    }
    package func encode(into writer: inout ByteWriter) {
        write.encode(into: &writer)
        switch fill {
        case .omitted: writer.write(0 as UInt8)
        case .content(let extent):
            writer.write(1 as UInt8)
            extent.encodeHeader(into: &writer)
        case .layer(let length, let read):
            writer.write(2 as UInt8)
            read.encode(into: &writer)
            writer.write(length)
        }
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        write = try WriteRequest(from: &reader, payload: &payload)
        switch try reader.read(UInt8.self) {
        case 0: fill = .omitted
        case 1: fill = .content(try Extent(from: &reader, payload: &payload))
        case 2:
            let read = try ReadRequest(from: &reader, payload: &payload)
            fill = .layer(length: try reader.read(UInt32.self), read)
        case let tag: throw .invalid(field: "fill", value: UInt64(tag))
        }
    }
}
