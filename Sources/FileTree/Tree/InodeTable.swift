// The table of inodes. What few inodes have (extended attributes, targets, chunks after the
// first, cuts) is in side tables of the namespace.
//
// Invariants:
//  1. A slot's generation rises each time its inode is freed; at the last generation the slot is
//     given up. So an inode id is never reissued (S8).
//  2. Free slots are a list through their own records, last freed first: part of the state.
//  3. A client's part of a namespace has inodes of the cell at places of its own: `slot` of an
//     inode id says where it is only through `find`.

import Base

/// One inode: 88 bytes.
struct InodeRecord: Sendable {
    var generation: UInt32
    /// Nil: the slot is free, and `size` is the next free slot (0: none).
    var kind: FileKind?
    var flags: InodeFlags = []
    var mode: UInt16 = 0
    var links: UInt32 = 0
    var user: UInt32 = 0
    var group: UInt32 = 0
    /// Of a device its number, of a file its first chunk's version, of a directory its place in
    /// the table of directories.
    var auxiliary: UInt32 = 0
    /// Of a file its bytes, of a symlink the target's, of a directory its names.
    var size: UInt64 = 0
    var accessed = Timestamp.zero
    var modified = Timestamp.zero
    var changed = Timestamp.zero
    /// Zero: nobody knows.
    var born = Timestamp.zero
    /// Of a file the set of its first chunk (0: no place), of a directory its parent's id.
    var place: UInt64 = 0
    /// How many truncations shortened the file.
    var truncation: UInt32 = 0
    /// Of what is no directory and has one name: the directory that has it (see `addHome`).
    var home: UInt64 = 0
}

extension InodeRecord {
    /// How snapshots have kind, flags, and whether the time of birth is known: kind in the lowest
    /// three bits, four flags above the twelve of the mode.
    var coded: (kind: UInt8, mode: UInt16) {
        let isLinkable: UInt8 = flags.contains(.linkable) ? 0x40 : 0
        return (
            (kind?.rawValue ?? 0) | isLinkable | (born == .zero ? 0 : 0x80),
            mode | UInt16(flags.rawValue & 0xF) << 12
        )
    }
    /// Reads it. Nil: there is no such kind.
    init?(generation: UInt32, kind code: UInt8, mode: UInt16) {
        self.init(generation: generation)
        kind = FileKind(rawValue: code & 7)
        guard code & 0x38 == 0, kind != nil || code == 0 else { return nil }
        self.mode = mode & 0o7777
        flags = InodeFlags(rawValue: UInt8(mode >> 12) | (code & 0x40 == 0 ? 0 : 0x10))
    }
    /// The set of a file's first chunk.
    var firstSet: SetID? { kind == .file && place != 0 ? SetID(rawValue: place) : nil }
}

struct InodeTable: Sendable {
    private var records = Slab<InodeRecord>()
    /// The slot that the next inode gets; 0: a new one.
    private(set) var firstFree: UInt64 = 0
    /// No inode gets a lower generation: those that a loaded state knows nothing of had them.
    private(set) var leastGeneration: UInt32 = 0
    /// Inodes in use.
    private(set) var count: UInt64 = 0
    /// Some inode may have a flag that users set; else nobody has to look for one.
    private(set) var hasFlagged = false
    /// Of a part: where inodes are, by their slots, and what these are.
    private var places: [UInt64: Int]?
    private var slots: [UInt64] = [0]

    /// Slot 0 stays empty: 0 means none.
    init(isPart: Bool = false) {
        records.append(InodeRecord(generation: 0))
        if isPart { places = [:] }
    }
    var isPart: Bool { places != nil }

    mutating func setLeastGeneration(_ generation: UInt32) { leastGeneration = generation }
    /// Records that an inode has a flag that users can set.
    mutating func noteFlagged() { hasFlagged = true }

    /// Slots that were ever used, from 1 to here.
    var lastSlot: Int { records.count - 1 }

    /// The slot of an inode that is there.
    func find(_ inode: InodeID) -> Int? {
        let slot: Int
        if let places {
            guard let place = places[inode.slot] else { return nil }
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

    /// The id of the inode in a slot.
    func id(_ slot: Int) -> InodeID {
        InodeID(
            slot: places == nil ? UInt64(slot) : slots[slot], generation: records[slot].generation)
    }

    /// Adds an inode, whose generation is set here; `id`: one that was reserved.
    mutating func add(_ record: InodeRecord, as id: InodeID? = nil) -> Int {
        precondition(record.kind != nil, "an inode has a kind")
        count += 1
        let slot = id.map { place($0) } ?? takeSlot()
        let generation = records[slot].generation
        records[slot] = record
        records[slot].generation = generation
        return slot
    }
    /// An inode id that `add` gets later, or `giveBack`.
    mutating func reserve() -> InodeID {
        let slot = takeSlot()
        return id(slot)
    }
    /// Whether the id is of a slot that nobody uses.
    func isUnused(_ id: InodeID) -> Bool {
        if places != nil { return find(id) == nil }
        return id.slot > 0 && id.slot < UInt64(records.count)
            && records[Int(id.slot)].kind == nil
            && records[Int(id.slot)].generation == id.generation
    }
    /// A reserved id that was never used; nobody gets it again.
    mutating func giveBack(_ id: InodeID) { retire(Int(id.slot)) }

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
    /// Where an inode with this id goes.
    private mutating func place(_ id: InodeID) -> Int {
        guard places != nil else { return Int(id.slot) }
        let slot = takeSlot()
        places?[id.slot] = slot
        while slots.count <= slot { slots.append(0) }
        slots[slot] = id.slot
        records[slot].generation = id.generation
        return slot
    }

    /// Puts a record of a snapshot into the next slot.
    mutating func restore(_ record: InodeRecord) {
        records.append(record)
        if !record.flags.isDisjoint(with: .settable) { hasFlagged = true }
        if record.kind != nil { count += 1 }
    }
    /// Takes the list of free slots as a snapshot has it; false if it is none, or has one of these.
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
        places?[slots[slot]] = nil
        retire(slot)
    }
    /// The slot's next inode has another id.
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
