// The replica set of every chunk, and the truncations and deletions that sets have yet to confirm.
//
// The location of a file's first chunk is stored in its `InodeRecord`, so a small file needs no
// entry here. Methods therefore take the record along with the inode number.
//
// Invariants:
//  1. A chunk leaves a layout only into the `LayerTable` or the deletion queue. It leaves that
//     queue only when its set confirms the deletion (S6).
//  2. A chunk's version is its file's truncation number at allocation. That number rises whenever
//     chunks leave the layout, so a `ChunkID` is never reused.
//  3. `cuts` and `cutOrders` contain the same pending truncations. The sizes of a file's pending
//     truncations ascend, because a shorter one supersedes earlier, longer ones.
//  4. A partial tree queues no deletions and does not know every chunk.

package import Base

package struct ChunkMap: Sendable {
    private let isPartial: Bool
    private(set) var places = OrderedTable<ChunkPlace>()
    /// Empty in a partial tree.
    package internal(set) var footprints = Footprints()
    /// Pending truncations by file, and the same by replica set.
    private(set) var cuts = OrderedTable<FileCuts>()
    private(set) var cutOrders = OrderedTable<CutOrder>()
    /// The same by the volume of their files. Empty in a partial tree.
    private var cutsByVolume = OrderedTable<VolumeCut>()
    /// Chunks released since the last tick, which are in no deletion order yet.
    private(set) var released: [ReleasedChunk] = []
    /// Deletion orders by number, and their index by replica set.
    private(set) var dropOrders = OrderedTable<DropOrder>()
    private var dropsBySet = OrderedTable<SetDrop>()
    /// The number of chunks in `dropOrders`.
    private var orderedChunks = 0
    /// The sets whose pending orders have changed since `takeChangedSets`.
    private(set) var changedSets: [SetID] = []
    /// The number of the last deletion order.
    package private(set) var lastOrder: UInt64

    init(isPartial: Bool, lastOrder: UInt64) {
        self.isPartial = isPartial
        self.lastOrder = lastOrder
    }

    // MARK: Layouts

    /// The location of one chunk, or nil if it is not allocated.
    func chunk(_ index: UInt32, of inode: InodeID, _ record: InodeRecord) -> LayoutChunk? {
        guard index == 0 else { return places[ChunkPlace.Key(inode: inode, index: index)]?.chunk }
        guard let set = record.firstSet else { return nil }
        return LayoutChunk(
            chunk: ChunkID(inode: inode, index: 0, version: record.auxiliary), set: set)
    }

    /// Chunks `first ..< first + count` and the pending truncations. `Layout.sets` is empty.
    func layout(of inode: InodeID, _ record: InodeRecord, first: UInt32, count: UInt32) -> Layout {
        guard record.kind == .file else {
            return Layout(inode: inode, truncation: 0, cuts: [], chunks: [], sets: [])
        }
        let end = UInt64(first) + UInt64(count)
        var chunks: [LayoutChunk] = []
        if first == 0, count > 0, let head = chunk(0, of: inode, record) { chunks.append(head) }
        if end > 1, !places.isEmpty {
            let start = ChunkPlace.Key(inode: inode, index: max(first, 1))
            for place in places.elements(from: start) {
                guard place.key.inode == inode, UInt64(place.key.index) < end else { break }
                chunks.append(place.chunk)
            }
        }
        return Layout(
            inode: inode, truncation: record.truncation, cuts: cuts[inode]?.cuts ?? [],
            chunks: chunks, sets: [])
    }

    mutating func allocate(
        _ index: UInt32, of inode: InodeID, _ record: inout InodeRecord, in set: SetID
    ) {
        if !isPartial { footprints.add(set, to: record.volume) }
        if index == 0 {
            record.place = set.rawValue
            record.auxiliary = record.truncation
        } else {
            let key = ChunkPlace.Key(inode: inode, index: index)
            places.insert(ChunkPlace(key: key, version: record.truncation, set: set))
        }
    }

    /// Discards a file's data from `size` on. Returns false, and changes nothing, while the file
    /// has too many pending truncations.
    mutating func truncate(_ inode: InodeID, _ record: inout InodeRecord, to size: UInt64) -> Bool {
        let kept = cuts[inode]?.cuts.count { $0.size < size } ?? 0
        let cut = Cut(truncation: record.truncation + 1, size: size)
        let order = order(for: cut, of: inode, record)
        guard order == nil || kept < Limits.cuts else { return false }
        removeCuts(of: inode, record) { $0.size >= size }
        record.truncation += 1
        if let order {
            setCuts((cuts[inode]?.cuts ?? []) + [cut], of: inode)
            cutOrders.insert(order)
            if !isPartial { cutsByVolume.insert(VolumeCut(volume: record.volume, cut: order.key)) }
            noteChange(in: order.set)
        }
        let chunk = UInt64(Limits.chunk)
        let first = UInt32((size + chunk - 1) / chunk)
        for place in takeChunks(of: inode, &record, from: first) { release(place) }
        return true
    }

    /// Queues all chunks of a file for deletion.
    mutating func removeFile(_ inode: InodeID, _ record: InodeRecord) {
        var record = record
        removeCuts(of: inode, record) { _ in true }
        for place in takeChunks(of: inode, &record, from: 0) { release(place) }
    }

    /// Removes chunks from a file's layout. The caller releases or freezes them.
    mutating func takeChunks(of inode: InodeID, _ record: inout InodeRecord, from first: UInt32)
        -> [LayoutChunk]
    {
        let taken = layout(of: inode, record, first: first, count: .max).chunks
        remove(taken, of: inode, &record)
        return taken
    }

    mutating func remove(_ taken: [LayoutChunk], of inode: InodeID, _ record: inout InodeRecord) {
        for place in taken {
            if !isPartial { footprints.remove(place.set, from: record.volume) }
            if place.chunk.index == 0 { (record.place, record.auxiliary) = (0, 0) }
            places.remove(ChunkPlace.Key(inode: inode, index: place.chunk.index))
        }
    }

    /// Queues a chunk for deletion.
    mutating func release(_ chunk: LayoutChunk) {
        if !isPartial { released.append(ReleasedChunk(set: chunk.set, chunk: chunk.chunk)) }
    }

    // MARK: Pending truncations

    /// The order for the chunk in which a truncation ends. Returns nil if the truncation ends at a
    /// chunk boundary or in a chunk that is not allocated.
    private func order(for cut: Cut, of inode: InodeID, _ record: InodeRecord) -> CutOrder? {
        let (index, offset) = cut.size.quotientAndRemainder(dividingBy: UInt64(Limits.chunk))
        guard offset != 0, let last = chunk(UInt32(index), of: inode, record) else { return nil }
        return CutOrder(
            set: last.set, chunk: last.chunk, truncation: cut.truncation, from: UInt32(offset))
    }

    /// Replaces the list of a file, without changing the orders.
    mutating func setCuts(_ list: [Cut], of inode: InodeID) {
        if list.isEmpty {
            cuts.remove(inode)
        } else {
            cuts.insert(FileCuts(inode: inode, cuts: list))
        }
    }

    private mutating func removeCuts(
        of inode: InodeID, _ record: InodeRecord, where isGone: (Cut) -> Bool
    ) {
        guard let list = cuts[inode]?.cuts else { return }
        for cut in list where !isPartial && isGone(cut) {
            guard let order = order(for: cut, of: inode, record) else {
                preconditionFailure("a pending truncation ends in an allocated chunk")
            }
            cutOrders.remove(order.key)
            cutsByVolume.remove(VolumeCut(volume: record.volume, cut: order.key))
            noteChange(in: order.set)
        }
        setCuts(list.filter { !isGone($0) }, of: inode)
    }

    mutating func confirm(_ cut: CutOrder, _ record: InodeRecord) {
        guard cutOrders.contains(cut.key) else { return }
        removeCuts(of: cut.chunk.inode, record) { $0.truncation == cut.truncation }
    }

    /// At most `limit` unconfirmed truncations, ordered by set, chunk and truncation number.
    /// `isWanted` is called once for each set that has any.
    package func pendingCuts(limit: Int, where isWanted: (SetID) -> Bool) -> [CutOrder] {
        var found: [CutOrder] = []
        var next = cutOrders.makeIterator()
        while found.count < limit, let first = next.next() {
            if isWanted(first.set) {
                found += pendingCuts(in: first.set, limit: limit - found.count)
            }
            next = cutOrders(from: SetID(rawValue: first.set.rawValue + 1))
        }
        return found
    }

    /// The first `limit` unconfirmed truncations of one set.
    package func pendingCuts(in set: SetID, limit: Int) -> [CutOrder] {
        Array(cutOrders(from: set).lazy.prefix { $0.set == set }.prefix(limit))
    }

    private func cutOrders(from set: SetID) -> OrderedTable<CutOrder>.Elements {
        cutOrders.elements(from: CutOrder.Key.first(in: set))
    }

    /// The lowest set that has yet to confirm a truncation of one of the volume's own files.
    func firstSet(truncatingIn volume: VolumeID) -> SetID? {
        var next = cutsByVolume.elements(from: VolumeCut(volume: volume, cut: .first(in: .none)))
        return next.next().flatMap { $0.volume == volume ? $0.cut.set : nil }
    }

    /// Lists a file's pending truncations under `volume` instead of the volume in its record.
    mutating func indexCuts(of inode: InodeID, _ record: InodeRecord, under volume: VolumeID) {
        for cut in cuts[inode]?.cuts ?? [] {
            guard let order = order(for: cut, of: inode, record) else { continue }
            cutsByVolume.remove(VolumeCut(volume: record.volume, cut: order.key))
            cutsByVolume.insert(VolumeCut(volume: volume, cut: order.key))
        }
    }

    // MARK: Pending deletions

    /// Groups the chunks released since the last tick into deletion orders. An order never grows,
    /// because its primary may already have received it.
    mutating func sealDrops(except isPinned: (ChunkID) -> Bool) {
        let pinned = released.filter { isPinned($0.chunk) }
        if !pinned.isEmpty { released.removeAll { isPinned($0.chunk) } }
        released.sort { ($0.set, $0.chunk) < ($1.set, $1.chunk) }
        var start = 0
        while start < released.count {
            let set = released[start].set
            var end = start
            while end < released.count, end - start < Record.chunksPerDrop, released[end].set == set
            {
                end += 1
            }
            lastOrder += 1
            dropOrders.insert(
                DropOrder(order: lastOrder, set: set, chunks: released[start..<end].map(\.chunk)))
            dropsBySet.insert(SetDrop(set: set, order: lastOrder))
            noteChange(in: set)
            start = end
        }
        orderedChunks += released.count
        released = pinned
    }

    /// Removes a deletion order and returns it, or nil if it was already confirmed.
    mutating func confirmDrop(_ order: UInt64) -> DropOrder? {
        guard let drop = dropOrders.remove(order) else { return nil }
        dropsBySet.remove(SetDrop(set: drop.set, order: order))
        orderedChunks -= drop.chunks.count
        noteChange(in: drop.set)
        return drop
    }

    /// Drops the deletions of a set that ends as a whole.
    mutating func forgetDeletions(in set: SetID) {
        released.removeAll { $0.set == set }
        for drop in pendingDrops(in: set, limit: .max) { _ = confirmDrop(drop.order) }
    }

    /// Whether chunks were released that are in no deletion order yet.
    package var hasUnorderedDeletions: Bool { !released.isEmpty }

    /// The number of the oldest deletion order of a wanted set, among the first `limit` orders.
    package func oldestOrder(among limit: Int, where isWanted: (SetID) -> Bool) -> UInt64? {
        dropOrders.prefix(limit).first { isWanted($0.set) }?.order
    }

    /// The first `limit` unconfirmed deletions of one set.
    package func pendingDrops(in set: SetID, limit: Int) -> [DropOrder] {
        var found: [DropOrder] = []
        for entry in dropsBySet.elements(from: SetDrop(set: set, order: 0)) {
            guard entry.set == set, found.count < limit else { break }
            if let drop = dropOrders[entry.order] { found.append(drop) }
        }
        return found
    }

    /// At most `limit` unconfirmed deletions, ordered by set and order number. `isWanted` is called
    /// once for each set that has any.
    package func pendingDrops(limit: Int, where isWanted: (SetID) -> Bool) -> [DropOrder] {
        var found: [DropOrder] = []
        var next = dropsBySet.makeIterator()
        while found.count < limit, let first = next.next() {
            if isWanted(first.set) {
                found += pendingDrops(in: first.set, limit: limit - found.count)
            }
            next = dropsBySet.elements(
                from: SetDrop(set: SetID(rawValue: first.set.rawValue + 1), order: 0))
        }
        return found
    }

    /// The number of chunks that await deletion, and of truncations that await confirmation.
    package var pendingCounts: (drops: Int, cuts: Int) {
        (released.count + orderedChunks, cutOrders.count)
    }

    // MARK: Sets with pending orders

    /// Whether a set has an unconfirmed deletion or truncation.
    package func hasOrders(in set: SetID) -> Bool {
        !pendingDrops(in: set, limit: 1).isEmpty || !pendingCuts(in: set, limit: 1).isEmpty
    }

    private mutating func noteChange(in set: SetID) {
        if !isPartial, changedSets.last != set { changedSets.append(set) }
    }
    mutating func takeChangedSets() -> [SetID] {
        defer { changedSets = [] }
        return changedSets
    }

    // MARK: Checkpoints and restores

    mutating func skipOrders(_ count: UInt64) { lastOrder += count }

    // Each of these returns false if the checkpoint item is invalid or out of order.

    mutating func restore(_ place: ChunkPlace) -> Bool {
        place.key.index > 0 && places.append(place)
    }

    mutating func restore(_ list: FileCuts, _ record: InodeRecord) -> Bool {
        for cut in list.cuts {
            guard cut.size < Limits.fileSize, let order = order(for: cut, of: list.inode, record)
            else { return false }
            cutOrders.insert(order)
            noteChange(in: order.set)
        }
        return cuts.append(list)
    }

    mutating func restore(_ drop: DropOrder) -> Bool {
        guard drop.order <= lastOrder, dropOrders.append(drop) else { return false }
        dropsBySet.insert(SetDrop(set: drop.set, order: drop.order))
        orderedChunks += drop.chunks.count
        noteChange(in: drop.set)
        return true
    }
}

