// Finds disks whose flushes stay slow, even if not slow enough for an eviction (C21).
//
// A disk reports a slowly decaying average. The average must rise again later, so a single
// long flush does not make a disk slow.

import Base
import Placement

struct SlowFlushes: Sendable {
    private struct Suspect: Sendable {
        var flushTime: UInt32
        var firstRise: Instant
        var isSlow = false
    }
    /// The flush time, in microseconds, at which a disk becomes a suspect. The disk is cleared when
    /// its flush time falls below half of this limit.
    private static let limit: UInt32 = 400_000
    private static let observationTime = Interval.seconds(5)

    private var suspects: [DiskID: Suspect] = [:]

    /// The slow disks, in ascending order.
    var disks: [DiskID] { suspects.filter(\.value.isSlow).keys.sorted() }

    /// Returns the disks that have become slow relative to the cell's lower quartile.
    mutating func observe(_ disks: [ClusterView.Disk], now: Instant) -> [DiskID] {
        let known = exchange(&suspects, with: [:])
        let late = disks.filter { $0.flushTime >= Self.limit / 2 && !$0.hasFailed }
        guard !late.isEmpty else { return [] }
        let times = disks.filter { !$0.hasFailed }.map(\.flushTime).sorted()
        let usual = times[(times.count - 1) / 4]
        var found: [DiskID] = []
        for disk in late where disk.flushTime / 4 > usual {
            let isOver = disk.flushTime >= Self.limit
            guard isOver || known[disk.id] != nil else { continue }
            var suspect = known[disk.id] ?? Suspect(flushTime: disk.flushTime, firstRise: now)
            if isOver, !suspect.isSlow, disk.flushTime > suspect.flushTime,
                now - suspect.firstRise >= Self.observationTime
            {
                suspect.isSlow = true
                found.append(disk.id)
            }
            suspect.flushTime = disk.flushTime
            suspects[disk.id] = suspect
        }
        return found
    }
}
