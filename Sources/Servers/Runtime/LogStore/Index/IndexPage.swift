// The extents of up to 32 blocks of a chunk, either open for changes or packed. A disk has hundreds
// of millions of extents, and most are predictable from their predecessor. Such an extent packs
// into 2 to 4 bytes instead of 40 (decision 0021; FORMATS.md, *index page*).
//
//   open -> packed  after many other pages were opened
//   packed -> open  before a change
//
// Invariants:
//  1. Entries are sorted by block, then by number. All belong to the page's blocks.
//  2. A packed page can be unpacked, because it was packed here or validated when it was read.

import Base

/// One page of a chunk's index.
enum IndexPage: Sendable {
    case open([ExtentEntry])
    case packed(PackedPage)

    /// The number of blocks in a page.
    static let blocks = 32
    /// The highest page number of a chunk.
    static let last = Limits.blocksPerChunk / blocks - 1
    static let empty = IndexPage.open([])

    var isEmpty: Bool { if case .open(let entries) = self { entries.isEmpty } else { false } }

    var entries: [ExtentEntry] {
        switch self {
        case .open(let entries): return entries
        case .packed:
            var entries: [ExtentEntry] = []
            visit { entries.append($0) }
            return entries
        }
    }

    /// The entries of one block.
    func entries(_ block: Int) -> ArraySlice<ExtentEntry> {
        switch self {
        case .open(let entries): return entries[entries.range(of: block)]
        case .packed(let page):
            var found: ArraySlice<ExtentEntry> = []
            page.visit { entry in
                if Int(entry.block) == block { found.append(entry) }
                return Int(entry.block) <= block
            }
            return found
        }
    }

    /// Calls `body` with each entry, ascending.
    func visit(_ body: (ExtentEntry) -> Void) {
        switch self {
        case .open(let entries): entries.forEach(body)
        case .packed(let page):
            page.visit {
                body($0)
                return true
            }
        }
    }

    /// The approximate bytes of memory, including the overhead of the array and the allocator.
    var memory: Int {
        let own = MemoryLayout<IndexPage>.size
        switch self {
        case .open(let entries) where entries.isEmpty: return own
        case .open(let entries):
            return own + 48 + entries.count * MemoryLayout<ExtentEntry>.stride
        case .packed(let page): return own + 48 + page.bytes.count
        }
    }

    /// The packed form, unless the page is empty or too large.
    func packed() -> IndexPage {
        guard case .open(let entries) = self, !entries.isEmpty,
            entries.count <= PackedPage.entries
        else { return self }
        return .packed(PackedPage(entries[...]))
    }
}

extension [ExtentEntry] {
    /// The indexes of a block's entries, or an empty range at their insertion point.
    func range(of block: Int) -> Range<Int> {
        let first = sortedIndex(notBelow: { Int($0.block) < block })
        return first..<sortedIndex(notBelow: { Int($0.block) <= block })
    }
}

/// The entries of one page, each delta-encoded against its predecessor.
struct PackedPage: Sendable {
    /// The most entries in a packed page.
    static let entries = 1_024
    /// An upper bound of the encoded size.
    static let bound = 64 << 10

    /// The encoded `Head`, followed by the entries.
    let bytes: [UInt8]

    /// The page number, and a summary that lets a scan skip the entries.
    struct Head {
        private static let hasPiles: UInt8 = 0x80
        var page: Int
        /// Whether a block has several extents.
        var hasPiles: Bool
        /// A range that includes the segments of all entries.
        var segments: ClosedRange<UInt32>

        func encode(into writer: inout ByteWriter) {
            writer.write(UInt8(page) | (hasPiles ? Self.hasPiles : 0))
            writer.writeVarint(UInt64(segments.lowerBound))
            writer.writeVarint(UInt64(segments.upperBound - segments.lowerBound))
        }
        init(from reader: inout ByteReader) throws(DecodeError) {
            let first = try reader.read(UInt8.self)
            page = Int(first & ~Self.hasPiles)
            hasPiles = first & Self.hasPiles != 0
            let lowest = try reader.readVarint()
            let (highest, isTooHigh) = lowest.addingReportingOverflow(try reader.readVarint())
            guard page <= IndexPage.last, !isTooHigh, highest < 1 << 24 else {
                throw .invalid(field: "index page", value: UInt64(first))
            }
            segments = UInt32(lowest)...UInt32(highest)
        }
        init(_ entries: ArraySlice<ExtentEntry>) {
            let first = entries[entries.startIndex]
            page = Int(first.block) / IndexPage.blocks
            segments = entries.reduce(first.segment...first.segment) {
                min($0.lowerBound, $1.segment)...max($0.upperBound, $1.segment)
            }
            hasPiles = zip(entries, entries.dropFirst()).contains { $0.block == $1.block }
        }
    }

