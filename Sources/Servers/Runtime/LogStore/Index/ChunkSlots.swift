// The slots of a disk's chunks, in groups of 16.
//
// Invariants:
//  1. Slots are numbered in the order of their creation.
//  2. A change copies at most one array of `segment` groups.
//  3. All groups but the last one are full; a slot without a chunk is free.

import Base

struct ChunkSlots: Sendable {
    private enum Group: Sendable {
        /// An unpacked group. `memory` is its size when it was last packed.
        case open([ChunkState?], memory: Int)
        case packed(ChunkGroup)
    }
    /// Groups that are copied together when one of them changes while a checkpoint is written.
    private static let segment = 64
    private var segments: [[Group]] = []
    /// The number of slots, including free ones.
    private(set) var count = 0
    /// The bytes of memory that the groups take in packed form.
    private(set) var memory = 0

    var groups: Int { (count + ChunkGroup.size - 1) / ChunkGroup.size }

    private subscript(group number: Int) -> Group {
        get { segments[number / Self.segment][number % Self.segment] }
        set { segments[number / Self.segment][number % Self.segment] = newValue }
    }

    /// The content of each slot of a group; nil for a free slot.
    func chunks(ofGroup number: Int) -> [ChunkState?] {
        switch self[group: number] {
        case .open(let chunks, _): chunks
        case .packed(let group): group.chunks
        }
    }
    /// The packed form of a group, even if the group is open.
    func packed(_ number: Int) -> ChunkGroup {
        switch self[group: number] {
        case .open(let chunks, _): ChunkGroup(chunks)
        case .packed(let group): group
        }
    }
    /// Calls `body` with each chunk of a set, in the order of the slots.
    func visit(_ set: SetID, _ body: (ChunkState) -> Void) {
        for number in 0..<groups {
            if case .packed(let group) = self[group: number], !group.mayHave(set) { continue }
            for case let chunk? in chunks(ofGroup: number) where chunk.set == set { body(chunk) }
        }
    }

    /// The IDs of a set's chunks, in slot order.
    func ids(of set: SetID) -> [ChunkID] {
        var found: [ChunkID] = []
        visit(set) { found.append($0.id) }
        return found
    }
    /// Calls `body` with the chunks from `slot` on, until the budget `left` is spent. Each slot
    /// costs 1, and `body` may charge more. Skips packed groups without records in wanted segments.
    /// Returns true after the last slot.
    func visit(
        from slot: inout Int, _ left: inout Int,
        where isWanted: (ClosedRange<UInt32>) -> Bool = { _ in true },
        _ body: (ChunkState, inout Int) -> Void
    ) -> Bool {
        while slot < count {
            let (group, place) = slot.quotientAndRemainder(dividingBy: ChunkGroup.size)
            if left <= 0 { return false }
            if case .packed(let packed) = self[group: group],
                !(packed.segments.map(isWanted) ?? false)
            {
                left -= 1
                slot += packed.count - place
                continue
            }
            for chunk in chunks(ofGroup: group)[place...] {
                if left <= 0 { return false }
                left -= 1
                slot += 1
                if let chunk { body(chunk, &left) }
            }
        }
        return true
    }

    subscript(slot: Int) -> ChunkState? {
        switch self[group: slot / ChunkGroup.size] {
        case .open(let chunks, _): chunks[slot % ChunkGroup.size]
        case .packed(let group): group.chunk(slot % ChunkGroup.size)
        }
    }

    /// Whether a chunk's group is open.
    func isOpen(_ slot: Int) -> Bool {
        if case .open = self[group: slot / ChunkGroup.size] { true } else { false }
    }
    /// Changes a chunk of an open group in place, and returns the result of `body`.
    mutating func change<Result>(
        _ slot: Int, _ body: (inout ChunkState) -> Result
    ) -> Result? {
        change(group: slot) { chunks, place in
            guard var chunk = chunks[place] else { return nil }
            // Keeps the reference unique, so that the change copies nothing.
            chunks[place] = nil
            defer { chunks[place] = chunk }
            return body(&chunk)
        }
    }
    /// Sets or frees a slot of an open group, or appends a slot.
    mutating func put(_ chunk: ChunkState?, _ slot: Int) {
        let isNew = slot == count
        if isNew { count += 1 }
        change(group: slot) { chunks, place in
            if isNew { chunks.append(chunk) } else { chunks[place] = chunk }
        }
    }
    private mutating func change<Result>(
        group slot: Int, _ body: (inout [ChunkState?], Int) -> Result
    ) -> Result {
        let number = slot / ChunkGroup.size
        guard case .open(var chunks, let memory) = self[group: number] else {
            preconditionFailure("a packed group is not changed")
        }
        self[group: number] = .open([], memory: 0)
        defer { self[group: number] = .open(chunks, memory: memory) }
        return body(&chunks, slot % ChunkGroup.size)
    }

    /// Appends a packed group. Returns false if the previous group is not full.
    mutating func append(_ group: ChunkGroup) -> Bool {
        guard count % ChunkGroup.size == 0 else { return false }
        memory += group.memory
        count += group.count
        append(Group.packed(group))
        return true
    }
    private mutating func append(_ group: Group) {
        if segments.last.map({ $0.count == Self.segment }) ?? true { segments.append([]) }
        segments[segments.count - 1].append(group)
    }

    /// Unpacks a group, or appends a new one. Returns false if the group is already open.
    mutating func open(_ number: Int) -> Bool {
        if number == groups {
            append(Group.open([], memory: 0))
            return true
        }
        guard case .packed(let group) = self[group: number] else { return false }
        self[group: number] = .open(group.chunks, memory: group.memory)
        return true
    }
    mutating func pack(_ number: Int) {
        guard case .open(let chunks, let before) = self[group: number] else { return }
        let group = ChunkGroup(chunks)
        memory += group.memory - before
        self[group: number] = .packed(group)
    }
}
