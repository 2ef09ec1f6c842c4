// What a modelled cell measures while an event runs.

package import Base
import Wire

/// A broken invariant of the modelled cell, or a step that did not finish.
package struct CellFailure: Error, CustomStringConvertible {
    package let description: String
    init(_ description: String) { self.description = description }
}

/// The totals and extremes of one period. Times are zero if the cell has no CPU clock.
package struct CellReading: Sendable {
    /// The virtual length of the period.
    package fileprivate(set) var length = Interval.zero
    /// The CPU time of all turns of a leader.
    package fileprivate(set) var leaderTime = Interval.zero
    /// The longest turn of a leader, and when in the period it began.
    package fileprivate(set) var longestTurn = (time: Interval.zero, at: Interval.zero)
    package fileprivate(set) var longestFollowerTurn = Interval.zero
    package fileprivate(set) var elections = 0
    /// The reports that a leader received.
    package fileprivate(set) var reports = 0
    /// The sets that a leader examined, in total and in its busiest turn.
    package fileprivate(set) var setVisits = (total: 0, perTurn: 0)
    /// The longest time that a client waited for a metadata update.
    package fileprivate(set) var longestWait = Interval.zero
    /// The completed writes, and the longest one with its metadata updates.
    package fileprivate(set) var writes = (count: 0, longest: Interval.zero)
    /// The merges that layer workers committed.
    package fileprivate(set) var merges = 0
    package fileprivate(set) var sessionsLost = 0
    package fileprivate(set) var largestHead = 0
    /// The backfills that began with an empty replica, and the bytes of all backfills.
    package fileprivate(set) var wholeCopies = 0
    package fileprivate(set) var copiedBytes: UInt64 = 0
}

/// Collects the reading that the parts of one cell contribute to.
final class CellMeter {
    private var current = CellReading()
    private var start = Instant.zero
    /// The first failure. It ends the run.
    private(set) var failure: CellFailure?

    func restart(at now: Instant) { (current, start) = (CellReading(), now) }
    func reading(at now: Instant) -> CellReading {
        var reading = current
        reading.length = now - start
        return reading
    }

    func fail(_ reason: String) { failure = failure ?? CellFailure(reason) }

    func addLeaderTurn(_ time: Interval, reports: Int, setVisits: Int, at now: Instant) {
        current.leaderTime = current.leaderTime + time
        if time > current.longestTurn.time { current.longestTurn = (time, now - start) }
        current.reports += reports
        current.setVisits.total += setVisits
        current.setVisits.perTurn = max(current.setVisits.perTurn, setVisits)
    }
    func addFollowerTurn(_ time: Interval) {
        current.longestFollowerTurn = max(current.longestFollowerTurn, time)
    }
    func addElection() { current.elections += 1 }
    func addWait(_ time: Interval) { current.longestWait = max(current.longestWait, time) }
    func addWrite(_ time: Interval) {
        current.writes = (current.writes.count + 1, max(current.writes.longest, time))
    }
    func addMerge() { current.merges += 1 }
    func addLostSession() { current.sessionsLost += 1 }
    func addWholeCopy() { current.wholeCopies += 1 }
    func addCopied(_ bytes: UInt64) { current.copiedBytes += bytes }
    func addFrame(_ frame: Frame) {
        current.largestHead = max(current.largestHead, frame.head.count)
        if !frame.isWithinLimits {
            fail("a \(frame.kind) frame has \(frame.head.count) + \(frame.payloadLength) bytes")
        }
    }
}
