// The groups of a cell, the stripes in each, and the encodings that have begun.
//
// Invariants:
//  1. `replacement` names the newest group of a family, which itself has none.
//  2. A column that has left the newest group of its family never returns to it.
//  3. A column counts a chunk for each of its shards, from `beginEncoding` or from the move of the
//     stripe until the deletion is confirmed.

package import Base

package struct StripeGroup: Keyed, Coded {
    /// Groups and replica sets take their identifiers from one counter.
    package let key: SetID
    package let groupClass: GroupClass
    package let columns: [SetID]
    /// The group to which the stripes must move.
    package fileprivate(set) var replacement: SetID?
    /// The slot in which the group was closed for good, because it was empty (E15).
    package fileprivate(set) var retired: Slot?
    /// The number of stripes, and of open encodings. A checkpoint omits both.
    package fileprivate(set) var stripes: UInt32 = 0
    fileprivate var encodings: UInt32 = 0

    package init(_ id: SetID, _ groupClass: GroupClass, columns: [SetID]) {
        (key, self.groupClass, self.columns) = (id, groupClass, columns)
    }

    package var code: ErasureCode { groupClass.code }
    var shardsPerColumn: UInt32 { stripes + encodings }
    package var takesStripes: Bool { replacement == nil && retired == nil }

    package func encode(into writer: inout ByteWriter) {
        writer.put(key, groupClass, columns, replacement, retired)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), reader.get(), columns: reader.get())
        (replacement, retired) = try (reader.get(), reader.get())
    }
}

package struct OpenEncoding: Keyed, Coded {
    /// The layer.
    package let key: ChunkID
    let stripe: StripeID
    package let group: SetID
    let session: SessionID
    /// The length of the layer.
    package let length: UInt32

    package func encode(into writer: inout ByteWriter) {
        writer.put(key, stripe, group, session, length)
    }
}

extension OpenEncoding {
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            key: reader.get(), stripe: reader.get(), group: reader.get(), session: reader.get(),
            length: reader.get())
    }
}

struct StripeEntry: Keyed, Coded {
    struct Key: Comparable, Sendable {
        var group: SetID
        let stripe: StripeID
        static func < (left: Key, right: Key) -> Bool {
            left.group != right.group ? left.group < right.group : left.stripe < right.stripe
        }
    }
    var key: Key
    let layer: ChunkID
    /// The volume under which the layer's length is reported, and that length.
    var volume: VolumeID
    let length: UInt32

    func encode(into writer: inout ByteWriter) {
        writer.put(key.group, key.stripe, layer, volume, length)
    }
}

extension StripeEntry {
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            key: Key(group: reader.get(), stripe: reader.get()), layer: reader.get(),
            volume: reader.get(), length: reader.get())
    }
}

