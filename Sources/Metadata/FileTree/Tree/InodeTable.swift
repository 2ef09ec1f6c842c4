// The inode table. Data that few inodes have (extended attributes, symlink targets, chunks after
// the first, pending truncations) is in separate tables.
//
// Invariants:
//  1. A slot's generation rises each time its inode is freed, and the slot is retired at the last
//     generation. An inode number is therefore never reused (S8).
//  2. Free slots form a LIFO list through their records. The list is replicated state.
//  3. A partial tree stores inodes in slots of its own. Only `find` maps a number to a slot.

import Base

/// One inode: 96 bytes.
struct InodeRecord: Sendable {
    var generation: UInt32
    /// Nil if the slot is free. `size` is then the next free slot, or 0.
    var kind: FileKind?
    var flags: InodeFlags = []
    var mode: UInt16 = 0
    var links: UInt32 = 0
    var user: UInt32 = 0
    var group: UInt32 = 0
    /// Device: its number. File: the version of the first chunk. Directory: its `DirectoryTable`
    /// index.
    var auxiliary: UInt32 = 0
    /// File: its length. Symlink: the length of the target. Directory: the number of entries.
    var size: UInt64 = 0
    var accessed = Timestamp.zero
    var modified = Timestamp.zero
    var changed = Timestamp.zero
    /// The birth time; zero if unknown.
    var born = Timestamp.zero
    /// File: the replica set of the first chunk, or 0. Directory: the inode number of the parent.
    var place: UInt64 = 0
    /// The number of truncations that shortened the file.
    var truncation: UInt32 = 0
    /// The innermost volume that contains the inode.
    var volume = VolumeID.none
    /// The directory that contains a non-directory with one link (see `HomeTable`).
    var home: UInt64 = 0
    /// File: the number of changes of its content that did not make it longer. Two contents of a
    /// file never have the same size and version (K43).
    var contentVersion: UInt32 = 0
}

extension InodeRecord {
    /// The checkpoint encoding. `kind` holds the kind in its lowest three bits, the flags
    /// `published`, `rewritten` and `linkable`, and whether a birth time and a content version
    /// follow. `mode` holds four flags above the twelve mode bits.
    var coded: (kind: UInt8, mode: UInt16) {
        let isLinkable: UInt8 = flags.contains(.linkable) ? 0x40 : 0
        let publication: UInt8 = (flags.rawValue & 0x60) >> 2
        let following: UInt8 = (born == .zero ? 0 : 0x80) | (contentVersion == 0 ? 0 : 0x20)
        return (
            (kind?.rawValue ?? 0) | publication | isLinkable | following,
            mode | UInt16(flags.rawValue & 0xF) << 12
        )
    }
    /// Decodes `coded`. Returns nil for an unknown kind.
    init?(generation: UInt32, kind code: UInt8, mode: UInt16) {
        self.init(generation: generation)
        kind = FileKind(rawValue: code & 7)
        guard code & 0x20 == 0 || kind == .file, kind != nil || code == 0 else { return nil }
        self.mode = mode & 0o7777
        flags = InodeFlags(rawValue: UInt8(mode >> 12) | (code & 0x40 == 0 ? 0 : 0x10))
        flags.formUnion(InodeFlags(rawValue: (code & 0x18) << 2))
    }
    /// The set of a file's first chunk.
    var firstSet: SetID? { kind == .file && place != 0 ? SetID(rawValue: place) : nil }
    /// What the inode counts against a quota.
    var usage: VolumeUsage { VolumeUsage(bytes: kind == .file ? size : 0, files: 1) }

    func attributes(of inode: InodeID) -> Attributes {
        guard let kind else { preconditionFailure("a free slot") }
        let isDevice = kind == .characterDevice || kind == .blockDevice
        var attributes = Attributes(
            inode: inode, kind: kind, mode: mode, links: links, user: user, group: group,
            device: isDevice ? auxiliary : 0, size: size, accessed: accessed, modified: modified,
            changed: changed, born: born, flags: flags)
        attributes.volume = volume
        return attributes
    }
}

/// The encoding omits the volume and the home.
extension InodeRecord: Coded {
    func encode(into writer: inout ByteWriter) {
        writer.write(coded.kind)
        writer.write(generation)
        writer.write(coded.mode)
        writer.write(links)
        writer.write(user)
        writer.write(group)
        // The index in the directory table is local to this master.
        writer.write(kind == .directory ? 0 : auxiliary)
        writer.write(truncation)
        writer.write(size)
        writer.write(place)
        writer.write(accessed)
        writer.write(modified)
        writer.write(changed)
        if born != .zero { writer.write(born) }
        if contentVersion != 0 { writer.write(contentVersion) }
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        let code = try reader.read(UInt8.self)
        let found = InodeRecord(generation: try reader.read(), kind: code, mode: try reader.read())
        guard let found else { throw .invalid(field: "kind of an inode", value: UInt64(code)) }
        self = found
        links = try reader.read()
        user = try reader.read()
        group = try reader.read()
        auxiliary = try reader.read()
        truncation = try reader.read()
        size = try reader.read()
        place = try reader.read()
        accessed = try reader.readTimestamp()
        modified = try reader.readTimestamp()
        changed = try reader.readTimestamp()
        if code & 0x80 != 0 { born = try reader.readTimestamp() }
        if code & 0x20 != 0 { contentVersion = try reader.read() }
        guard kind != .file || size <= Limits.fileSize else {
            throw .invalid(field: "size of a file", value: size)
        }
    }
}

