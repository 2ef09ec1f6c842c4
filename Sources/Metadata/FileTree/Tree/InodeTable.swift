// The inode table, and the only functions that change an inode.
//
// Invariants:
//  1. A slot's generation rises each time its inode is freed, and the slot is retired at the last
//     generation. An inode number is therefore never reused (S8).
//  2. Free slots form a LIFO list through their records. The list is replicated state.
//  3. A partial tree stores inodes in slots of its own. Only `find` maps a number to a slot.
//  4. `FileTree.observe` sees every change of an inode. No other file can write a record.

import Base

struct InodeTable: Sendable {
    private var records = Slab<InodeRecord>()
    /// The slot for the next inode; 0 if the table must grow.
    private(set) var firstFree: UInt64 = 0
    /// The lowest generation of a new inode. Lower ones may have been issued after a dump.
    var leastGeneration: UInt32 = 0
    /// The number of inodes in use.
    private(set) var count: UInt64 = 0
    /// False if no inode has ever had a flag that users can set, which skips the checks.
    private(set) var hasFlagged = false
    /// In a partial tree: the local slot for each slot of the cell, and the reverse mapping.
    /// The keys are identifiers because those hash faster than integers.
    private var places: [InodeID: Int]?
    private var slots: [UInt64] = [0]

    /// Slot 0 stays empty: 0 means none.
    init(isPartial: Bool = false) {
        records.append(InodeRecord(generation: 0))
        if isPartial { places = [:] }
    }
    var isPartial: Bool { places != nil }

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

    subscript(slot: Int) -> InodeRecord { records[slot] }

    func id(_ slot: Int) -> InodeID {
        InodeID(
            slot: places == nil ? UInt64(slot) : slots[slot], generation: records[slot].generation)
    }

    /// Returns the previous record.
    fileprivate mutating func store(_ record: InodeRecord, at slot: Int) -> InodeRecord {
        if !record.flags.isDisjoint(with: .settable) { hasFlagged = true }
        return exchange(&records[slot], with: record)
    }
    /// No total or index depends on a hint.
    mutating func setHint(_ hint: NameHint, at slot: Int) { records[slot].hint = hint }
    /// Takes the slot for a new inode. `id` is a reserved inode number to use.
    fileprivate mutating func allocate(as id: InodeID?) -> Int {
        count += 1
        return id.map { place($0) } ?? takeSlot()
    }
    /// Reserves an inode number for a later `addRecord` or `cancelReservation`.
    mutating func reserve() -> InodeID {
        let slot = takeSlot()
        return id(slot)
    }
    /// Whether the inode number refers to a slot that is not in use.
    func isUnused(_ id: InodeID) -> Bool {
        if places != nil { return find(id) == nil }
        return id.slot > 0 && id.slot < UInt64(records.count) && records[Int(id.slot)].kind == nil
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

    /// Appends an empty slot for a record from a checkpoint.
    fileprivate mutating func append(isUsed: Bool) {
        records.append(InodeRecord(generation: 0))
        if isUsed { count += 1 }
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

    fileprivate mutating func free(_ slot: Int) {
        precondition(records[slot].kind != nil, "an inode is freed once")
        count -= 1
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

extension FileTree {
    /// The record of an existing inode. Each assignment is one call of `observe`.
    subscript(slot: Int) -> InodeRecord {
        @inline(__always) get { inodes[slot] }
        set { observe(slot, from: inodes.store(newValue, at: slot), to: newValue) }
    }

    /// Adds an inode and assigns its generation. `id` is a reserved inode number to use.
    mutating func addRecord(_ record: InodeRecord, as id: InodeID? = nil) -> Int {
        precondition(record.kind != nil, "an inode has a kind")
        let slot = inodes.allocate(as: id)
        var record = record
        record.generation = inodes[slot].generation
        self[slot] = record
        return slot
    }

    /// Appends a record from a checkpoint, which may be that of a free slot.
    mutating func restoreRecord(_ record: InodeRecord) {
        inodes.append(isUsed: record.kind != nil)
        self[inodes.lastSlot] = record
    }

    mutating func freeRecord(_ slot: Int) {
        let old = inodes[slot]
        inodes.free(slot)
        observe(slot, from: old, to: inodes[slot])
    }

    /// Sees an inode before and after every change, and updates the totals and indexes that depend
    /// on its record. `old.kind` is nil for a new inode, and `new.kind` for a removed one.
    /// A command can change an inode in several steps. Reading a checkpoint creates each inode.
    @inline(__always) private mutating func observe(
        _ slot: Int, from old: InodeRecord, to new: InodeRecord
    ) {
        if old.usage.bytes != new.usage.bytes {
            fileBytes = fileBytes - UInt128(old.usage.bytes) + UInt128(new.usage.bytes)
        }
        if keepsAccounts {
            countTotals(slot, from: old, to: new)
            volumes.countOwners(from: old, to: new)
        }
        guard hasVolumes else { return }
        if old.kind != nil, new.kind != nil, !old.hasPermissions(of: new) {
            record(.permissions, slot)
        }
        if old.volume != new.volume || old.kind != new.kind {
            volumes.count(used: old.charge, in: old.volume, &-)
            volumes.count(used: new.charge, in: new.volume, &+)
            if old.kind == .file { volumeFiles.remove(slot, from: old.volume) }
            if new.kind == .file { volumeFiles.insert(slot, into: new.volume) }
        } else if old.charge != new.charge {
            volumes.count(used: new.charge.combined(with: old.charge, &-), in: new.volume, &+)
        }
    }
}
