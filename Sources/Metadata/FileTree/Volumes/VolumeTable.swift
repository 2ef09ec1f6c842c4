// The volumes of a cell, their nesting and their usage.
//
// Invariants:
//  1. The parents of a volume form a chain that ends with `.none`.
//  2. Usage and reservations include nested volumes. They are derived, and a checkpoint omits them.

package import Base

/// The counters that identify volumes, barriers, conversions and removed names.
struct VolumeCounters: Hashable, Coded {
    var volume = VolumeID.none
    var barrier = BarrierNumber.none
    var barrierTime = Timestamp.zero
    var conversion: UInt32 = 0
    var deleted: UInt64 = 0
    /// The log time of the last forward jump of the clock.
    var clockJump = Timestamp.zero
    /// The path of the hard link that cancelled the last conversion.
    var conflict: [UInt8]?

    init() {}
    func encode(into writer: inout ByteWriter) {
        writer.put(volume, barrier, barrierTime, conversion, deleted, clockJump, conflict)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        (volume, barrier, barrierTime) = try (reader.get(), reader.get(), reader.get())
        (conversion, deleted) = try (reader.get(), reader.get())
        (clockJump, conflict) = try (reader.get(), reader.get())
    }
}

/// Whether a volume has room for more data.
package enum QuotaVerdict: Hashable, Sendable {
    case fits
    case exceeds
    /// The data fits once the leases in this volume have returned their allowances.
    case blocked(VolumeID)
}

