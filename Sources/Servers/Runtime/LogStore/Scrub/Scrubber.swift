// The schedule and the rate of a disk's scrub (C18).
//
// A pass reads the segments in the order of their generations. It then compares the replicas of
// each set whose primary is this disk. An operator can pause a pass, which later resumes at the
// same point.
//
// Invariants:
//  1. A pass takes 7/8 of the period, or longer if `bytesPerSecond` limits it.
//  2. One read is in flight at a time. It yields to other disk I/O for a bounded time.
//  3. Data that is written after a pass began is left to the next pass.

package import Base

/// How the scrub of a disk is paced.
package struct ScrubConfiguration: Hashable, Sendable {
    /// All stored data is read once in this period.
    package var period: Interval
    /// The highest read rate; at least 1.
    package var bytesPerSecond: UInt64

    package init(
        period: Interval = Limits.scrubPeriod, bytesPerSecond: UInt64 = Limits.scrubRate
    ) {
        precondition(period > .zero && bytesPerSecond > 0, "a scrub without pace")
        self.period = period
        self.bytesPerSecond = bytesPerSecond
    }
    /// The time between the starts of two passes.
    var spacing: Interval { Interval(nanoseconds: period.nanoseconds / 8 * 7) }
}

/// A record to verify or to move, as the index lists it.
struct ScrubItem: Sendable {
    var set: SetID
    /// nil unless the record is a write.
    var chunk: ChunkID?
    var block: Int
    var item: ReadItem

    var damagedPlace: DamagedPlace? {
        chunk.map { DamagedPlace(chunk: $0, block: UInt16(block)) }
    }
}

struct Scrubber: Sendable {
    /// One disk read, and the records that it covers.
    struct Part: Sendable {
        var operation: DiskOperation
        var offset: Int
        var items: ArraySlice<ScrubItem>
    }
    /// The longest time for which a due read yields to other disk I/O.
    static let patience = Interval.milliseconds(100)
    /// The shortest time between two progress records.
    static let savePause = Interval.seconds(1)
    /// One scan of the index collects the records of several segments, up to these limits.
    static let scannedSegments = 64
    static let scannedRecords = 1 << 17

    let configuration: ScrubConfiguration
    var progress = ScrubProgress()
    /// The segment that is being verified, and its unread records by offset.
    var segment: LogSegment?
    var items: ArraySlice<ScrubItem> = []
    /// The segments after it, with their records; the next one is last.
    var queue: [(segment: LogSegment, items: [ScrubItem])] = []
    /// The scan that collects the live records of the next segments.
    var scan: (segments: [LogSegment], scan: SegmentScan)?
    var part: Part?
    /// When the next read is due; nil until it is planned.
    var due: Instant?
    /// Whether `progress` has changed since it was last logged.
    var isUnsaved = false
    var savedAt: Instant?

    init(_ configuration: ScrubConfiguration) { self.configuration = configuration }

    /// Schedules the next pass from the wall-clock start of the last one. A clock jump cannot delay
    /// it by more than one period.
    mutating func plan(_ now: Instant, _ wall: Timestamp) {
        if progress.isRunning || progress.isUrgent {
            due = now
        } else {
            let wait = progress.began + configuration.spacing - wall
            due = now + max(.zero, min(wait, configuration.spacing))
        }
    }

    /// Applies an order. One with an older run number comes from an outdated master, and is
    /// ignored.
    mutating func obey(_ order: ScrubOrder, _ now: Instant) {
        guard order != progress.order, order.run >= progress.order.run else { return }
        if order.run > progress.order.run {
            progress.isRunning = false
            progress.isComparing = false
            progress.isUrgent = true
            items = []
            queue = []
            scan = nil
            segment = nil
            due = now
        }
        progress.order = order
        isUnsaved = true
    }

    /// Whether the next read may be issued.
    func isDue(_ now: Instant, isBusy: Bool) -> Bool {
        guard !progress.order.isPaused, part == nil, let due, due <= now else { return false }
        return !isBusy || now - due >= Self.patience
    }

    /// Schedules the next read after one of `read` bytes, which covers `stored` of `total` bytes.
    mutating func pace(read: Int, stored: Int, of total: UInt64, _ now: Instant) {
        func pause(_ bytes: Int, _ rate: UInt64) -> Interval {
            let nanoseconds = UInt128(bytes) * 1_000_000_000 / UInt128(rate)
            return Interval(nanoseconds: Int64(clamping: nanoseconds))
        }
        let longest = min(pause(stored, rate(total)), configuration.spacing)
        due = now + max(pause(read, configuration.bytesPerSecond), longest)
    }

    /// The bytes per second for a pass over `total` bytes; at least 1.
    func rate(_ total: UInt64) -> UInt64 {
        if progress.isUrgent { return configuration.bytesPerSecond }
        let spacing = UInt128(configuration.spacing.nanoseconds)
        let rate = UInt64(UInt128(total) * 1_000_000_000 / max(1, spacing)) + 1
        return min(configuration.bytesPerSecond, rate)
    }

    mutating func begin(_ wall: Timestamp, through generation: UInt64) {
        progress.isRunning = true
        progress.began = wall
        progress.cursor = 0
        progress.through = generation
        progress.verified = 0
        progress.isComparing = false
        progress.compared = SetID(rawValue: 0)
        progress.disputes = 0
        isUnsaved = true
    }

    mutating func end(_ now: Instant, _ wall: Timestamp) {
        progress.isRunning = false
        progress.isUrgent = false
        progress.passes += 1
        progress.since = progress.began
        progress.disputed = progress.disputes
        progress.disputes = 0
        progress.isComparing = false
        isUnsaved = true
        plan(now, wall)
    }

    /// The time at which the scrub must run, even without other events.
    func wakeTime(_ now: Instant) -> Instant {
        var first = Instant(nanoseconds: .max)
        if !progress.order.isPaused, part == nil {
            // An overdue read waits for other I/O, whose completion triggers a turn.
            first = due.map { $0 > now ? $0 : max(now, $0 + Self.patience) } ?? now
        }
        if isUnsaved { first = min(first, savedAt.map { $0 + Self.savePause } ?? now) }
        return first
    }
}
