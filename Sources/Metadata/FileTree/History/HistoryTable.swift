// The old versions of inodes, names and contents that snapshots see (V7).
//
// A row is valid for the snapshots after its `from`, up to and including its `through`. A snapshot
// reads the first row whose `through` is not below its id, or else the live state.
//
// Invariant: each row is listed under its owner, which is the newest snapshot that sees it or a
// hidden snapshot that has yet to pass it on.

import Base

struct RowKey: Comparable, Coded {
    static let inode: UInt64 = 0
    static let content: UInt64 = 1

    /// An inode row has generation 0 here, because snapshots identify inodes by slot.
    var subject: InodeID
    /// One of the constants above, or the cookie of a name.
    var position: UInt64
    var through: BarrierNumber

    init(_ subject: InodeID, _ position: UInt64, _ through: BarrierNumber) {
        (self.subject, self.position, self.through) = (subject, position, through)
    }
    static func < (left: Self, right: Self) -> Bool {
        if left.subject != right.subject { return left.subject < right.subject }
        return left.position != right.position
            ? left.position < right.position : left.through < right.through
    }
    func encode(into writer: inout ByteWriter) { writer.put(subject, position, through) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), reader.get(), reader.get())
    }
}

/// The part that all rows have.
struct RowHead: Keyed, Coded {
    var key: RowKey
    var from: BarrierNumber
    var owner: BarrierNumber
    var volume: VolumeID

    init(key: RowKey, from: BarrierNumber, owner: BarrierNumber, volume: VolumeID) {
        (self.key, self.from, self.owner, self.volume) = (key, from, owner, volume)
    }
    func encode(into writer: inout ByteWriter) { writer.put(key, from, owner, volume) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            key: reader.get(), from: reader.get(), owner: reader.get(), volume: reader.get())
    }
}

/// All metadata of an inode at one time.
struct InodeVersion: Coded {
    var inode: InodeID
    var record: InodeRecord
    /// The directories of an inode with several links.
    var homes: [InodeID] = []
    var extended: [ExtendedAttribute] = []
    var target: [UInt8] = []
    var nextCookie: UInt64 = 0

    init(_ inode: InodeID, _ record: InodeRecord) { (self.inode, self.record) = (inode, record) }

    /// The size of the parts whose length varies.
    var extraBytes: UInt64 {
        VolumeMetadata.Cost.of(extended) + UInt64(target.count + 8 * homes.count)
    }
    /// The directories that contain the inode.
    var parents: [InodeID] {
        if record.kind == .directory { return [InodeID(rawValue: record.place)] }
        return record.home == 0 ? homes : [InodeID(rawValue: record.home)]
    }

    func encode(into writer: inout ByteWriter) {
        record.encode(into: &writer)
        writer.put(inode, record.volume, record.home, homes, extended, target, nextCookie)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        (record, inode) = try (reader.get(), reader.get())
        (record.volume, record.home, homes) = try (reader.get(), reader.get(), reader.get())
        (extended, target, nextCookie) = try (reader.get(), reader.get(), reader.get())
        guard record.kind != nil else { throw .invalid(field: "inode of a row", value: 0) }
    }
}

struct InodeRow: Keyed, Coded {
    var head: RowHead
    var version: InodeVersion
    var key: RowKey { head.key }

    init(_ head: RowHead, _ version: InodeVersion) { (self.head, self.version) = (head, version) }
    func encode(into writer: inout ByteWriter) { writer.put(head, version) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), reader.get())
    }
}

/// A directory entry that was removed or replaced. Its cookie decides which snapshots see it.
struct NameRow: Keyed, Coded {
    var head: RowHead
    var inode: InodeID
    var name: [UInt8]
    var key: RowKey { head.key }
    var entry: Dentry { Dentry(cookie: key.position, inode: inode, name: name) }

    init(_ head: RowHead, _ inode: InodeID, _ name: [UInt8]) {
        (self.head, self.inode, self.name) = (head, inode, name)
    }
    func encode(into writer: inout ByteWriter) { writer.put(head, inode, name) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), reader.get(), reader.get())
    }
}

/// The barrier numbers at an inode's last saved change, and at its last thaw (V3).
struct Stamps: Equatable, Sendable {
    var inode = BarrierNumber.none
    var content = BarrierNumber.none
}