package struct StripeTable: Sendable {
    package struct Settings: Hashable, Coded {
        /// The cell was on one machine when a code was last set, so servers count as hosts (E8).
        package var countsServers = false
        /// The cell was restored, and `meta discard` has not run since. No group ends (A6).
        package var keepsGroups = false

        package func encode(into writer: inout ByteWriter) {
            writer.put(countsServers, keepsGroups)
        }
    }
    private struct Link: Keyed, Comparable, Sendable {
        let owner: SetID
        let item: SetID
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            (left.owner, left.item) < (right.owner, right.item)
        }
    }
    /// Nil until the cell has had a code.
    package internal(set) var settings: Settings?
    package private(set) var groups = OrderedTable<StripeGroup>()
    package private(set) var encodings = OrderedTable<OpenEncoding>()
    private(set) var entries = OrderedTable<StripeEntry>()

    // Derived from the tables above.
    private var groupsByColumn = OrderedTable<Link>()
    private var groupsByReplacement = OrderedTable<Link>()
    private var stripesByCode: [ErasureCode: Int] = [:]
    /// The length of the coded layers. A volume's entry excludes nested volumes.
    private(set) var bytesByVolume: [VolumeID: UInt64] = [:]
    package private(set) var bytes: UInt64 = 0
    package private(set) var columnCount = 0
    /// The columns that have got a shard, once for each, until the master state has counted them.
    var uncounted: [SetID] = []

    // MARK: Queries

    package var count: Int { entries.count }
    package subscript(group: SetID) -> StripeGroup? { groups[group] }
    package var codesInUse: [ErasureCode] { stripesByCode.filter { $1 > 0 }.keys.sorted() }

    package func groups(listing column: SetID) -> [StripeGroup] {
        groups(of: column, in: groupsByColumn)
    }
    package func groups(replacedBy newest: SetID) -> [StripeGroup] {
        groups(of: newest, in: groupsByReplacement)
    }
    private func groups(of owner: SetID, in index: OrderedTable<Link>) -> [StripeGroup] {
        index.elements(from: Link(owner: owner, item: .none)).prefix { $0.owner == owner }
            .compactMap { groups[$0.item] }
    }

    /// Whether no stripe is in the group, and none is on its way there.
    package func isUnused(_ group: StripeGroup) -> Bool {
        group.stripes == 0 && group.encodings == 0
            && groups(replacedBy: group.key).allSatisfy { $0.stripes == 0 }
    }

    package func contains(_ stripe: StripeID, in group: SetID) -> Bool {
        entries.contains(StripeEntry.Key(group: group, stripe: stripe))
    }

    /// The layer of the group's first stripe after `last`.
    package func layer(in group: SetID, after last: StripeID) -> ChunkID? {
        let first = StripeEntry.Key(group: group, stripe: StripeID(rawValue: last.rawValue + 1))
        var rest = entries.elements(from: first)
        return rest.next().flatMap { $0.key.group == group ? $0.layer : nil }
    }

    /// Whether a stripe, an encoding or a rebuild needs a shard.
    func needs(_ shard: LayoutChunk) -> Bool {
        let id = shard.chunk.stripe
        return groups(listing: shard.set).contains { group in
            ([group] + groups(replacedBy: group.key)).contains { contains(id, in: $0.key) }
                || group.encodings > 0 && encodings.contains { $0.stripe == id }
        }
    }

    // MARK: Groups

    mutating func add(_ group: StripeGroup) {
        groups.insert(group)
        for column in group.columns {
            if groups(listing: column).isEmpty { columnCount += 1 }
            groupsByColumn.insert(Link(owner: column, item: group.key))
        }
        if let newest = group.replacement {
            groupsByReplacement.insert(Link(owner: newest, item: group.key))
        }
    }

    mutating func replace(_ old: SetID, with new: StripeGroup) {
        add(new)
        for id in [old] + groups(replacedBy: old).map(\.key) {
            groups.update(id) { $0.replacement = new.key }
            groupsByReplacement.remove(Link(owner: old, item: id))
            groupsByReplacement.insert(Link(owner: new.key, item: id))
        }
    }

    mutating func retire(_ group: SetID, in slot: Slot) {
        groups.update(group) { $0.retired = slot }
    }

    /// Returns the columns that no other group lists.
    mutating func remove(_ group: StripeGroup) -> [SetID] {
        groups.remove(group.key)
        if let newest = group.replacement {
            groupsByReplacement.remove(Link(owner: newest, item: group.key))
        }
        for id in group.columns { groupsByColumn.remove(Link(owner: id, item: group.key)) }
        let ended = group.columns.filter { groups(listing: $0).isEmpty }
        columnCount -= ended.count
        return ended
    }

    // MARK: Encodings and stripes

    mutating func add(_ encoding: OpenEncoding) {
        encodings.insert(encoding)
        groups.update(encoding.group) { $0.encodings += 1 }
    }

    @discardableResult mutating func removeEncoding(of layer: ChunkID) -> OpenEncoding? {
        guard let encoding = encodings.remove(layer) else { return nil }
        groups.update(encoding.group) { $0.encodings -= 1 }
        return encoding
    }

    /// Ends the open encoding of a layer, if it has one, and deletes its shards.
    mutating func cancelEncoding(of layer: ChunkID, _ chunks: inout ChunkMap) {
        guard let encoding = removeEncoding(of: layer) else { return }
        delete(encoding.stripe, from: groups[encoding.group]?.columns ?? [], &chunks)
    }

    mutating func add(_ entry: StripeEntry) {
        entries.insert(entry)
        count(entry, &+)
    }

    @discardableResult mutating func remove(_ key: StripeEntry.Key) -> StripeEntry? {
        guard let entry = entries.remove(key) else { return nil }
        count(entry, &-)
        return entry
    }

    private mutating func count(_ entry: StripeEntry, _ apply: (UInt64, UInt64) -> UInt64) {
        let own = apply(bytesByVolume[entry.volume] ?? 0, UInt64(entry.length))
        bytesByVolume[entry.volume] = own == 0 ? nil : own
        bytes = apply(bytes, UInt64(entry.length))
        guard let group = groups[entry.key.group] else { return }
        groups.update(group.key) { $0.stripes = UInt32(apply(UInt64($0.stripes), 1)) }
        stripesByCode[group.code] = Int(apply(UInt64(stripesByCode[group.code] ?? 0), 1))
    }

    /// Deletes a stripe, including the shards that a rebuild may have written (E14).
    mutating func release(_ key: StripeEntry.Key, _ chunks: inout ChunkMap) {
        guard remove(key) != nil, let group = groups[key.group] else { return }
        let rebuilt = newColumns(for: group)
        uncounted += rebuilt
        delete(key.stripe, from: group.columns + rebuilt, &chunks)
    }

    /// Moves a stripe to the replacement of its group, and deletes the shards that it leaves.
    mutating func move(_ key: StripeEntry.Key, _ chunks: inout ChunkMap) {
        guard let old = groups[key.group], let new = old.replacement.flatMap({ groups[$0] }),
            var entry = remove(key)
        else { return }
        entry.key.group = new.key
        add(entry)
        uncounted += newColumns(for: old)
        delete(key.stripe, from: old.columns.filter { !new.columns.contains($0) }, &chunks)
    }

    /// The columns to which a rebuild of the group's stripes writes.
    package func newColumns(for group: StripeGroup) -> [SetID] {
        group.replacement.flatMap { groups[$0] }?.columns.filter { !group.columns.contains($0) }
            ?? []
    }

    private func delete(_ stripe: StripeID, from columns: [SetID], _ chunks: inout ChunkMap) {
        for column in columns {
            chunks.release(LayoutChunk(chunk: ChunkID(shardOf: stripe, in: column), set: column))
        }
    }

    /// Whether every reference between the tables has its target.
    var isConsistent: Bool {
        groups.allSatisfy { group in
            group.columns.count == group.code.width
                && group.replacement.map {
                    groups[$0]?.groupClass == group.groupClass && groups[$0]?.replacement == nil
                } ?? true
        } && encodings.allSatisfy { groups.contains($0.group) }
    }
}

extension StripeTable.Settings {
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(countsServers: reader.get(), keepsGroups: reader.get())
    }
}
