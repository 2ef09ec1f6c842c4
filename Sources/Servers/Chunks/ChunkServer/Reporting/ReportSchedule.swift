// When a disk reports to the leader.
//
//   the disk                         its next report
//   has urgent news, or more pages   5 ms after the last answer
//   is active                        250 ms after the last report
//   has been idle for 5 s            at the next multiple of 750 ms on the host's clock, so that
//                                    the leader takes the reports of a host in one turn
//   has no answer                    after 500 ms, or up to 1 s if the leader was slow recently
//
// An idle interval and a timeout together stay below `Limits.serverSilence`, so one lost report
// does not make the disk count as down.

import Base

/// The time of a disk's next report.
struct ReportSchedule: Sendable {
    private static let pause = Interval.milliseconds(5)
    private static let idleAfter = Interval.seconds(5)
    private static let idleInterval = Interval.milliseconds(750)
    private static let timeouts = Interval.milliseconds(500)...Interval.seconds(1)

    /// When the next report is due.
    private(set) var next = Instant.zero
    /// The last report has been neither answered nor given up.
    private(set) var isWaiting = false
    private(set) var sentAt = Instant.zero
    private var activeAt: Instant?
    private var isUrgent = false
    private var timeout = Self.timeouts.lowerBound

    mutating func expedite() { isUrgent = true }

    /// Brings the next report forward if something has happened.
    mutating func update(isActive: Bool, now: Instant) {
        if isActive || isUrgent || activeAt == nil { activeAt = now }
        guard !isWaiting else { return }
        if isActive { next = min(next, sentAt + Limits.serverHeartbeat) }
        if isUrgent { next = min(next, now + Self.pause) }
        isUrgent = false
    }

    /// `toLeader`: the receiver is the master whose answer times were measured.
    mutating func noteSent(toLeader: Bool, now: Instant) {
        (isWaiting, sentAt) = (true, now)
        next = now + (toLeader ? timeout : Self.timeouts.lowerBound)
    }

    /// The leader has answered a report after this delay. `isLast`: no later report was sent.
    mutating func noteAnswer(after delay: Interval, isLast: Bool, now: Instant) {
        let wanted = max(delay * 2, timeout * 7 / 8)
        timeout = min(max(wanted, Self.timeouts.lowerBound), Self.timeouts.upperBound)
        guard isLast else { return }
        isWaiting = false
        next = sentAt + Limits.serverHeartbeat
        guard let activeAt, now - activeAt >= Self.idleAfter else { return }
        next = min(sentAt.next(multipleOf: Self.idleInterval), sentAt + Self.idleInterval)
    }

    /// Stops waiting for an answer, because another master is to be tried.
    mutating func restart(isImmediate: Bool, now: Instant) {
        isWaiting = false
        next = isImmediate ? now : now + Self.pause * 4
    }
}
