// A table by inode number that moves to temporary files when it exceeds its memory budget. The
// values then go to a log, and a B-tree of two levels has their offsets. Only the tree's root stays
// in memory: 16 bytes for every 256 to 512 inodes.

package import Base

package final class SpillTable<Value: Spillable>: SpillSequence {
    package let space: SpillSpace
    private var resident: [InodeID: Value] = [:]
    private var residentBytes = 0
    private var spilled: (index: OffsetIndex, log: SpillFile)?

    package init(_ space: SpillSpace) { self.space = space }

    package var count: Int { spilled?.index.count ?? resident.count }

    package subscript(id: InodeID) -> Value? {
        get throws {
            guard let (index, log) = spilled else { return resident[id] }
            return try index.offset(of: id).map { try log.record(at: $0, as: Value.self) }
        }
    }

    package func contains(_ id: InodeID) throws -> Bool {
        guard let spilled else { return resident.index(forKey: id) != nil }
        return try spilled.index.offset(of: id) != nil
    }

    /// Returns false, and changes nothing, if the inode has a value.
    @discardableResult package func insert(_ id: InodeID, _ value: Value) throws -> Bool {
        if try contains(id) { return false }
        try set(id, value)
        return true
    }

    package func set(_ id: InodeID, _ value: Value) throws {
        if let (index, log) = spilled { return try index.set(id, to: try log.append(value)) }
        let old = resident.updateValue(value, forKey: id)
        residentBytes += InodeValue(id, value).footprint
        if let old { residentBytes -= InodeValue(id, old).footprint }
        guard residentBytes > space.memory else { return }
        let (index, log) = (OffsetIndex(try SpillFile(space)), try SpillFile(space))
        try scan { try index.set($0.id, to: try log.append($0.value)) }
        spilled = (index, log)
        resident = [:]
    }

    /// Reads in ascending order of the inode numbers.
    package func reader() -> () throws -> InodeValue<Value>? {
        guard let (index, log) = spilled else {
            var ids = resident.keys.sorted().makeIterator()
            return { [resident] in
                guard let id = ids.next(), let value = resident[id] else { return nil }
                return InodeValue(id, value)
            }
        }
        var position = OffsetIndex.Position()
        return {
            guard let slot = try index.next(&position) else { return nil }
            return InodeValue(slot.id, try log.record(at: slot.offset, as: Value.self))
        }
    }
}

private final class OffsetIndex {
    struct Slot {
        var id: InodeID
        var offset: Int
    }
    struct Position {
        var leaf = 0
        var slot = 0
    }
    /// A page of sorted slots, with the inodes from `first` up to that of the next leaf.
    private struct Leaf {
        var first = InodeID(rawValue: 0)
        var page: UInt32 = 0
        var count: UInt32 = 0
    }

    private let file: SpillFile
    private var leaves = [Leaf()]
    private(set) var count = 0

    init(_ file: SpillFile) { self.file = file }

    /// All slots of a leaf's page, valid until the next call.
    private func slots(of leaf: Int, isChanged: Bool = false) throws
        -> UnsafeMutableBufferPointer<Slot>
    {
        try file.page(Int(leaves[leaf].page), isChanged: isChanged).bindMemory(to: Slot.self)
    }

    /// Where an inode is or belongs.
    private func find(_ id: InodeID) throws -> (leaf: Int, slot: Int, offset: Int?) {
        let leaf = leaves.sortedIndex { $0.first.rawValue <= id.rawValue } - 1
        let used = try slots(of: leaf)[..<Int(leaves[leaf].count)]
        let slot = used.sortedIndex { $0.id.rawValue < id.rawValue }
        return (leaf, slot, slot < used.count && used[slot].id == id ? used[slot].offset : nil)
    }

    func offset(of id: InodeID) throws -> Int? { try find(id).offset }

    func set(_ id: InodeID, to offset: Int) throws {
        let (leaf, slot, old) = try find(id)
        let page = try slots(of: leaf, isChanged: true)
        if old == nil, let base = page.baseAddress {
            (base + slot + 1).update(from: base + slot, count: Int(leaves[leaf].count) - slot)
            leaves[leaf].count += 1
            count += 1
        }
        page[slot] = Slot(id: id, offset: offset)
        guard leaves[leaf].count == page.count else { return }
        let upper = Array(page[(page.count / 2)...])
        let added = Leaf(first: upper[0].id, page: UInt32(leaves.count), count: UInt32(upper.count))
        leaves[leaf].count -= added.count
        leaves.insert(added, at: leaf + 1)
        _ = try slots(of: leaf + 1, isChanged: true).update(fromContentsOf: upper)
    }

    func next(_ position: inout Position) throws -> Slot? {
        while position.leaf < leaves.count {
            if position.slot < leaves[position.leaf].count {
                position.slot += 1
                return try slots(of: position.leaf)[position.slot - 1]
            }
            position = Position(leaf: position.leaf + 1)
        }
        return nil
    }
}
