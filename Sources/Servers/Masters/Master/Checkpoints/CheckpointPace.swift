// Divides a master's time between a checkpoint and its clients (M24).
//
// An idle master encodes without a pause. A master with clients pauses after each small slice, so
// its event loop polls the sockets in between. The slices grow with the load, as the turns do.

import Base

struct CheckpointPace: Sendable {
    private static let smallSlice = 128
    private static let period = Interval.microseconds(250)
    /// A master is idle this long after its last request or entry.
    private static let quietTime = Interval.milliseconds(20)
    /// A create has about 100 bytes and adds three items, so the encoder outruns the log.
    private static let bytesPerItem = 8
    private static let largestSlice = 16 * Limits.checkpointItems

    private var idleFrom = Instant.zero
    /// The size of the requests and entries since the last slice.
    private var served = 0
    private(set) var nextSlice = Instant.zero

    /// Counts a client's request, or an applied entry.
    mutating func noteWork(bytes: Int, now: Instant) {
        idleFrom = now + Self.quietTime
        served = min(served + bytes, Self.largestSlice * Self.bytesPerItem)
    }

    /// The number of items to encode in this turn.
    mutating func takeSlice(now: Instant) -> Int {
        guard now >= nextSlice else { return 0 }
        let earned = exchange(&served, with: 0) / Self.bytesPerItem
        guard now < idleFrom else { return Limits.checkpointItems }
        nextSlice = now + Self.period
        return Self.smallSlice + earned
    }
}
