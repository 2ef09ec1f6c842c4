// The index of a disk's committed data: each chunk's visible extents and their positions in the
// log.
// Invariants:
//  1. The extents of a block are ordered by record number, and later ones overlay earlier ones.
//  2. An extent that a single later one covers is not listed.
//  3. `SegmentBook` counts each listed extent once.
//  4. A replica that has exactly the listed extents and trims has the same content (C9).

import Base

/// A visible extent: 40 bytes.
struct ExtentEntry: Hashable, Sendable {
    var number = RecordNumber.none
    var epoch = Epoch.none
    var segment: UInt32 = 0
    var offset: UInt32 = 0
    /// The length of the content that no truncation has removed; 0 in an empty entry.
    var visible: UInt32 = 0
    /// Bytes of the payload.
    var stored: UInt32 = 0
    var headerLength: UInt16 = 0
    var block: UInt16 = 0
    /// First byte in the block.
    var start: UInt16 = 0
    /// Content bytes - 1.
    var last: UInt16 = 0

    /// An empty entry.
    init() {}

    init(_ extent: Extent, number: RecordNumber, epoch: Epoch, place: LogPlace) {
        self.number = number
        self.epoch = epoch
        segment = place.segment
        offset = place.offset
        visible = extent.length
        stored = place.payloadLength
        headerLength = UInt16(place.headerLength)
        block = extent.block
        start = UInt16(extent.start)
        last = UInt16(extent.length - 1)
    }

    /// Whether the extent's data was abandoned (decision 0020).
    var isLost: Bool { stored == 0 }
    var layer: BlockLayer {
        BlockLayer(range: Int(start)..<Int(start) + Int(visible), isLost: isLost)
    }
    var place: LogPlace {
        LogPlace(
            segment: segment, offset: offset, headerLength: UInt32(headerLength),
            payloadLength: stored)
    }
    /// The first byte in the chunk.
    var position: Int { Int(block) * Limits.block + Int(start) }
    /// Whether this extent hides all visible bytes of `other`, an extent of the same block.
    func covers(_ other: ExtentEntry) -> Bool {
        start <= other.start
            && Int(start) + Int(visible) >= Int(other.start) + Int(other.visible)
    }
    /// Removes the bytes from chunk offset `end` on. Returns false if none remain.
    mutating func clip(to end: Int) -> Bool {
        let left = end - position
        if left <= 0 { return false }
        visible = UInt32(min(Int(visible), left))
        return true
    }
}

/// The range of a block that one extent overlays.
struct BlockLayer {
    var range: Range<Int>
    /// Whether the extent's data was abandoned (decision 0020).
    var isLost: Bool
}

extension Piece {
    var layer: BlockLayer {
        let start = Int(extent.start)
        return BlockLayer(range: start..<start + Int(visible), isLost: extent.codec == .lost)
    }
}

extension [BlockLayer] {
    /// Whether a part of a lost layer is visible through the intact layers above it.
    var showLoss: Bool {
        indices.contains { index in
            guard self[index].isLost else { return false }
            var shown = self[index].range.lowerBound
            let above = self[(index + 1)...].filter { !$0.isLost }
            for layer in above.sorted(by: { $0.range.lowerBound < $1.range.lowerBound })
            where layer.range.lowerBound <= shown {
                shown = Swift.max(shown, layer.range.upperBound)
            }
            return shown < self[index].range.upperBound
        }
    }
}

/// The number of live records in each segment, and the bytes of log that they take.
struct SegmentBook: Sendable {
    /// By the number of the segment's file.
    private var things: [Int] = []
    private var bytes: [Int] = []
    /// Bytes of all segments.
    private(set) var total = 0
    /// The segments that gained their first record or lost their last one since `takeChanges`.
    private var changed: Set<UInt32> = []

    var hasChanges: Bool { !changed.isEmpty }
    mutating func takeChanges() -> [UInt32] {
        defer { changed = [] }
        return changed.sorted()
    }

    mutating func add(_ place: LogPlace) {
        let segment = Int(place.segment)
        while things.count <= segment {
            things.append(0)
            bytes.append(0)
        }
        if things[segment] == 0 { changed.insert(place.segment) }
        things[segment] += 1
        bytes[segment] += place.footprint
        total += place.footprint
    }
    mutating func remove(_ place: LogPlace) {
        let segment = Int(place.segment)
        things[segment] -= 1
        if things[segment] == 0 { changed.insert(place.segment) }
        bytes[segment] -= place.footprint
        total -= place.footprint
        precondition(
            things[segment] >= 0 && bytes[segment] >= 0, "a segment lost more than it had")
    }
    /// The segments with live records, in ascending order.
    var used: [UInt32] { things.indices.filter { things[$0] > 0 }.map { UInt32($0) } }
    func isIdle(_ segment: UInt32) -> Bool { records(segment) == 0 }
    /// The number of live records in a segment.
    func records(_ segment: UInt32) -> Int {
        Int(segment) < things.count ? things[Int(segment)] : 0
    }
    func liveBytes(_ segment: UInt32) -> Int {
        Int(segment) < bytes.count ? bytes[Int(segment)] : 0
    }
}

extension LogPlace {
    /// The bytes of log that the record takes, including the copies of its headers in the next
    /// group and in the footer.
    var footprint: Int {
        let gap = payloadLength < Limits.largePayload ? 0 : Limits.sectorGap
        return align(length, Limits.recordAlignment) + gap
            + 2 * (RecordFrame.size + Int(headerLength))
    }
}

extension StoreUsage {
    mutating func count(_ entry: ExtentEntry, _ book: inout SegmentBook) {
        book.add(entry.place)
        stored += UInt64(entry.stored)
        logical += UInt64(entry.visible)
        if entry.isLost { lost += 1 }
    }
    mutating func forget(_ entry: ExtentEntry, _ book: inout SegmentBook) {
        book.remove(entry.place)
        stored -= UInt64(entry.stored)
        logical -= UInt64(entry.visible)
        if entry.isLost { lost -= 1 }
    }
}
