// The state of each disk as of the last round. Reviews read this state instead of live reports.
// `observe` returns every change, so the caller knows which sets to review again.

import Base
import MasterState

struct DiskWatch: Sendable {
    /// Which sets of a disk need a review.
    enum Change { case none, strays, all }

    /// Whether a disk that is not known to be up may still return.
    enum Prospect: Sendable {
        /// The disk's server has not reported to this leader, but is within its grace period.
        case unheard
        case awaited
        /// The disk has been down for longer than the repair delay.
        case overdue
        /// The disk's server runs without the disk, or another server has replaced it.
        case lost
    }

    private struct Status: Equatable, Sendable {
        var server: ServerID
        var incarnation: Incarnation
        var isUp: Bool
        var isDraining: Bool
        var isGone = false
        var isLost = false
    }
    private struct Entry: Sendable {
        var status: Status
        var downSince: Instant?
        var isCrowded: Bool
    }
    private var entries: [DiskID: Entry] = [:]
    /// A counter that rises whenever the status of a disk changes.
    private(set) var generation: UInt64 = 0

    /// The disks whose servers have yet to report to this leader. `awaited` has these disks, and
    /// the down disks that may still return.
    private(set) var unheard: Set<DiskID> = []
    private(set) var awaited: Set<DiskID> = []

    var isEmpty: Bool { entries.isEmpty }
    func isUp(_ disk: DiskID) -> Bool { entries[disk]?.status.isUp ?? false }
    /// Whether the disk is so full that its stray replicas are not retained (C14).
    func isCrowded(_ disk: DiskID) -> Bool { entries[disk]?.isCrowded ?? false }
    func isLost(_ disk: DiskID) -> Bool { entries[disk]?.status.isLost ?? false }
    /// Whether the disk has been down long enough to be evicted from its sets.
    func isGone(_ disk: DiskID, now: Instant) -> Bool {
        entries[disk]?.downSince.map { now - $0 >= Limits.eviction } ?? false
    }

    /// Records a disk's state, and returns which of its sets need a review. `prospect` is nil for a
    /// disk that has reported and is up.
    mutating func observe(
        _ disk: DiskRecord, isUp: Bool, prospect: Prospect?, isDraining: Bool, isCrowded: Bool,
        now: Instant
    ) -> Change {
        let old = entries[disk.id]
        if prospect != nil || !awaited.isEmpty {
            unheard.remove(disk.id)
            awaited.remove(disk.id)
            if prospect == .unheard { unheard.insert(disk.id) }
            if prospect == .unheard || prospect == .awaited { awaited.insert(disk.id) }
        }
        let downSince = isUp || prospect == .unheard ? nil : old?.downSince ?? now
        let status = Status(
            server: disk.server, incarnation: disk.incarnation, isUp: isUp, isDraining: isDraining,
            isGone: downSince.map { now - $0 >= Limits.eviction } ?? false,
            isLost: prospect == .lost)
        entries[disk.id] = Entry(status: status, downSince: downSince, isCrowded: isCrowded)
        guard status != old?.status else { return isCrowded == old?.isCrowded ? .none : .strays }
        generation += 1
        return .all
    }

    /// Forgets the disks that the log no longer has.
    mutating func prune(to cluster: ClusterMap) {
        guard entries.count > cluster.diskCount else { return }
        entries = entries.filter { cluster.disk($0.key) != nil }
        unheard.formIntersection(entries.keys)
        awaited.formIntersection(entries.keys)
    }
}
