// Durations and points in time. They are plain values, and nothing here reads a clock (S1).

/// A length of time in nanoseconds.
package struct Interval: Hashable, Comparable, Sendable {
    /// It may be negative.
    package var nanoseconds: Int64
    package init(nanoseconds: Int64) { self.nanoseconds = nanoseconds }
    package static func microseconds(_ count: Int64) -> Interval {
        Interval(nanoseconds: count * 1_000)
    }
    package static func milliseconds(_ count: Int64) -> Interval {
        Interval(nanoseconds: count * 1_000_000)
    }
    package static func seconds(_ count: Int64) -> Interval {
        Interval(nanoseconds: count * 1_000_000_000)
    }
    package static let zero = Interval(nanoseconds: 0)
    package static func < (left: Interval, right: Interval) -> Bool {
        left.nanoseconds < right.nanoseconds
    }
    package static func + (left: Interval, right: Interval) -> Interval {
        Interval(nanoseconds: left.nanoseconds + right.nanoseconds)
    }
    package static func - (left: Interval, right: Interval) -> Interval {
        Interval(nanoseconds: left.nanoseconds - right.nanoseconds)
    }
    package static func * (left: Interval, right: Int64) -> Interval {
        Interval(nanoseconds: left.nanoseconds * right)
    }
    package static func / (left: Interval, right: Int64) -> Interval {
        Interval(nanoseconds: left.nanoseconds / right)
    }
    /// The length in seconds, only for messages and JSON (T3).
    package var seconds: Double { Double(nanoseconds) / 1e9 }
    /// The length in seconds, rounded up, for messages.
    package var wholeSeconds: UInt32 {
        UInt32(clamping: (max(0, nanoseconds) + 999_999_999) / 1_000_000_000)
    }
}

/// A point on a machine's CLOCK_BOOTTIME, or of the simulator's virtual time.
package struct Instant: Hashable, Comparable, Sendable {
    /// Nanoseconds since the clock's origin.
    package var nanoseconds: Int64
    package init(nanoseconds: Int64) { self.nanoseconds = nanoseconds }
    package static let zero = Instant(nanoseconds: 0)
    package static func < (left: Instant, right: Instant) -> Bool {
        left.nanoseconds < right.nanoseconds
    }
    package static func + (left: Instant, right: Interval) -> Instant {
        Instant(nanoseconds: left.nanoseconds + right.nanoseconds)
    }
    /// The first later multiple of `period`. Timers that use it fire together, in one turn.
    package func next(multipleOf period: Interval) -> Instant {
        Instant(nanoseconds: (nanoseconds / period.nanoseconds + 1) * period.nanoseconds)
    }
    /// The time from `right` to `left`.
    package static func - (left: Instant, right: Instant) -> Interval {
        Interval(nanoseconds: left.nanoseconds - right.nanoseconds)
    }
}

/// The wall-clock time of files. The leader supplies it with each command (M14). No safety decision
/// depends on it.
package struct Timestamp: Hashable, Comparable, Sendable {
    /// Nanoseconds since 1970-01-01T00:00:00Z; negative before.
    package var nanoseconds: Int64
    package init(nanoseconds: Int64) { self.nanoseconds = nanoseconds }
    /// 1970-01-01T00:00:00Z
    package static let zero = Timestamp(nanoseconds: 0)
    /// The limit of the cell's clocks. Half the range keeps sums from overflowing.
    package static let latest = Timestamp(nanoseconds: .max / 2)
    package static func < (left: Timestamp, right: Timestamp) -> Bool {
        left.nanoseconds < right.nanoseconds
    }
    /// The sum saturates, because a client can set any time on a file.
    package static func + (left: Timestamp, right: Interval) -> Timestamp {
        let (sum, isOver) = left.nanoseconds.addingReportingOverflow(right.nanoseconds)
        return Timestamp(nanoseconds: isOver ? (right.nanoseconds < 0 ? .min : .max) : sum)
    }
    /// The time from `right` to `left`. The difference saturates.
    package static func - (left: Timestamp, right: Timestamp) -> Interval {
        let (time, isOver) = left.nanoseconds.subtractingReportingOverflow(right.nanoseconds)
        return Interval(nanoseconds: isOver ? (left < right ? .min : .max) : time)
    }
}
