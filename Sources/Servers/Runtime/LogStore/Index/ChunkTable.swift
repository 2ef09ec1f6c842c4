// All chunks of a disk. A disk of small files has millions of chunks with one extent each. Such a
// chunk takes about 40 bytes, a third of them in the lookup (decision 0021).
//
//   ChunkLookup: chunk -> slot     ChunkSlots: slot -> chunk, in groups of 16, packed or open
//
// Invariant: every open group is in `openGroups`, and every unpacked page is in `openPages`.

import Base

struct ChunkTable: Sendable {
    private(set) var slots = ChunkSlots()
    private var free: [UInt32] = []
    private var lookup = ChunkLookup()
    private var openGroups: Ring<Int>
    private var openPages: Ring<OpenPage>
    private struct OpenPage: Sendable {
        var slot: UInt32
        var page: UInt8
    }

    /// The approximate bytes of memory, without the overhead of open groups and pages.
    var memory: Int { slots.memory + (slots.count - free.count) * Self.lookupBytes }
    /// The mean lookup bytes of a chunk: one cell in a table that is between half and 7/8 full.
    private static let lookupBytes = 14

    init(_ configuration: IndexConfiguration) {
        openGroups = Ring(configuration.openGroups)
        openPages = Ring(configuration.openPages)
    }
    /// Builds a table from packed slots and the hash of each slot's chunk, with 0 for a free slot.
    /// Returns nil if a chunk is in two slots.
    init?(_ slots: ChunkSlots, _ hashes: [UInt64], _ configuration: IndexConfiguration) {
        self.init(configuration)
        let areSame = { slots[$0]?.id == slots[$1]?.id }
        guard let lookup = ChunkLookup(hashes, areSame) else { return nil }
        self.slots = slots
        self.lookup = lookup
        for slot in hashes.indices where hashes[slot] == 0 { free.append(UInt32(slot)) }
    }

    private func slot(_ chunk: ChunkID) -> Int? {
        lookup.find(chunk) { slots[$0]?.id == chunk }
    }
    subscript(chunk: ChunkID) -> ChunkState? {
        // Unpacks the chunk only once, for both the comparison and the result.
        var found: ChunkState?
        let slot = lookup.find(chunk) { slot in
            found = slots[slot]
            return found?.id == chunk
        }
        return slot == nil ? nil : found
    }

    /// Puts a chunk into a free slot, or into a new one.
    private mutating func add(_ chunk: ChunkID, of set: SetID) -> Int {
        let slot = free.popLast().map { Int($0) } ?? slots.count
        open(slot)
        slots.put(ChunkState(id: chunk, set: set), slot)
        lookup.insert(chunk, slot)
        return slot
    }

    /// Changes a chunk in place, and creates it if needed. A chunk of another set is not changed.
    mutating func change(
        _ chunk: ChunkID, of set: SetID, _ usage: inout StoreUsage, _ book: inout SegmentBook,
        _ body: (inout ChunkState, inout StoreUsage, inout SegmentBook) -> Void
    ) {
        let known = slot(chunk)
        if known == nil { usage.chunks += 1 }
        let slot = known ?? add(chunk, of: set)
        open(slot)
        let opened = slots.change(slot) { state in
            let before = state.opened
            if state.set == set { body(&state, &usage, &book) }
            return state.opened & ~before
        }
        note(opened ?? 0, slot)
    }

    mutating func remove(
        _ chunk: ChunkID, _ usage: inout StoreUsage, _ book: inout SegmentBook
    ) {
        guard let slot = slot(chunk) else { return }
        open(slot)
        _ = slots.change(slot) { $0.clear(&usage, &book) }
        slots.put(nil, slot)
        lookup.remove(chunk, slot)
        free.append(UInt32(slot))
        usage.chunks -= 1
    }

    /// Opens a slot's group. If too many groups are open, packs the oldest one.
    private mutating func open(_ slot: Int) {
        let group = slot / ChunkGroup.size
        guard slots.open(group), let oldest = openGroups.add(group) else { return }
        slots.pack(oldest)
    }
    /// Registers a chunk's newly opened pages. If too many are open, packs the oldest ones.
    private mutating func note(_ opened: UInt32, _ slot: Int) {
        var left = opened
        while left != 0 {
            let page = UInt8(left.trailingZeroBitCount)
            left &= left - 1
            guard let oldest = openPages.add(OpenPage(slot: UInt32(slot), page: page)) else {
                continue
            }
            // The page was already packed with its group.
            guard slots.isOpen(Int(oldest.slot)) else { continue }
            _ = slots.change(Int(oldest.slot)) { $0.pack(Int(oldest.page)) }
        }
    }
}

/// A ring buffer in which a new element evicts the oldest one.
private struct Ring<Element: Sendable>: Sendable {
    private var elements: [Element] = []
    private var oldest = 0
    private let bound: Int

    init(_ bound: Int) { self.bound = bound }

    /// Returns the evicted element, if any.
    mutating func add(_ element: Element) -> Element? {
        if elements.count < bound {
            elements.append(element)
            return nil
        }
        defer {
            elements[oldest] = element
            oldest = (oldest + 1) % bound
        }
        return elements[oldest]
    }
}
