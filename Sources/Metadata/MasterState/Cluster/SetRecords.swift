// The records of all replica sets, and their indexes. A cell of 10 PB has millions of sets, so no
// operation visits all of them, and a set has no heap allocation of its own.
//
// Invariants:
//  1. Every set is listed in exactly one copyset, the one of its members. No copyset is empty.
//  2. The indexes are derived from the records. Checkpoints and the digest contain only the
//     records.

import Base
import FileTree

/// An entry of an index from one identifier to several others.
struct IndexEntry<Owner: Identifier, Item: Identifier>: Keyed, Comparable, Sendable {
    let owner: Owner
    let item: Item
    var key: Self { self }

    static func < (left: Self, right: Self) -> Bool {
        left.owner != right.owner ? left.owner < right.owner : left.item < right.item
    }
}

extension OrderedTable {
    /// The items of one owner, in ascending order.
    func items<Owner, Item>(of owner: Owner) -> some Sequence<Item>
    where Element == IndexEntry<Owner, Item> {
        // A key path of a generic type would be instantiated at run time, on every call.
        elements(from: IndexEntry(owner: owner, item: Item(rawValue: 0))).lazy
            .prefix { $0.owner == owner }.map { $0.item }
    }
}

struct SetRecords: Sendable {
    /// A `SetRecord` in 64 bytes. Both arrays usually share their storage with the copyset.
    struct Packed: Keyed, Sendable {
        let key: SetID
        fileprivate let epoch: Epoch
        fileprivate let members: [DiskID]
        fileprivate let incarnations: [Incarnation]
        fileprivate var number: RecordNumber
        /// Counts as zero unless `trashGeneration` is the current one.
        fileprivate let memberLeft: Timestamp
        fileprivate let trashGeneration: UInt32
        fileprivate var chunks: UInt32
        /// The index of the primary in the lower half, and the medium or 0 in the upper half.
        fileprivate let places: UInt8
        /// `minMembers` in the lower half, and the fixed goal in the upper half.
        fileprivate let sizes: UInt8
        fileprivate let acceptsLoss: Bool
        fileprivate let isLost: Bool
        fileprivate let lacksWrites: Bool
        fileprivate var isNumberWaived: Bool
        fileprivate var isFull: Bool
        fileprivate let isColumn: Bool

        fileprivate var primary: DiskID { members[Int(places & 0x0F)] }
        fileprivate var medium: Medium? { Medium(rawValue: places >> 4) }
        fileprivate var minMembers: UInt8 { sizes & 0x0F }
        fileprivate var goal: UInt8 { sizes >> 4 }
        /// A set with a fixed goal says nothing about the cell's goal.
        fileprivate var width: Int {
            goal == 0 ? max(members.count, min(Int(minMembers), Limits.members)) : 0
        }
    }

    private struct Entry: Keyed, Sendable {
        let key: SetID
    }

    /// The sets that have the same members.
    private struct Copyset: Keyed, Sendable {
        struct Key: Comparable, Sendable {
            let members: [DiskID]
            static func < (left: Key, right: Key) -> Bool {
                for index in 0..<min(left.members.count, right.members.count)
                where left.members[index] != right.members[index] {
                    return left.members[index] < right.members[index]
                }
                return left.members.count < right.members.count
            }
        }
        let key: Key
        /// The incarnations of the set that was added last, for the next one to share.
        var incarnations: [Incarnation] = []
        var sets = OrderedTable<Entry>()
    }

    /// Rises whenever a set loses data. Masters agree only on whether it is zero.
    var losses = 0
    /// The number of sets that have a medium.
    private(set) var mediumCount = 0
    private(set) var packed = OrderedTable<Packed>()
    private var copysets = OrderedTable<Copyset>()
    private var copysetsByDisk: [DiskID: [[DiskID]]] = [:]
    private var countsByDisk: [DiskID: Int] = [:]
    private var open = OrderedTable<Entry>()
    /// The sets that have unconfirmed deletions or truncations, by primary.
    private var withOrders = OrderedTable<IndexEntry<DiskID, SetID>>()
    /// The number of sets of each width.
    private var widths = [Int](repeating: 0, count: Limits.members + 1)
    /// Rises whenever `memberLeft` is cleared in all sets.
    private var trashGeneration: UInt32 = 0

    // MARK: Queries

    var count: Int { packed.count }
    var openIDs: [SetID] { open.map(\.key) }
    /// The highest number of members or of required members of any set; 0 without sets.
    var widest: Int { widths.lastIndex { $0 > 0 } ?? 0 }

    func count(on disk: DiskID) -> Int { countsByDisk[disk] ?? 0 }
    func contains(_ id: SetID) -> Bool { packed.contains(id) }
    func isColumn(_ id: SetID) -> Bool? { packed[id]?.isColumn }
    subscript(id: SetID) -> SetRecord? { if let set = packed[id] { unpack(set) } else { nil } }
    func setClass(of id: SetID) -> SetClass? {
        packed[id].map { SetClass(goal: $0.goal, medium: $0.medium) }
    }
    /// Whether a set has this class, and can take `count` more chunks.
    func accepts(_ count: Int, in id: SetID, of wanted: SetClass) -> Bool {
        guard let set = packed[id] else { return false }
        return set.goal == wanted.goal && set.medium == wanted.medium && !set.isLost
            && !set.isColumn
            && Int(set.chunks) + count <= Limits.setChunks
    }