/// The location of an allocated chunk other than a file's first.
struct ChunkPlace: Keyed, Sendable {
    struct Key: Comparable, Sendable {
        var inode: InodeID
        var index: UInt32
        static func < (left: Key, right: Key) -> Bool {
            left.inode != right.inode ? left.inode < right.inode : left.index < right.index
        }
    }
    var key: Key
    var version: UInt32
    var set: SetID

    var chunk: LayoutChunk {
        LayoutChunk(chunk: ChunkID(inode: key.inode, index: key.index, version: version), set: set)
    }
    func encode(into writer: inout ByteWriter) {
        writer.write(key.inode)
        writer.write(key.index)
        writer.write(version)
        writer.write(set)
    }
}

/// The pending truncations of a file: 1 to `Limits.cuts`, in ascending order of size.
struct FileCuts: Keyed, Sendable {
    var inode: InodeID
    var cuts: [Cut]
    var key: InodeID { inode }
}

/// A chunk that has left its layout and is not yet in a deletion order.
struct ReleasedChunk: Sendable {
    var set: SetID
    var chunk: ChunkID

    func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(chunk)
    }
}

/// An entry of the index from replica sets to their deletion orders.
struct SetDrop: Keyed, Comparable, Sendable {
    var set: SetID
    var order: UInt64
    var key: SetDrop { self }
    static func < (left: SetDrop, right: SetDrop) -> Bool {
        left.set != right.set ? left.set < right.set : left.order < right.order
    }
}

/// An entry of the index from volumes to their pending truncations.
struct VolumeCut: Keyed, Comparable, Sendable {
    var volume: VolumeID
    var cut: CutOrder.Key
    var key: VolumeCut { self }
    static func < (left: VolumeCut, right: VolumeCut) -> Bool {
        left.volume != right.volume ? left.volume < right.volume : left.cut < right.cut
    }
}

extension DropOrder: Keyed {
    package var key: UInt64 { order }
}

extension CutOrder: Keyed {
    package struct Key: Comparable, Sendable {
        var set: SetID
        var chunk: ChunkID
        var truncation: UInt32

        static func first(in set: SetID) -> Key {
            let none = ChunkID(inode: InodeID(rawValue: 0), index: 0, version: 0)
            return Key(set: set, chunk: none, truncation: 0)
        }
        package static func < (left: Key, right: Key) -> Bool {
            (left.set, left.chunk, left.truncation) < (right.set, right.chunk, right.truncation)
        }
    }
    package var key: Key { Key(set: set, chunk: chunk, truncation: truncation) }
}