package struct VolumeTable: Sendable {
    struct Entry: Keyed, Sendable {
        var volume: Volume
        var used = VolumeUsage.zero
        /// The allowances of write leases.
        var reserved = VolumeUsage.zero
        var key: VolumeID { volume.id }
    }
    private struct Root: Keyed, Sendable {
        var key: InodeID
        var volume: VolumeID
    }
    private(set) var entries = OrderedTable<Entry>()
    private var roots = OrderedTable<Root>()
    private(set) var index = VolumeIndex()
    var counters = VolumeCounters()
    var claims = ClaimTable()
    @Indirect var notes = OrderedTable<VolumeNotes>()
    @Indirect var ledger = MetadataLedger()
    var owners = OwnerLedger()
    var limits = OrderedTable<OwnerLimit>()

    // MARK: Queries

    package subscript(id: VolumeID) -> Volume? { entries[id]?.volume }
    /// All volumes that are not removed, in ascending order.
    package var all: [Volume] { entries.map(\.volume).filter { $0.state != .removed } }
    /// At most `limit` of those, after an identifier.
    package func all(after last: VolumeID, limit: Int) -> [Volume] {
        let rest = entries.elements(from: last).lazy.map { $0.volume }
        return Array(rest.filter { $0.id > last && $0.state != .removed }.prefix(limit))
    }
    /// The volumes with a scheduled snapshot that is due, the most overdue first.
    package func due(at time: Timestamp) -> [VolumeID] {
        index.volumes(.snapshot, in: 0...UInt64(clamping: time.nanoseconds))
    }
    /// The path of the hard link that cancelled the last conversion, if one did.
    package var conflict: [UInt8]? { counters.conflict }
    package func used(in id: VolumeID) -> VolumeUsage { entries[id]?.used ?? .zero }
    func volume(rootedAt inode: InodeID) -> VolumeID? { roots[inode]?.volume }

    /// The volume and those that enclose it, innermost first.
    func chain(_ id: VolumeID) -> some Sequence<Entry> {
        sequence(state: (entries, id)) { state in
            guard state.1 != .none, let entry = state.0[state.1] else { return nil }
            state.1 = entry.volume.parent
            return entry
        }
    }
    package func enclosing(_ id: VolumeID) -> [VolumeID] { chain(id).map { $0.key } }
    /// The volumes that lie directly in one, including removed ones.
    func children(of id: VolumeID) -> [VolumeID] {
        index.volumes(.nested, in: UInt64(id.rawValue)...UInt64(id.rawValue))
    }
    /// The volume and all that are nested in it, including removed ones.
    package func covered(by id: VolumeID) -> [VolumeID] {
        var (found, next) = ([id], 0)
        while next < found.count {
            found += children(of: found[next])
            next += 1
        }
        return found
    }
    /// Whether `inner` is `outer` or nested in it.
    package func covers(_ outer: VolumeID, _ inner: VolumeID) -> Bool {
        outer == inner || chain(inner).contains { $0.key == outer }
    }

    private func inherited<Value>(_ id: VolumeID, _ setting: (Volume) -> Value?) -> Value? {
        for entry in chain(id) {
            if let value = setting(entry.volume) { return value }
        }
        return nil
    }
    /// 0 means the cell's goal.
    package func goal(of id: VolumeID) -> UInt8 { setClass(of: id).goal }
    package func setClass(of id: VolumeID) -> SetClass {
        var (goal, media) = (UInt8?.none, Medium??.none)
        for entry in chain(id) {
            (goal, media) = (
                goal ?? entry.volume.settings.goal, media ?? entry.volume.storage.media
            )
        }
        return SetClass(goal: goal ?? 0, medium: media.flatMap(\.self))
    }
    /// Nil, and the media that volumes name.
    func media(_ topic: VolumeIndex.Topic) -> [Medium?] {
        [nil] + Medium.allCases.filter { index.contains(topic, UInt64($0.rawValue)) }
    }
    package func keepDeletedSeconds(in id: VolumeID) -> UInt32 {
        inherited(id) { $0.settings.keepDeletedSeconds } ?? VolumeSettings.defaultKeepDeletedSeconds
    }
    package func snapshotDirectory(in id: VolumeID) -> [UInt8] {
        inherited(id) { $0.settings.snapshotDirectory } ?? VolumeSettings.defaultSnapshotDirectory
    }
    /// `.max` means none.
    func metadataLimit(of id: VolumeID) -> UInt64 {
        inherited(id) { $0.supplement.metadataLimit } ?? .max
    }
    /// The last barrier that freezes files, of the volume or of one that encloses it.
    package func barrier(of id: VolumeID) -> BarrierNumber {
        chain(id).reduce(.none) { max($0, $1.volume.barrier) }
    }
    package func goalBarrier(of id: VolumeID) -> BarrierNumber {
        chain(id).reduce(.none) { max($0, $1.volume.goalBarrier) }
    }
    /// Whether the volume is part of a mirror that the session does not receive into.
    package func isReadOnly(_ id: VolumeID, for session: SessionID) -> Bool {
        chain(id).contains { $0.volume.mirror.map { $0.receiver != session } ?? false }
    }

    // MARK: Quotas

    /// What the tightest enclosing quota leaves, after allowances.
    func room(in id: VolumeID) -> VolumeUsage {
        chain(id).reduce(.unlimited) {
            $0.combined(with: $1.volume.settings.quota - (committed($1) + $1.reserved), min)
        }
    }
    package func verdict(on need: VolumeUsage, in id: VolumeID) -> QuotaVerdict {
        var verdict = QuotaVerdict.fits
        for entry in chain(id) {
            let free = entry.volume.settings.quota - committed(entry)
            guard free.covers(need) else { return .exceeds }
            if !(free - entry.reserved).covers(need) { verdict = .blocked(entry.key) }
        }
        return verdict
    }
    /// The size and the free part of the enclosing quotas with the least free bytes and files.
    package func tightestQuota(of id: VolumeID) -> (size: VolumeUsage, free: VolumeUsage) {
        var (size, free) = (VolumeUsage.unlimited, VolumeUsage.unlimited)
        for entry in chain(id) {
            let quota = entry.volume.settings.quota
            let left = quota - entry.used
            if left.bytes < free.bytes { (size.bytes, free.bytes) = (quota.bytes, left.bytes) }
            if left.files < free.files { (size.files, free.files) = (quota.files, left.files) }
        }
        return (size, free)
    }

    // MARK: Changes

    mutating func insert(_ volume: Volume) {
        entries.insert(Entry(volume: volume))
        index.replace(nil, with: volume)
        if volume.state == .converting || volume.state == .active {
            roots.insert(Root(key: volume.root, volume: volume.id))
        }
    }
    /// Only `setParent` may alter the parent.
    mutating func update(_ id: VolumeID, _ change: (inout Volume) -> Void) {
        let old = self[id]
        entries.update(id) { change(&$0.volume) }
        index.replace(old, with: self[id])
    }
    mutating func beginRemoval(of id: VolumeID) {
        if let root = self[id]?.root { roots.remove(root) }
        update(id) { $0.state = .removing }
    }
    mutating func forget(_ id: VolumeID) {
        notes.remove(id)
        owners.move(id, from: enclosing(id), to: [])
        index.replace(entries.remove(id)?.volume, with: nil)
    }

    mutating func setParent(of id: VolumeID, to parent: VolumeID) {
        guard let entry = entries[id] else { return }
        let barrier = barrier(of: id)
        owners.move(id, from: enclosing(entry.volume.parent), to: enclosing(parent))
        countNested(used: entry.used, reserved: entry.reserved, in: entry.volume.parent, &-)
        countNested(used: entry.used, reserved: entry.reserved, in: parent, &+)
        update(id) { ($0.parent, $0.barrier) = (parent, barrier) }
    }

    /// Adds to or subtracts from the totals. They wrap around, so that a recount gives the same.
    mutating func count(
        used: VolumeUsage = .zero, reserved: VolumeUsage = .zero, in id: VolumeID,
        _ apply: (UInt64, UInt64) -> UInt64
    ) {
        ledger.count(used: used, reserved: reserved, in: id, apply)
        countNested(used: used, reserved: reserved, in: id, apply)
    }
    /// Changes only the totals that include nested volumes.
    private mutating func countNested(
        used: VolumeUsage, reserved: VolumeUsage, in id: VolumeID,
        _ apply: (UInt64, UInt64) -> UInt64
    ) {
        var next = id
        while next != .none {
            let parent = entries.update(next) { entry in
                entry.used = entry.used.combined(with: used, apply)
                entry.reserved = entry.reserved.combined(with: reserved, apply)
                return entry.volume.parent
            }
            next = parent ?? .none
        }
    }
}