    /// Packs entries of one page: at least one, at most `entries`.
    init(_ entries: ArraySlice<ExtentEntry>) {
        precondition((1...Self.entries).contains(entries.count), "a page of too many extents")
        var writer = ByteWriter(capacity: 16 + entries.count * 8)
        let head = Head(entries)
        head.encode(into: &writer)
        var previous = ExtentEntry.before(page: head.page)
        for entry in entries {
            entry.pack(after: previous, into: &writer)
            previous = entry
        }
        // The copy drops the writer's spare capacity.
        bytes = writer.withBytes { Array($0) }
    }

    /// Validates a page from a checkpoint, and decodes it into `entries`, which must be empty.
    init(_ bytes: ArraySlice<UInt8>, entries: inout [ExtentEntry]) throws(DecodeError) {
        self.bytes = Array(bytes)
        entries.reserveCapacity(IndexPage.blocks)
        var reader = ByteReader(bytes)
        let head = try Head(from: &reader)
        var previous = ExtentEntry.before(page: head.page)
        while reader.remaining > 0 {
            previous = try ExtentEntry(
                checkedAfter: previous, isFirst: entries.isEmpty, page: head.page, from: &reader)
            guard entries.count < Self.entries else {
                throw .oversize(count: entries.count + 1, bound: Self.entries)
            }
            entries.append(previous)
        }
        // The head must match the entries.
        guard !entries.isEmpty, case let real = Head(entries[...]), real.hasPiles == head.hasPiles,
            real.segments == head.segments
        else { throw .invalid(field: "index page", value: UInt64(head.page)) }
    }

    var head: Head { read { (reader) throws(DecodeError) in try Head(from: &reader) } }

    /// Calls `body` with each entry in ascending order, until it returns false.
    func visit(_ body: (ExtentEntry) -> Bool) {
        read { (reader) throws(DecodeError) in
            var previous = ExtentEntry.before(page: try Head(from: &reader).page)
            while reader.remaining > 0 {
                previous = try ExtentEntry(packedAfter: previous, from: &reader)
                guard body(previous) else { return }
            }
        }
    }

    private func read<Result>(
        _ body: (inout ByteReader) throws(DecodeError) -> Result
    ) -> Result {
        var reader = ByteReader(bytes)
        do throws(DecodeError) { return try body(&reader) } catch {
            preconditionFailure("a packed page is whole: \(error)")
        }
    }
}

/// The first byte of a packed entry. Each flag marks a field that is omitted.
private struct EntryFlags: OptionSet {
    let rawValue: UInt8
    /// The block is the predecessor's plus one.
    static let nextBlock = EntryFlags(rawValue: 1)
    /// The record number is the predecessor's plus one.
    static let nextNumber = EntryFlags(rawValue: 2)
    static let sameEpoch = EntryFlags(rawValue: 4)
    static let sameSegment = EntryFlags(rawValue: 8)
    static let sameHeader = EntryFlags(rawValue: 16)
    /// The extent covers the whole block, and is not truncated.
    static let whole = EntryFlags(rawValue: 32)
    /// The stored length equals the content length.
    static let raw = EntryFlags(rawValue: 64)
    static let all: UInt8 = 127
}

extension ExtentEntry {
    /// The implicit predecessor of a page's first entry.
    static func before(page: Int) -> ExtentEntry {
        var entry = ExtentEntry()
        entry.block = UInt16(page * IndexPage.blocks) &- 1
        return entry
    }

    func isBefore(_ other: ExtentEntry) -> Bool {
        (block, number) < (other.block, other.number)
    }

    /// Throws if no valid record can produce this entry.
    private func check() throws(DecodeError) {
        guard Int(block) < Limits.blocksPerChunk, Int(start) + Int(last) < Limits.block,
            visible >= 1, visible <= UInt32(last) + 1, segment < 1 << 24,
            stored <= UInt32(Limits.recordPayload)
        else { throw .invalid(field: "extent entry", value: number.rawValue) }
    }

    /// Offsets are coded in units of 64 bytes, the alignment of records.
    private static var unit: UInt64 { 64 }

    /// The offset of a directly following record, in units.
    private var end: UInt64 { (UInt64(offset) + UInt64(place.length) + Self.unit - 1) / Self.unit }

    private var isWhole: Bool { start == 0 && visible == UInt32(Limits.block) }