struct InodeTable: Sendable {
    private var records = Slab<InodeRecord>()
    /// The slot for the next inode; 0 if the table must grow.
    private(set) var firstFree: UInt64 = 0
    /// The lowest generation of a new inode. Lower ones may have been issued after a dump.
    private(set) var leastGeneration: UInt32 = 0
    /// The number of inodes in use.
    private(set) var count: UInt64 = 0
    /// False if no inode has ever had a flag that users can set, which skips the checks.
    private(set) var hasFlagged = false
    /// In a partial tree: the local slot for each slot of the cell, and the reverse mapping.
    /// The keys are identifiers because those hash faster than integers.
    private var places: [InodeID: Int]?
    private var slots: [UInt64] = [0]
    /// Empty in a partial tree.
    private(set) var files = VolumeFiles()

    /// Slot 0 stays empty: 0 means none.
    init(isPartial: Bool = false) {
        records.append(InodeRecord(generation: 0))
        if isPartial { places = [:] }
    }
    var isPartial: Bool { places != nil }

    mutating func setLeastGeneration(_ generation: UInt32) { leastGeneration = generation }
    /// Records that an inode has a flag that users can set.
    mutating func noteFlagged() { hasFlagged = true }

    /// The highest slot that was ever used.
    var lastSlot: Int { records.count - 1 }

    /// The slot of an inode, or nil if the inode does not exist.
    func find(_ inode: InodeID) -> Int? {
        let slot: Int
        if let places {
            guard let place = places[InodeID(rawValue: inode.slot)] else { return nil }
            slot = place
        } else {
            guard inode.slot < UInt64(records.count) else { return nil }
            slot = Int(inode.slot)
        }
        guard records[slot].kind != nil, records[slot].generation == inode.generation else {
            return nil
        }
        return slot
    }

    subscript(slot: Int) -> InodeRecord {
        get { records[slot] }
        _modify { yield &records[slot] }
    }

    func id(_ slot: Int) -> InodeID {
        InodeID(
            slot: places == nil ? UInt64(slot) : slots[slot], generation: records[slot].generation)
    }

    /// Adds an inode and assigns its generation. `id` is a reserved inode number to use.
    mutating func add(_ record: InodeRecord, as id: InodeID? = nil) -> Int {
        precondition(record.kind != nil, "an inode has a kind")
        count += 1
        let slot = id.map { place($0) } ?? takeSlot()
        let generation = records[slot].generation
        records[slot] = record
        records[slot].generation = generation
        if isIndexed(slot) { files.insert(slot, into: record.volume) }
        return slot
    }
    /// In a complete tree, only this method may change the volume of an inode.
    mutating func setVolume(_ slot: Int, to volume: VolumeID) {
        if isIndexed(slot) { files.remove(slot, from: records[slot].volume) }
        records[slot].volume = volume
        if isIndexed(slot) { files.insert(slot, into: volume) }
    }
    private func isIndexed(_ slot: Int) -> Bool {
        records[slot].volume != .none && records[slot].kind == .file && !isPartial
    }
    /// Reserves an inode number for a later `add` or `cancelReservation`.
    mutating func reserve() -> InodeID {
        let slot = takeSlot()
        return id(slot)
    }
    /// Whether the inode number refers to a slot that is not in use.
    func isUnused(_ id: InodeID) -> Bool {
        if places != nil { return find(id) == nil }
        return id.slot > 0 && id.slot < UInt64(records.count)
            && records[Int(id.slot)].kind == nil
            && records[Int(id.slot)].generation == id.generation
    }
    /// Releases a reserved inode number that was not used. The number is never issued again.
    mutating func cancelReservation(_ id: InodeID) { retire(Int(id.slot)) }

    private mutating func takeSlot() -> Int {
        guard firstFree != 0 else {
            records.append(InodeRecord(generation: leastGeneration))
            return records.count - 1
        }
        let slot = Int(firstFree)
        firstFree = records[slot].size
        records[slot] = InodeRecord(generation: max(records[slot].generation, leastGeneration))
        return slot
    }
    /// The slot for a new inode with this number.
    private mutating func place(_ id: InodeID) -> Int {
        guard places != nil else { return Int(id.slot) }
        let slot = takeSlot()
        places?[InodeID(rawValue: id.slot)] = slot
        while slots.count <= slot { slots.append(0) }
        slots[slot] = id.slot
        records[slot].generation = id.generation
        return slot
    }

    /// Appends a record from a checkpoint.
    mutating func restore(_ record: InodeRecord) {
        records.append(record)
        if !record.flags.isDisjoint(with: .settable) { hasFlagged = true }
        if record.kind != nil { count += 1 }
    }
    /// Restores the free list. Returns false if it is malformed or contains a reserved slot.
    mutating func restore(firstFree: UInt64, without reserved: Set<UInt64>) -> Bool {
        self.firstFree = firstFree
        var left = UInt64(lastSlot) - count
        var slot = firstFree
        while slot != 0 {
            guard left > 0, slot < UInt64(records.count), records[Int(slot)].kind == nil,
                !reserved.contains(slot)
            else { return false }
            left -= 1
            slot = records[Int(slot)].size
        }
        return true
    }

    mutating func free(_ slot: Int) {
        precondition(records[slot].kind != nil, "an inode is freed once")
        count -= 1
        if isIndexed(slot) { files.remove(slot, from: records[slot].volume) }
        places?[InodeID(rawValue: slots[slot])] = nil
        retire(slot)
    }
    /// Frees a slot under a new generation.
    private mutating func retire(_ slot: Int) {
        let generation = records[slot].generation
        guard generation < 1 << 24 - 1 else {
            records[slot] = InodeRecord(generation: generation)
            return
        }
        records[slot] = InodeRecord(generation: generation + 1)
        records[slot].size = firstFree
        firstFree = UInt64(slot)
    }
}
