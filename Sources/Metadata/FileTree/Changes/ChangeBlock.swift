// A block of one volume's history of changes, and the items in it (FORMATS.md).
//
// A block is complete in itself. It defines each directory and each author once, and its records
// refer to these definitions by their offsets. A record thus has the path and the permissions that
// its directory had at the time, at the cost of a few bytes.
//
// Invariants:
//  1. Numbers and times ascend along the index.
//  2. A definition precedes all items that refer to it.

import Base

struct ChangeBlock: Keyed, Sendable {
    struct Key: Hashable, Comparable, Sendable {
        var volume: VolumeID
        var last: UInt64
        static func < (left: Self, right: Self) -> Bool {
            left.volume == right.volume ? left.last < right.last : left.volume < right.volume
        }
    }
    /// A block of this size takes no further record.
    static let fullSize = 64 << 10
    /// The memory of a block without its items.
    private static let overhead = 160
    /// A write can replace one of this many records.
    private static let window = 256

    let volume: VolumeID
    /// No record has a lower number or an earlier time.
    private(set) var first: UInt64 = 0
    private(set) var start = Timestamp.zero
    private(set) var end = Timestamp.zero
    /// All records are those of a restore or of a received stream.
    private(set) var isRewrite = true
    /// For each record: its number minus `first` (36 bits), a hash of the inode if it is a write
    /// (8 bits), and its offset (20 bits).
    private var index: [UInt64] = []
    private var bytes: [UInt8] = []

    init(in volume: VolumeID) { self.volume = volume }

    var key: Key { Key(volume: volume, last: isEmpty ? 0 : number(at: count - 1)) }
    var count: Int { index.count }
    var isEmpty: Bool { index.isEmpty }
    var size: Int { isEmpty && bytes.isEmpty ? 0 : Self.overhead + bytes.count + 8 * index.count }

    func number(at position: Int) -> UInt64 { first &+ index[position] >> 28 }
    private func offset(at position: Int) -> Int { Int(index[position] & 0xF_FFFF) }
    /// The position of the first record after a number.
    func position(after number: UInt64) -> Int {
        index.sortedIndex { [first] in first &+ $0 >> 28 <= number }
    }
    /// The position of the first record that is not older than a time.
    func position(since time: Timestamp) -> Int {
        index.sortedIndex { self.time(ofRecordAt: Int($0 & 0xF_FFFF)) < time }
    }
    func time(at position: Int) -> Timestamp { time(ofRecordAt: offset(at: position)) }
    private func time(ofRecordAt offset: Int) -> Timestamp {
        let milliseconds: UInt32 = bytes.withUnsafeBytes {
            UInt32(littleEndian: $0.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
        }
        return start + .milliseconds(Int64(milliseconds))
    }

    /// Whether the block can take a record. Its time may span at most `span`.
    func accepts(_ number: UInt64, at time: Timestamp, span: Interval) -> Bool {
        isEmpty
            || size < Self.fullSize && number - first < 1 << 36 && end <= time
                && time - start < span
    }

    /// Adds a definition. Returns its offset.
    mutating func define(_ item: UnsafeRawBufferPointer) -> Int {
        defer { bytes.append(contentsOf: item) }
        return bytes.count
    }

    /// Adds a record, which `item` has without its time. A write replaces an equal one of the same
    /// minute, so that a busy file takes one record a minute and yet has one after its last write.
    mutating func append(
        _ item: UnsafeRawBufferPointer, _ number: UInt64, at time: Timestamp, written: InodeID?,
        isRewrite: Bool
    ) {
        if isEmpty { (first, start) = (number, time) }
        (end, self.isRewrite) = (time, self.isRewrite && isRewrite)
        let hash = written.map { $0.slot % 255 + 1 } ?? 0
        var offset = bytes.count
        if hash != 0, let old = position(of: item, hash, inMinuteOf: time) {
            offset = self.offset(at: old)
            index.remove(at: old)
        } else {
            bytes.append(contentsOf: repeatElement(0, count: 4))
            bytes.append(contentsOf: item)
        }
        let milliseconds = UInt32((time - start).nanoseconds / 1_000_000).littleEndian
        bytes.withUnsafeMutableBytes {
            $0.storeBytes(of: milliseconds, toByteOffset: offset, as: UInt32.self)
        }
        index.append((number - first) << 28 | hash << 20 | UInt64(offset))
    }

    private func position(
        of item: UnsafeRawBufferPointer, _ hash: UInt64, inMinuteOf time: Timestamp
    )
        -> Int?
    {
        func minute(_ time: Timestamp) -> Int64 { time.nanoseconds / 60_000_000_000 }
        for position in index.indices.suffix(Self.window).reversed()
        where index[position] >> 20 & 0xFF == hash {
            guard minute(self.time(at: position)) == minute(time) else { return nil }
            if bytes[(offset(at: position) + 4)...].starts(with: item) { return position }
        }
        return nil
    }

    /// The block without the spare capacity of its arrays.
    var compacted: ChangeBlock {
        var block = self
        (block.index, block.bytes) = (index.map(\.self), bytes.map(\.self))
        return block
    }

    func record(at position: Int) throws(DecodeError) -> StoredChange {
        try item(at: offset(at: position) + 4)
    }
    func item<Item: Coded>(at offset: Int) throws(DecodeError) -> Item {
        guard bytes.indices.contains(offset) else { throw .truncated }
        var reader = ByteReader(bytes[offset...])
        return try Item(from: &reader)
    }
}

extension ChangeBlock: Coded {
    func encode(into writer: inout ByteWriter) {
        writer.put(volume, first, start, end, isRewrite)
        writer.writeBytes(bytes)
        writer.writeList(index) { $0.write($1) }
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        (volume, first, start) = try (reader.get(), reader.get(), reader.get())
        (end, isRewrite) = try (reader.get(), reader.get())
        bytes = try reader.readArray(bound: 1 << 19)
        index = try reader.readList(bound: Self.fullSize / 8) { (reader) throws(DecodeError) in
            try reader.read(UInt64.self)
        }
        guard first < 1 << 62, .zero <= start, start <= end, end <= .latest,
            index.indices.allSatisfy({ offset(at: $0) + 4 <= bytes.count }),
            zip(index, index.dropFirst()).allSatisfy({ $0 >> 28 < $1 >> 28 })
        else { throw .invalid(field: "block of changes", value: first) }
    }
}

/// A name in a directory that the block defines. An empty name stands for that directory.
struct StoredName {
    var directory: Int
    var name: [UInt8]
}

struct StoredChange: Coded {
    var kind: ChangeRecord.Kind
    var fileKind: FileKind
    var inode: InodeID
    /// The offset of a `ChangeRecord.Origin`.
    var origin: Int
    var place: StoredName
    var source: StoredName?
    var permissions: ChangeRecord.Permissions?

