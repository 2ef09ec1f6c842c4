// Running totals over all sets.
//
// Invariant: each total is the sum of the stored contributions. Sums wrap, so no report of a chunk
// server can make them trap.

import Base
import MasterState
import Wire

struct SetTotals: Sendable {
    /// One set's contribution to the totals.
    private struct Entry: Sendable {
        var stored: UInt64 = 0
        var repairBytes: UInt64 = 0
        /// When the set's repair stops waiting for a disk; zero if it does not wait.
        var repairStart = Instant.zero
        /// The set's member count, or 0 if the set is not counted yet.
        var members: UInt8 = 0
        var progress: UInt8 = 0
        var isOpen = false
        var hasFixedGoal = false
    }
    /// Contributions that few sets have. They are stored separately to keep `Entry` small.
    private struct Extra: Sendable {
        var strays: [CopyStatus]
        var copyRate: UInt64
        var target: DiskID?
    }
    /// Entries are allocated in pages, so that growth never copies them.
    private static let pageLength: UInt64 = 1_024

    /// The entries, paged by set ID. IDs are consecutive, except for a gap after each restore.
    private var pages: [UInt64: [Entry]] = [:]
    private var extras: [SetID: Extra] = [:]
    private var contentBytes: UInt64 = 0
    private var openSets: UInt64 = 0
    private var progress: UInt64 = 0
    private var setsByMembers: [UInt64] = []
    private var strayBytes: [DiskID: UInt64] = [:]
    private var targets: [DiskID: Set<SetID>] = [:]
    /// The number of sets whose repair waits for a missing disk, keyed by the end of the wait.
    private var repairStarts: [Instant: UInt64] = [:]
    /// The number of sets in the totals.
    var count: Int { Int(setsByMembers.reduce(0, +)) }
    private(set) var repairBytes: UInt64 = 0
    private(set) var copyRate: UInt64 = 0

    /// Adds a set to the totals, replacing its previous values.
    mutating func put(
        _ set: SetStatus, goal: Redundancy, repairBytes: UInt64 = 0, copyRate: UInt64 = 0,
        now: Instant = .zero
    ) {
        let members = set.configuration.members.count
        let entry = Entry(
            stored: set.stored, repairBytes: repairBytes,
            repairStart: set.repairWait.map { now + .seconds(Int64($0)) } ?? .zero,
            members: UInt8(clamping: members), progress: set.task.map { 1 &+ $0.percent } ?? 0,
            isOpen: set.isServing && !set.isFull, hasFixedGoal: set.configuration.goal != 0)
        // A former member of an under-replicated set may rejoin it, so it is not a stray.
        let strays =
            set.configuration.goal(or: goal).isShort(members)
            ? [] : set.strays.filter { $0.stored > 0 }
        let isPlain = strays.isEmpty && copyRate == 0 && set.task?.to == nil
        let extra = isPlain ? nil : Extra(strays: strays, copyRate: copyRate, target: set.task?.to)
        replace(set.id, entry, extra)
    }

    /// Does the same for a serving set that has no task and no stray replica.
    mutating func put(plain set: SetState) {
        let entry = Entry(
            stored: set.replicas.reduce(0) { max($0, $1.stored) },
            members: UInt8(clamping: set.replicas.count), isOpen: !set.record.isFull,
            hasFixedGoal: set.record.configuration.goal != 0)
        replace(set.id, entry, nil)
    }

    mutating func remove(_ set: SetID) { replace(set, Entry(), nil) }

    /// Reduces the content of a column to its share of the data shards.
    mutating func scale(_ column: SetID, to code: ErasureCode) {
        let (page, index) = column.rawValue.quotientAndRemainder(dividingBy: Self.pageLength)
        guard var entry = pages[page]?[Int(index)] else { return }
        entry.stored = entry.stored / UInt64(code.width) * UInt64(code.data)
        replace(column, entry, extras[column])
    }

    private mutating func replace(_ set: SetID, _ entry: Entry, _ extra: Extra?) {
        let (page, index) = set.rawValue.quotientAndRemainder(dividingBy: Self.pageLength)
        var old = entry
        swap(
            &old,
            &pages[page, default: Array(repeating: Entry(), count: Int(Self.pageLength))][
                Int(index)])
        add(old, sign: .max)
        add(entry, sign: 1)
        if let old = extras.removeValue(forKey: set) {
            add(old, sign: .max)
            if let disk = old.target {
                targets[disk]?.remove(set)
                if targets[disk]?.isEmpty == true { targets[disk] = nil }
            }
        }
        guard let extra else { return }
        extras[set] = extra
        add(extra, sign: 1)
        if let disk = extra.target { targets[disk, default: []].insert(set) }
    }

    /// Adds a set's values to the totals. `sign` is 1 to add, or `.max` (wrapping -1) to subtract.
    private mutating func add(_ entry: Entry, sign: UInt64) {
        guard entry.members > 0 else { return }
        contentBytes &+= sign &* entry.stored
        repairBytes &+= sign &* entry.repairBytes
        progress &+= sign &* UInt64(entry.progress)
        if entry.isOpen { openSets &+= sign }
        while setsByMembers.count <= entry.members { setsByMembers.append(0) }
        setsByMembers[entry.hasFixedGoal ? 0 : Int(entry.members)] &+= sign
        if entry.repairStart > .zero { repairStarts.add(sign, to: entry.repairStart) }
    }
    private mutating func add(_ extra: Extra, sign: UInt64) {
        copyRate &+= sign &* extra.copyRate
        for copy in extra.strays { strayBytes.add(sign &* copy.stored, to: copy.disk) }
    }

    /// The seconds until no repair waits for a missing disk.
    func repairWait(now: Instant) -> UInt32 {
        repairStarts.keys.max().map { (max($0, now) - now).wholeSeconds } ?? 0
    }

    /// The sets whose task has the disk as its target.
    func sets(targeting disk: DiskID) -> Set<SetID> { targets[disk] ?? [] }

    /// Returns the totals as a summary. `members` has the number of sets on each disk.
    func summary(members: [DiskID: Int], uncounted: Int) -> SetSummary {
        let disks = Set(members.filter { $0.value > 0 }.keys).union(strayBytes.keys).sorted()
        let sizes = setsByMembers.lastIndex { $0 > 0 }.map { $0 + 1 } ?? 0
        return SetSummary(
            contentBytes: contentBytes, openSets: openSets,
            setsByMembers: Array(setsByMembers.prefix(sizes)), progress: progress,
            uncounted: UInt64(uncounted),
            disks: disks.prefix(SetSummary.diskLimit).map {
                DiskSets(
                    disk: $0, sets: UInt32(clamping: members[$0] ?? 0),
                    strayBytes: strayBytes[$0] ?? 0)
            })
    }
}

extension Dictionary where Value == UInt64 {
    /// Adds `amount` to the key's value, and removes the key if the wrapping sum is 0.
    fileprivate mutating func add(_ amount: UInt64, to key: Key) {
        let sum = (self[key] ?? 0) &+ amount
        self[key] = sum == 0 ? nil : sum
    }
}
