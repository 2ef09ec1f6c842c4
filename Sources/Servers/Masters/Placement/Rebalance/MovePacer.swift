// The rate limits of a rebalance plan. A move runs at full speed, so the limits apply to the times
// at which moves begin.

package import Base

package struct MovePacer: Sendable {
    private static let slowest = Limits.balanceRate
    private static let fastest: UInt64 = 80 << 20
    private static let fillSeconds: UInt64 = 2 * 86_400

    /// The bytes per second that a disk sends or receives for automatic plans. The rate fills the
    /// disk in two days, within limits.
    package static func automaticRate(of disk: ClusterView.Disk) -> UInt64 {
        min(max(disk.capacity / fillSeconds, slowest), fastest)
    }

    private var plan: UInt64 = 0
    /// The earliest time of the next move in the cell, and on each disk.
    private var next = Instant.zero
    private var nextByDisk: [DiskID: Instant] = [:]

    package init() {}

    /// Whether a move between these disks may begin.
    package func allows(_ disks: [DiskID], in plan: UInt64, now: Instant) -> Bool {
        plan != self.plan || now >= next && disks.allSatisfy { now >= nextByDisk[$0] ?? now }
    }

    /// Accounts for a move that begins now. `limited` are the disks whose own rate applies.
    package mutating func begin(
        bytes: UInt64, limited: [ClusterView.Disk], in plan: Rebalance, now: Instant
    ) {
        if plan.id != self.plan { (self.plan, next, nextByDisk) = (plan.id, now, [:]) }
        // The leader starts a move a little after it is allowed. That delay is not lost.
        func end(after start: Instant, rate: UInt64) -> Instant {
            let nanoseconds = min(UInt128(bytes) * 1_000_000_000 / UInt128(rate), 1 << 60)
            let delay = min(now - start, .seconds(10))
            return now + Interval(nanoseconds: Int64(nanoseconds) - delay.nanoseconds)
        }
        if plan.bytesPerSecond > 0 { next = end(after: next, rate: plan.bytesPerSecond) }
        for disk in limited {
            let rate = Self.automaticRate(of: disk)
            nextByDisk[disk.id] = end(after: nextByDisk[disk.id] ?? now, rate: rate)
        }
    }
}