    func unpack(_ set: Packed) -> SetRecord {
        var configuration = SetConfiguration(
            set: set.key, epoch: set.epoch, primary: set.primary, members: set.members,
            minMembers: set.minMembers)
        configuration.acceptsLoss = set.acceptsLoss
        configuration.isLost = set.isLost
        configuration.goal = set.goal
        return SetRecord(
            configuration: configuration, incarnations: set.incarnations, isFull: set.isFull,
            chunks: set.chunks, number: set.number, isNumberWaived: set.isNumberWaived,
            lacksWrites: set.lacksWrites, isColumn: set.isColumn, medium: set.medium,
            memberLeft: set.trashGeneration == trashGeneration ? set.memberLeft : .zero)
    }

    /// The order depends on the history of this master, so no command may depend on it.
    func copysets(of disk: DiskID) -> [[DiskID]] { copysetsByDisk[disk] ?? [] }

    func ids(in members: [DiskID]) -> [SetID] {
        copysets[Copyset.Key(members: members)]?.sets.map(\.key) ?? []
    }
    func ids(on disk: DiskID) -> [SetID] { copysets(of: disk).flatMap(ids(in:)).sorted() }
    func idsWithOrders(ledBy disk: DiskID) -> some Sequence<SetID> { withOrders.items(of: disk) }

    // MARK: Changes

    /// Adds or replaces a record. Its primary must be one of its members.
    mutating func put(_ record: SetRecord) {
        let (id, configuration) = (record.key, record.configuration)
        guard let primaryIndex = configuration.members.firstIndex(of: configuration.primary) else {
            preconditionFailure("the primary is a member")
        }
        let old = packed[id]
        if old?.members != configuration.members {
            for disk in configuration.members { countsByDisk[disk, default: 0] += 1 }
        }
        if let old {
            count(old, -1)
            if old.members != configuration.members { leaveCopyset(old) }
            if withOrders.remove(IndexEntry(owner: old.primary, item: id)) != nil {
                withOrders.insert(IndexEntry(owner: configuration.primary, item: id))
            }
        }
        let shared = joinCopyset(record)
        let new = Packed(
            key: id, epoch: configuration.epoch, members: shared.members,
            incarnations: shared.incarnations, number: record.number, memberLeft: record.memberLeft,
            trashGeneration: trashGeneration, chunks: record.chunks,
            places: UInt8(primaryIndex) | (record.medium?.rawValue ?? 0) << 4,
            sizes: configuration.minMembers & 0x0F | configuration.goal << 4,
            acceptsLoss: configuration.acceptsLoss, isLost: configuration.isLost,
            lacksWrites: record.lacksWrites, isNumberWaived: record.isNumberWaived,
            isFull: record.isFull, isColumn: record.isColumn)
        packed.insert(new)
        if new.isLost && old?.isLost != true || new.lacksWrites && old == nil { losses += 1 }
        count(new, 1)
        index(id, isFull: record.isFull)
    }

    private mutating func count(_ set: Packed, _ step: Int) {
        widths[set.width] += step
        if set.medium != nil { mediumCount += step }
    }

    mutating func remove(_ id: SetID) {
        setHasOrders(id, false)
        guard let old = packed.remove(id) else { return }
        count(old, -1)
        open.remove(id)
        leaveCopyset(old)
    }

    /// Returns the record's arrays in shared storage.
    private mutating func joinCopyset(_ record: SetRecord)
        -> (members: [DiskID], incarnations: [Incarnation])
    {
        let key = Copyset.Key(members: record.configuration.members)
        func join(_ copyset: inout Copyset) -> ([DiskID], [Incarnation]) {
            copyset.sets.insert(Entry(key: record.key))
            if copyset.incarnations != record.incarnations {
                copyset.incarnations = record.incarnations
            }
            return (copyset.key.members, copyset.incarnations)
        }
        if let shared = copysets.update(key, join) { return shared }
        var copyset = Copyset(key: key)
        let shared = join(&copyset)
        copysets.insert(copyset)
        for disk in key.members { copysetsByDisk[disk, default: []].append(key.members) }
        return shared
    }

    private mutating func leaveCopyset(_ set: Packed) {
        for disk in set.members {
            countsByDisk[disk] = count(on: disk) > 1 ? count(on: disk) - 1 : nil
        }
        let key = Copyset.Key(members: set.members)
        let isEmpty = copysets.update(key) { copyset in
            copyset.sets.remove(set.key)
            return copyset.sets.isEmpty
        }
        guard isEmpty == true else { return }
        copysets.remove(key)
        for disk in set.members {
            copysetsByDisk[disk]?.removeOne(set.members)
            if copysetsByDisk[disk]?.isEmpty == true { copysetsByDisk[disk] = nil }
        }
    }

    private mutating func index(_ id: SetID, isFull: Bool) {
        if isFull { open.remove(id) } else { open.insert(Entry(key: id)) }
    }

    /// Returns false if the set does not exist.
    mutating func setFull(_ id: SetID, _ isFull: Bool) -> Bool {
        guard packed.update(id, { $0.isFull = isFull }) != nil else { return false }
        index(id, isFull: isFull)
        return true
    }

    mutating func addChunks(_ count: Int, to id: SetID) {
        packed.update(id) { $0.chunks = UInt32(Int($0.chunks) + count) }
    }
    mutating func raiseNumber(_ known: SetNumber) {
        packed.update(known.set) {
            if known.number > $0.number { ($0.number, $0.isNumberWaived) = (known.number, false) }
        }
    }
    mutating func setHasOrders(_ id: SetID, _ hasOrders: Bool) {
        guard let primary = packed[id]?.primary else { return }
        let entry = IndexEntry(owner: primary, item: id)
        if hasOrders { withOrders.insert(entry) } else { withOrders.remove(entry) }
    }

    /// Clears `memberLeft` in every set, in constant time.
    mutating func clearMemberLeft() { trashGeneration &+= 1 }
}
