// A read of some pages of a block, which fetches only those pages and their records' headers.
//
// Invariants:
//  1. A header is verified only after its pages have arrived. Its generation then proves that the
//     segment was not recycled before either of the two disk reads ended (S14).
//  2. A page read never declares damage. After any failure the store reads the whole records, whose
//     payload checksums decide. A writer's wrong page checksum thus cannot condemn every replica.

import Base
import Blocks

struct PageRead: Sendable {
    /// The requested part of one record.
    private struct Excerpt: Sendable {
        let entry: ExtentEntry
        /// Offsets in the block. A page checksum also covers bytes that a truncation has hidden.
        let range: Range<Int>
        var header: ArraySlice<UInt8> = []
        var payload: ArraySlice<UInt8> = []

        /// Offsets in the segment.
        var headerRange: Range<Int> {
            Int(entry.offset)..<Int(entry.offset) + RecordFrame.size + Int(entry.headerLength)
        }
        var payloadRange: Range<Int> {
            let start = headerRange.upperBound + range.lowerBound - Int(entry.start)
            return start..<start + range.count
        }
    }

    /// With more records than this, a read of the whole block needs fewer disk operations.
    private static let maxRecords = 16

    /// In overlay order.
    private var excerpts: [Excerpt] = []

    /// Plans a read from the extents of a block. Returns nil if whole records are needed, because
    /// an extent is lost, or a compressed one is visible in the pages.
    init?(_ pages: Range<Int>, of pile: [ExtentEntry]) {
        guard !pile.contains(where: \.isLost) else { return nil }
        let wanted = pages.lowerBound * Limits.page..<pages.upperBound * Limits.page
        for entry in pile.reversed() where entry.layer.range.overlaps(wanted) {
            let content = Int(entry.start)..<Int(entry.start) + Int(entry.last) + 1
            guard entry.stored == content.count, excerpts.count < Self.maxRecords else {
                return nil
            }
            excerpts.append(Excerpt(entry: entry, range: content.clamped(to: wanted)))
            // This extent hides all older ones.
            if entry.layer.range.clamped(to: wanted) == wanted { break }
        }
        excerpts.reverse()
    }

    /// The disk reads. Pages that lie near their header share a read with it.
    func parts(job: UInt64) -> [ReadScheduler.Part] {
        var parts: [ReadScheduler.Part] = []
        parts.reserveCapacity(2 * excerpts.count)
        for excerpt in excerpts {
            let (header, payload) = (excerpt.headerRange, excerpt.payloadRange)
            var part = ReadScheduler.Part(
                job: job, segment: excerpt.entry.segment, range: header, items: [])
            if payload.lowerBound - header.upperBound > ReadTable.gap {
                parts.append(part)
                part.range = payload
            } else {
                part.range = header.lowerBound..<payload.upperBound
            }
            parts.append(part)
        }
        return parts
    }

    /// Keeps the bytes of a part. `bytes` starts at `offset` of its segment, and may be too short.
    mutating func receive(_ part: ReadScheduler.Part, _ bytes: ArraySlice<UInt8>, from offset: Int)
    {
        for index in excerpts.indices where excerpts[index].entry.segment == part.segment {
            let (header, payload) = (excerpts[index].headerRange, excerpts[index].payloadRange)
            if part.range.contains(header.lowerBound) {
                excerpts[index].header =
                    bytes.dropFirst(header.lowerBound - offset).prefix(header.count)
            }
            if part.range.contains(payload.lowerBound) {
                excerpts[index].payload =
                    bytes.dropFirst(payload.lowerBound - offset).prefix(payload.count)
            }
        }
    }

    /// Verifies all parts once they have arrived. Returns nil if any of them is wrong.
    func pieces(of set: SetID, in log: SegmentLog) -> [Piece]? {
        var pieces: [Piece] = []
        for excerpt in excerpts {
            let entry = excerpt.entry
            guard log.frame(in: excerpt.header, at: entry.place) != nil,
                var extent = Self.extent(in: excerpt.header, entry, set),
                excerpt.payload.count == excerpt.range.count
            else { return nil }
            extent.narrow(to: excerpt.payload, at: excerpt.range.lowerBound)
            guard BlockCodec.hasIntactPages(extent) else { return nil }
            let visible = entry.layer.range.clamped(to: excerpt.range).count
            pieces.append(Piece(extent: extent, visible: UInt32(visible)))
        }
        return pieces
    }

    /// The extent in a record's header, if it is raw and matches its index entry (S5).
    private static func extent(
        in header: ArraySlice<UInt8>, _ entry: ExtentEntry, _ set: SetID
    ) -> Extent? {
        var reader = ByteReader(header.dropFirst(RecordFrame.size))
        var stored = 0
        guard (try? reader.read(RecordNumber.self)) != nil,
            let record = try? Record(headerFrom: &reader, storedLength: &stored),
            record.set == set, record.epoch == entry.epoch, record.number == entry.number,
            case .write(let extent) = record.body, extent.codec == .raw,
            extent.start == entry.start, stored == entry.stored
        else { return nil }
        return extent
    }
}
