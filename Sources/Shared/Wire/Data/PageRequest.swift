// A read of some pages of one block, for random direct I/O.
//
// Invariant: a narrowed extent keeps the page checksums that its writer computed, so the reader
// still verifies each byte from end to end.

package import Base

/// Answered by a `ReadReply`. Its `blocks` is 0 if it has only the requested pages, and 1 if it has
/// the whole block.
package struct PageRequest: Message {
    package static let kind = FrameKind.pageRequest
    /// The read of the one block.
    package var read: ReadRequest
    /// The 4 KiB pages of that block; at least one.
    package var pages: Range<Int>

    package init(read: ReadRequest, pages: Range<Int>) {
        self.read = read
        self.pages = pages
    }
    package func encode(into writer: inout ByteWriter) {
        read.encode(into: &writer)
        writer.write(UInt8(pages.lowerBound))
        writer.write(UInt8(pages.count))
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        read = try ReadRequest(from: &reader, payload: &payload)
        let first = Int(try reader.read(UInt8.self))
        pages = first..<first + Int(try reader.read(UInt8.self))
        guard read.count == 1 else {
            throw .invalid(field: "block count", value: UInt64(read.count))
        }
        guard !pages.isEmpty, pages.upperBound <= Limits.block / Limits.page else {
            throw .invalid(field: "page count", value: UInt64(pages.count))
        }
    }

    /// The parts of a block's pieces that lie in `pages`, in the same order. Returns nil if one of
    /// them is compressed, and so cannot be divided.
    package static func narrow(_ pieces: [Piece], to pages: Range<Int>) -> [Piece]? {
        let wanted = pages.lowerBound * Limits.page..<pages.upperBound * Limits.page
        var narrowed: [Piece] = []
        for piece in pieces {
            var extent = piece.extent
            let start = Int(extent.start)
            let visible = (start..<start + Int(piece.visible)).clamped(to: wanted)
            if visible.isEmpty { continue }
            guard extent.codec == .raw else { return nil }
            // A page's checksum also covers bytes that a truncation has hidden.
            let kept = (start..<start + Int(extent.length)).clamped(to: wanted)
            let bytes = extent.payload.dropFirst(kept.lowerBound - start).prefix(kept.count)
            extent.narrow(to: bytes, at: kept.lowerBound)
            narrowed.append(Piece(extent: extent, visible: UInt32(visible.count)))
        }
        return narrowed
    }
}
