// The state of each disk as of the last round. Reviews of sets read this state, so a set's
// condition can become outdated only through a change that `observe` returns.

import Base
import MasterState

struct DiskWatch: Sendable {
    /// Which sets of a disk need a review.
    enum Change { case none, strays, all }

    private struct Status: Equatable, Sendable {
        var server: ServerID
        var incarnation: Incarnation
        var isUp: Bool
        var isDraining: Bool
        var isGone = false
    }
    private struct Entry: Sendable {
        var status: Status
        var downSince: Instant?
        var isCrowded: Bool
    }
    private var entries: [DiskID: Entry] = [:]
    /// Rises whenever a disk changes.
    private(set) var generation: UInt64 = 0

    var isEmpty: Bool { entries.isEmpty }
    func isUp(_ disk: DiskID) -> Bool { entries[disk]?.status.isUp ?? false }
    /// It is so full that its stray replicas are not retained (C14).
    func isCrowded(_ disk: DiskID) -> Bool { entries[disk]?.isCrowded ?? false }
    func downSince(_ disk: DiskID) -> Instant? { entries[disk]?.downSince }
    /// It has been down for so long that it leaves its sets.
    func isGone(_ disk: DiskID, now: Instant) -> Bool {
        downSince(disk).map { now - $0 >= Limits.eviction } ?? false
    }

    /// `isExpected`: the disk is down, but its server still has time to find this leader.
    mutating func observe(
        _ disk: DiskRecord, isUp: Bool, isExpected: Bool, isDraining: Bool, isCrowded: Bool,
        now: Instant
    ) -> Change {
        let old = entries[disk.id]
        let downSince = isUp || isExpected ? nil : old?.downSince ?? now
        let status = Status(
            server: disk.server, incarnation: disk.incarnation, isUp: isUp, isDraining: isDraining,
            isGone: downSince.map { now - $0 >= Limits.eviction } ?? false)
        entries[disk.id] = Entry(status: status, downSince: downSince, isCrowded: isCrowded)
        guard status != old?.status else { return isCrowded == old?.isCrowded ? .none : .strays }
        generation += 1
        return .all
    }

    /// Forgets the disks that the log no longer has.
    mutating func prune(to cluster: ClusterMap) {
        guard entries.count > cluster.diskCount else { return }
        entries = entries.filter { cluster.disk($0.key) != nil }
    }
}
