// Which bytes of an open file to fetch before they are requested.
//
//  state        a read at the expected offset         a read elsewhere
//  random       window 128 KiB, sequential            random
//  sequential   window doubles up to 2 MiB            random, or a step of a `Stride`
//
// The kernel's own read-ahead is out of order, so an offset within a window of the expected one
// counts as expected.
//
// A stream that stalls, or waits most of its time, extends its window, up to 16 MiB and within the
// client's `ReadAheadBudget`. A hard disk then reads several MiB for each seek.

package import Base

/// The access pattern of one handle.
package struct ReadAhead: Hashable, Sendable {
    /// The first window of a stream, in bytes.
    package static let smallest: UInt64 = 128 << 10
    /// The largest window that needs no share of the budget.
    package static let standard: UInt64 = 2 << 20
    /// The limit on the standard windows of all handles of a client.
    package static let standardTotal: UInt64 = 24 << 20
    /// The largest extended window.
    package static let largest: UInt64 = 16 << 20
    /// One wait of this length shows that the window is too small.
    package static let stall = Interval.milliseconds(5)

    private var expected: UInt64 = 0
    /// 0: random.
    private var window: UInt64 = 0
    /// Everything before this offset was read or is being fetched.
    private var fetched: UInt64 = 0
    /// The bytes read since the stream began, and since it last stalled.
    private var streamed: UInt64 = 0
    private var sinceStall: UInt64 = 0
    /// The bytes by which the stream wants to extend its window.
    package private(set) var demand: UInt64 = 0
    private var isStopped = false
    private var stride = Stride()
    /// When the stream's waits were last judged, its `streamed` then, and its waits since.
    private var period = Period()
    private struct Period: Hashable {
        var start: Instant?
        var streamed: UInt64 = 0
        var waited = Interval.zero
    }

    /// A read at the start of the file counts as expected.
    package init() {}

    /// Whether the last read was at an unexpected offset.
    package var isRandom: Bool { window == 0 && !stride.isActive }
    /// Whether the reads have been sequential for so long that caching them is useless.
    package var isStreaming: Bool { window >= Self.standard }
    /// The bytes that are fetched ahead beyond the standard window.
    package var outstanding: UInt64 { max(fetched - expected, Self.standard) - Self.standard }
    /// The bytes that are fetched ahead within the standard window.
    package var standardBytes: UInt64 {
        min(fetched - expected, Self.standard) + stride.outstanding
    }

    /// Fetches nothing ahead from now on.
    package mutating func stop() { (isStopped, window, demand) = (true, 0, 0) }

    /// Records a read. Returns the ranges to fetch ahead, below `size`. `share` is the part of
    /// `demand` that the budget has granted. `others` is the `standardBytes` of all other handles.
    package mutating func note(
        offset: UInt64, count: Int, size: UInt64, share: UInt64 = 0, others: UInt64 = 0
    ) -> [Range<UInt64>] {
        guard !isStopped else { return [] }
        let end = offset + UInt64(count)
        let room = Self.standardTotal - min(others, Self.standardTotal)
        let isNear = offset <= expected + window && offset + window >= expected
        // Reads that overtake each other leave gaps too, but not regular ones of this size.
        let skips = offset > expected + UInt64(max(Limits.block, count))
        if isNear, !skips { stride = Stride() }
        let strided = stride.note(offset: offset, count: count, size: size, room: room)
        guard isNear, !stride.isActive else {
            let last = stride
            self = ReadAhead()
            (expected, fetched, stride) = (end, end, last)
            return strided
        }
        if end > expected { window = min(max(window * 2, Self.smallest), Self.standard) }
        streamed += UInt64(count)
        sinceStall += UInt64(count)
        expected = max(expected, end)
        fetched = max(fetched, expected)
        let reach = min(window, room) + min(share, demand)
        // More is requested when half a window is left, so that adjacent requests arrive together.
        guard fetched - expected <= reach / 2 else { return [] }
        let target = min(expected + reach, size)
        guard target > fetched else { return [] }
        defer { fetched = target }
        return [fetched..<target]
    }

    /// Records how long the last read has waited for its data. The window is at most twice what the
    /// stream has read, which limits the waste if the stream ends early.
    package mutating func noteWait(_ wait: Interval, now: Instant) {
        guard isStreaming else { return }
        let reach = Self.standard + demand
        var mostlyWaits = false
        period.waited = period.waited + wait
        if period.start == nil || streamed - period.streamed >= reach * 2 {
            mostlyWaits = period.start.map { period.waited * 2 > now - $0 } ?? false
            period = Period(start: now, streamed: streamed)
        }
        if wait >= Self.stall || mostlyWaits {
            sinceStall = 0
            if streamed >= reach { demand = min(reach * 2, Self.largest) - Self.standard }
        } else if sinceStall >= reach * 8 {
            sinceStall = 0
            demand = max(reach / 2, Self.standard) - Self.standard
        }
    }
}
