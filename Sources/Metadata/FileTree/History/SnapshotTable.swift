// The snapshots of all volumes.
//
// Invariants:
//  1. No two snapshots in the table have the same handle, and no handle is 0.
//  2. Only `hide` removes a snapshot, and never a locked one (V40).

package import Base

package struct SnapshotTable: Sendable {
    struct Entry: Keyed, Coded {
        var snapshot: VolumeSnapshot
        /// The snapshot is hidden, but history rows are still listed under it.
        var isRemoved = false
        var key: BarrierNumber { snapshot.id }

        init(_ snapshot: VolumeSnapshot) { self.snapshot = snapshot }
        func encode(into writer: inout ByteWriter) { writer.put(snapshot, isRemoved) }
        init(from reader: inout ByteReader) throws(DecodeError) {
            (snapshot, isRemoved) = try (reader.get(), reader.get())
        }
    }
    private struct List: Keyed, Sendable {
        var key: VolumeID
        var ids: [BarrierNumber] = []
    }
    private struct Handle: Keyed, Sendable {
        var key: UInt32
        var id: BarrierNumber
    }
    private(set) var entries = OrderedTable<Entry>()
    /// The visible snapshots of each volume, in ascending order.
    private var lists = OrderedTable<List>()
    /// The same for hidden snapshots.
    private var hiddenLists = OrderedTable<List>()
    private var handles = OrderedTable<Handle>()
    /// Both in ascending order.
    private(set) var removed: [BarrierNumber] = []
    private var temporary: [BarrierNumber] = []
    @Indirect package internal(set) var locks = RetentionLocks()

    package subscript(id: BarrierNumber) -> VolumeSnapshot? {
        entries[id].flatMap { $0.isRemoved ? nil : $0.snapshot }
    }
    func id(withHandle handle: UInt32) -> BarrierNumber? { handles[handle]?.id }
    func ids(of volume: VolumeID) -> [BarrierNumber] { lists[volume]?.ids ?? [] }
    package func count(of volume: VolumeID) -> Int { ids(of: volume).count }
    /// The number of snapshots that are not temporary.
    package func listedCount(of volume: VolumeID) -> Int {
        let own = ids(of: volume)
        return own.count - temporary.count { own.contains($0) }
    }
    /// The oldest hidden snapshots of at most `limit` volumes. `turn` selects the first volume.
    func oldestHidden(turn: UInt64, limit: Int) -> [BarrierNumber] {
        let skipped = hiddenLists.count > limit ? Int(turn % UInt64(hiddenLists.count)) : 0
        let later = hiddenLists.dropFirst(skipped).prefix(limit).map { $0.ids[0] }
        return later + hiddenLists.prefix(min(skipped, limit - later.count)).map { $0.ids[0] }
    }
    /// Oldest first.
    package func all(of volume: VolumeID) -> [VolumeSnapshot] {
        ids(of: volume).compactMap { self[$0] }
    }
    func temporary(of session: SessionID) -> [BarrierNumber] {
        temporary.filter { self[$0]?.session == session }
    }

    /// The newest visible snapshot before `end` that covers a volume.
    func newest(
        covering volume: VolumeID, before end: BarrierNumber = BarrierNumber(rawValue: .max),
        _ volumes: VolumeTable
    ) -> BarrierNumber {
        guard !lists.isEmpty else { return .none }
        return volumes.chain(volume).reduce(.none) { newest, entry in
            max(newest, ids(of: entry.key).last { $0 < end } ?? .none)
        }
    }

    /// Returns false unless the snapshot is the newest and its handle is free.
    mutating func append(_ entry: Entry) -> Bool {
        let (id, volume) = (entry.key, entry.snapshot.volume)
        guard id.handle != 0, !handles.contains(id.handle), entries.append(entry) else {
            return false
        }
        handles.insert(Handle(key: id.handle, id: id))
        if entry.isRemoved {
            removed.append(id)
            updateHidden(of: volume) { $0.append(id) }
        } else {
            lists.insert(List(key: volume, ids: ids(of: volume) + [id]))
            if entry.snapshot.kind == .temporary { temporary.append(id) }
        }
        return true
    }
    mutating func update(_ id: BarrierNumber, _ change: (inout VolumeSnapshot) -> Void) {
        entries.update(id) { change(&$0.snapshot) }
        if self[id]?.kind != .temporary { temporary.removeAll { $0 == id } }
    }

    mutating func hide(_ id: BarrierNumber) {
        guard let volume = self[id]?.volume else { return }
        precondition(!locks.contains(id), "a locked snapshot is removed")
        entries.update(id) { $0.isRemoved = true }
        let rest = ids(of: volume).filter { $0 != id }
        if rest.isEmpty { lists.remove(volume) } else { lists.insert(List(key: volume, ids: rest)) }
        temporary.removeAll { $0 == id }
        removed.insert(id, at: removed.firstIndex { $0 > id } ?? removed.count)
        updateHidden(of: volume) { $0.insert(id, at: $0.firstIndex { $0 > id } ?? $0.count) }
    }
    /// Forgets a hidden snapshot under which no row is listed.
    mutating func forget(_ id: BarrierNumber) {
        guard let volume = entries.remove(id)?.snapshot.volume else { return }
        updateHidden(of: volume) { $0.removeAll { $0 == id } }
        handles.remove(id.handle)
        removed.removeAll { $0 == id }
    }
    private mutating func updateHidden(
        of volume: VolumeID, _ change: (inout [BarrierNumber]) -> Void
    ) {
        var list = hiddenLists.remove(volume) ?? List(key: volume)
        change(&list.ids)
        if !list.ids.isEmpty { hiddenLists.insert(list) }
    }
}