extension FileTree {
    /// Whether the cell has ever had a volume or a frozen chunk. Always false for a partial tree.
    package var hasVolumes: Bool { volumes.counters.volume != .none }
    package var lastBarrier: BarrierNumber { volumes.counters.barrier }
    /// The volume that has just passed a barrier.
    package func volume(ofBarrier number: BarrierNumber) -> VolumeID? {
        let value = UInt64(number.rawValue)
        return snapshots[number]?.volume ?? volumes.index.volumes(.barrier, in: value...value).first
    }
    /// The distinct goals of volumes, in ascending order.
    package var volumeGoals: [UInt8] {
        (1...Limits.volumeGoal).filter { volumes.index.contains(.goal, UInt64($0)) }
    }
    /// The classes that volumes may need, besides the cell's. Each goal is combined with each
    /// medium, because a nested volume can inherit either.
    package var setClasses: [SetClass] {
        let media = volumes.media(.medium)
        return ([0] + volumeGoals).flatMap { goal in media.map { SetClass(goal: goal, medium: $0) }
        }
        .filter { $0 != .cell }
    }

    /// The innermost volume that contains a live inode.
    package func volume(of inode: InodeID) -> VolumeID {
        inodes.find(inode).map { inodes[$0].volume } ?? .none
    }
    /// The class for new chunks of a file, or of the files in a directory.
    package func setClass(of inode: InodeID) -> SetClass {
        hasVolumes ? volumes.setClass(of: volume(of: inode)) : .cell
    }

    package func isVolumeRoot(_ inode: InodeID) -> Bool { volumes.volume(rootedAt: inode) != nil }
    /// Tells a partial tree the barrier of a write lease, with which it stamps new files.
    package mutating func learn(barrier: BarrierNumber) {
        volumes.counters.barrier = max(volumes.counters.barrier, barrier)
    }
}