package struct HistoryTable: Sendable {
    /// Inode rows come first within a snapshot, so that a comparison visits only those.
    struct Listing: Keyed, Comparable, Sendable {
        var owner: BarrierNumber
        var row: RowKey
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            if left.owner != right.owner { return left.owner < right.owner }
            let isInode = left.row.position == RowKey.inode
            return isInode != (right.row.position == RowKey.inode) ? isInode : left.row < right.row
        }
    }
    private struct NameHash: Keyed, Comparable, Sendable {
        var hash: UInt32
        var row: RowKey
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            if left.row.subject != right.row.subject { return left.row.subject < right.row.subject }
            return left.hash != right.hash ? left.hash < right.hash : left.row < right.row
        }
    }
    private struct Total: Keyed, Sendable {
        var key: VolumeID
        var bytes: UInt64
    }
    private(set) var inodes = OrderedTable<InodeRow>()
    private(set) var names = OrderedTable<NameRow>()
    /// The chunks of a content row are in the `LayerTable`.
    private(set) var contents = OrderedTable<RowHead>()
    private var listings = OrderedTable<Listing>()
    private var hashes = OrderedTable<NameHash>()
    /// By slot. It ends after the last stamp that was ever set.
    private var stamps = Slab<Stamps>()
    private var totals = OrderedTable<Total>()
    /// The estimated size of all rows (V30).
    private(set) var bytes: UInt64 = 0

    package var count: Int { listings.count }
    func bytes(in volume: VolumeID) -> UInt64 { totals[volume]?.bytes ?? 0 }

    subscript(slot: Int) -> Stamps {
        get { slot < stamps.count ? stamps[slot] : Stamps() }
        set {
            guard newValue != self[slot] else { return }
            while stamps.count <= slot { stamps.append(Stamps()) }
            stamps[slot] = newValue
        }
    }

    // MARK: Reading

    private static func first<Row>(in table: OrderedTable<Row>, from key: RowKey) -> Row?
    where Row.Key == RowKey {
        var rows = table.elements(from: key)
        guard let row = rows.next(), row.key.subject == key.subject,
            row.key.position == key.position
        else { return nil }
        return row
    }
    /// The row may be newer than the snapshot, if the slot was free or its inode had no link.
    func inode(slot: UInt64, in snapshot: BarrierNumber) -> InodeRow? {
        Self.first(in: inodes, from: RowKey(InodeID(rawValue: slot), RowKey.inode, snapshot))
    }
    func content(of file: InodeID, in snapshot: BarrierNumber) -> RowHead? {
        Self.first(in: contents, from: RowKey(file, RowKey.content, snapshot))
    }
    /// The inode rows of all objects that have had a slot.
    func versions(at slot: Int) -> [InodeRow] {
        let subject = InodeID(rawValue: UInt64(slot))
        return inodes.elements(from: RowKey(subject, RowKey.inode, .none))
            .prefix { $0.key.subject == subject }
    }
    /// The content rows of all files that have had a slot.
    func contents(at slot: Int) -> [RowHead] {
        Set(versions(at: slot).map { $0.version.inode }).sorted().flatMap { file in
            contents.elements(from: RowKey(file, RowKey.content, .none))
                .prefix { $0.key.subject == file }
        }
    }
    func name(_ cookie: UInt64, of directory: InodeID, in snapshot: BarrierNumber) -> NameRow? {
        Self.first(in: names, from: RowKey(directory, cookie, snapshot))
    }
    /// The cookies that may have had this name.
    func cookies(of name: [UInt8], in directory: InodeID) -> [UInt64] {
        let hash = Checksum(of: name).value
        return hashes.elements(from: NameHash(hash: hash, row: RowKey(directory, 0, .none)))
            .prefix { $0.hash == hash && $0.row.subject == directory }.map { $0.row.position }
    }
    func head(_ key: RowKey) -> RowHead? {
        switch key.position {
        case RowKey.inode: inodes[key]?.head
        case RowKey.content: contents[key]
        default: names[key]?.head
        }
    }
    /// The rows of a snapshot from an inode row on, followed by those of later snapshots.
    func listings(of owner: BarrierNumber, from slot: UInt64) -> OrderedTable<Listing>.Elements {
        let first = RowKey(InodeID(rawValue: slot), RowKey.inode, .none)
        return listings.elements(from: Listing(owner: owner, row: first))
    }

    /// The last rows of a snapshot, in descending order. Removing rows from the end of a table
    /// moves the least memory.
    func lastRows(of owner: BarrierNumber, limit: Int) -> [RowKey] {
        let end = RowKey(InodeID(rawValue: .max), .max, owner)
        return listings.elements(below: Listing(owner: owner, row: end), limit: limit)
            .prefix { $0.owner == owner }.map { $0.row }
    }

    // MARK: Changes

    mutating func insert(_ row: InodeRow) {
        inodes.insert(row)
        count(row.head, extra: row.version.extraBytes, &+)
        listings.insert(Listing(owner: row.head.owner, row: row.key))
    }
    mutating func insert(_ row: NameRow) {
        names.insert(row)
        count(row.head, extra: UInt64(row.name.count), &+)
        hashes.insert(NameHash(hash: Checksum(of: row.name).value, row: row.key))
        listings.insert(Listing(owner: row.head.owner, row: row.key))
    }
    mutating func insert(content row: RowHead) {
        contents.insert(row)
        count(row, extra: 0, &+)
        listings.insert(Listing(owner: row.owner, row: row.key))
    }

    mutating func pass(_ row: RowHead, to owner: BarrierNumber) {
        listings.remove(Listing(owner: row.owner, row: row.key))
        listings.insert(Listing(owner: owner, row: row.key))
        switch row.key.position {
        case RowKey.inode: inodes.update(row.key) { $0.head.owner = owner }
        case RowKey.content: contents.update(row.key) { $0.owner = owner }
        default: names.update(row.key) { $0.head.owner = owner }
        }
    }
    mutating func remove(_ row: RowHead) {
        listings.remove(Listing(owner: row.owner, row: row.key))
        switch row.key.position {
        case RowKey.inode:
            if let old = inodes.remove(row.key) { count(row, extra: old.version.extraBytes, &-) }
        case RowKey.content: if contents.remove(row.key) != nil { count(row, extra: 0, &-) }
        default:
            guard let name = names.remove(row.key)?.name else { return }
            hashes.remove(NameHash(hash: Checksum(of: name).value, row: row.key))
            count(row, extra: UInt64(name.count), &-)
        }
    }

    private mutating func count(
        _ row: RowHead, extra: UInt64, _ apply: (UInt64, UInt64) -> UInt64
    ) {
        let size = VolumeMetadata.Cost.historyRow + extra
        let total = Total(key: row.volume, bytes: apply(bytes(in: row.volume), size))
        if total.bytes == 0 { totals.remove(row.volume) } else { totals.insert(total) }
        bytes = apply(bytes, size)
    }
}
