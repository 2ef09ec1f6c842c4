// Decides whether a disk is responsive enough for the event loop to submit reads to it (S15).
//
// Despite RWF_NOWAIT, io_submit waits while the device's queue is full, and the queue of a slow or
// hanging disk does fill up.

package import Base

package struct StallDetector: Sendable {
    /// A busy disk that completes nothing for this long has stalled. So has a submission.
    package static let limit = Interval.milliseconds(20)
    /// Stalled submissions take at most one part in this many of the loop's time.
    private static let pauseFactor: Int64 = 20

    private var outstanding = 0
    private var lastProgress = Instant.zero
    private var pausedUntil = Instant.zero

    package init() {}

    package func isResponsive(at now: Instant) -> Bool {
        now >= pausedUntil && (outstanding == 0 || now - lastProgress < Self.limit)
    }

    /// Records the start of any operation on the disk.
    package mutating func began(at now: Instant) {
        if outstanding == 0 { lastProgress = now }
        outstanding += 1
    }
    package mutating func ended(at now: Instant) {
        outstanding -= 1
        lastProgress = now
    }
    /// Records the duration of an io_submit.
    package mutating func submitted(from start: Instant, to end: Instant) {
        guard end - start >= Self.limit else { return }
        pausedUntil = end + Interval(nanoseconds: (end - start).nanoseconds * Self.pauseFactor)
    }
}