    func pack(after previous: ExtentEntry, into writer: inout ByteWriter) {
        precondition(UInt64(offset) % Self.unit == 0, "records are aligned")
        var flags: EntryFlags = []
        if block == previous.block &+ 1 { flags.insert(.nextBlock) }
        if number.rawValue == previous.number.rawValue &+ 1 { flags.insert(.nextNumber) }
        if epoch == previous.epoch { flags.insert(.sameEpoch) }
        if segment == previous.segment { flags.insert(.sameSegment) }
        if headerLength == previous.headerLength { flags.insert(.sameHeader) }
        if isWhole { flags.insert(.whole) }
        if stored == UInt32(last) + 1 { flags.insert(.raw) }
        writer.write(flags.rawValue)
        if !flags.contains(.nextBlock) { writer.writeVarint(UInt64(block &- previous.block)) }
        if !flags.contains(.nextNumber) {
            writer.writeDifference(from: previous.number.rawValue, to: number.rawValue)
        }
        if !flags.contains(.sameEpoch) {
            writer.writeDifference(from: previous.epoch.rawValue, to: epoch.rawValue)
        }
        if !flags.contains(.sameSegment) {
            writer.writeDifference(from: UInt64(previous.segment), to: UInt64(segment))
        }
        writer.writeDifference(
            from: previous.end, to: UInt64(offset) / Self.unit)
        if !flags.contains(.sameHeader) { writer.writeVarint(UInt64(headerLength)) }
        if !flags.contains(.whole) {
            writer.writeVarint(UInt64(start))
            writer.writeVarint(UInt64(last))
            writer.writeVarint(UInt64(UInt32(last) + 1 - visible))
        }
        if !flags.contains(.raw) { writer.writeVarint(UInt64(stored)) }
    }

    init(packedAfter previous: ExtentEntry, from reader: inout ByteReader) throws(DecodeError) {
        let raw = try reader.read(UInt8.self)
        let flags = EntryFlags(rawValue: raw)
        guard raw <= EntryFlags.all else {
            throw .invalid(field: "extent entry", value: UInt64(raw))
        }
        self = previous
        block &+= flags.contains(.nextBlock) ? 1 : try reader.readVarint(UInt16.self)
        if flags.contains(.nextNumber) {
            number = RecordNumber(rawValue: number.rawValue &+ 1)
        } else {
            number = RecordNumber(rawValue: try reader.readDifference(from: number.rawValue))
        }
        if !flags.contains(.sameEpoch) {
            epoch = Epoch(rawValue: try reader.readDifference(from: epoch.rawValue))
        }
        if !flags.contains(.sameSegment) {
            segment = UInt32(clamping: try reader.readDifference(from: UInt64(segment)))
        }
        let begin = try reader.readDifference(from: previous.end)
        guard begin < UInt64(UInt32.max) / Self.unit else {
            throw .invalid(field: "offset of an extent", value: begin)
        }
        offset = UInt32(begin * Self.unit)
        if !flags.contains(.sameHeader) { headerLength = try reader.readVarint(UInt16.self) }
        if flags.contains(.whole) {
            (start, last, visible) = (0, UInt16(Limits.block - 1), UInt32(Limits.block))
        } else {
            start = try reader.readVarint(UInt16.self)
            last = try reader.readVarint(UInt16.self)
            visible = UInt32(last) + 1 &- (try reader.readVarint(UInt32.self))
        }
        stored = flags.contains(.raw) ? UInt32(last) + 1 : try reader.readVarint(UInt32.self)
        try check()
    }

    /// Decodes an entry that must belong to `page` and, unless it is the first, follow `previous`.
    init(
        checkedAfter previous: ExtentEntry, isFirst: Bool, page: Int,
        from reader: inout ByteReader
    ) throws(DecodeError) {
        try self.init(packedAfter: previous, from: &reader)
        guard Int(block) / IndexPage.blocks == page, isFirst || previous.isBefore(self) else {
            throw .invalid(field: "extent order", value: UInt64(block))
        }
    }
}

extension ByteWriter {
    /// Writes the difference of two numbers as a zigzag varint.
    mutating func writeDifference(from before: UInt64, to value: UInt64) {
        let difference = Int64(bitPattern: value &- before)
        writeVarint(UInt64(bitPattern: difference << 1 ^ difference >> 63))
    }
}

extension ByteReader {
    mutating func readDifference(from before: UInt64) throws(DecodeError) -> UInt64 {
        let value = try readVarint()
        return before &+ (value >> 1 ^ (0 &- (value & 1)))
    }
    mutating func readVarint<Value: FixedWidthInteger>(
        _ type: Value.Type
    ) throws(DecodeError) -> Value {
        let value = try readVarint()
        guard let narrow = Value(exactly: value) else {
            throw .invalid(field: "varint", value: value)
        }
        return narrow
    }
}