    func encode(into writer: inout ByteWriter) {
        writer.write(kind.rawValue << 4 | fileKind.rawValue)
        writer.write(packed: inode)
        writer.writeVarint(UInt64(origin))
        writer.write(place)
        if let source { writer.write(source) }
        permissions?.encode(into: &writer)
    }
}

extension StoredChange {
    init(from reader: inout ByteReader) throws(DecodeError) {
        let code = try reader.read(UInt8.self)
        guard let kind = ChangeRecord.Kind(rawValue: code >> 4),
            let fileKind = FileKind(rawValue: code & 0xF)
        else { throw .invalid(field: "kind of a change", value: UInt64(code)) }
        try self.init(
            kind: kind, fileKind: fileKind, inode: reader.readPackedInode(),
            origin: reader.readOffset(), place: reader.readStoredName())
        if kind.hasSource { source = try reader.readStoredName() }
        if kind == .permissions { permissions = try ChangeRecord.Permissions(from: &reader) }
    }
}

struct StoredDirectory: Coded {
    /// Stands for the directories beyond the longest path.
    static let omitted = InodeID(rawValue: 0)

    var inode: InodeID
    /// Nil for the root of the cell.
    var place: StoredName?
    var permissions: ChangeRecord.Permissions
    var accessList: [UInt8]

    var attributes: Attributes {
        Attributes(
            inode: inode, kind: .directory, mode: permissions.mode, user: permissions.user,
            group: permissions.group, flags: accessList.isEmpty ? [] : .accessList)
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(packed: inode)
        writer.writeOptional(place) { $0.write($1) }
        permissions.encode(into: &writer)
        writer.writeVarint(UInt64(accessList.count))
        writer.append(accessList)
    }
}

extension StoredDirectory {
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            inode: reader.readPackedInode(),
            place: reader.readBool() ? reader.readStoredName() : nil, permissions: reader.get(),
            accessList: Array(reader.take(reader.readOffset())))
    }
}

extension ByteWriter {
    fileprivate mutating func write(packed inode: InodeID) {
        writeVarint(inode.slot)
        writeVarint(UInt64(inode.generation))
    }
    fileprivate mutating func write(_ place: StoredName) {
        writeVarint(UInt64(place.directory))
        write(UInt8(place.name.count))
        append(place.name)
    }
}

extension ByteReader {
    fileprivate mutating func readOffset() throws(DecodeError) -> Int {
        Int(UInt32(truncatingIfNeeded: try readVarint()))
    }
    fileprivate mutating func readPackedInode() throws(DecodeError) -> InodeID {
        let slot = try readVarint()
        return InodeID(rawValue: try readVarint() << 40 | slot)
    }
    fileprivate mutating func readStoredName() throws(DecodeError) -> StoredName {
        try StoredName(directory: readOffset(), name: Array(take(Int(read(UInt8.self)))))
    }
}
