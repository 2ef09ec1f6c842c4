// Distinguishes real downtime from a wall clock that is ahead.
//
// An election advances the log's time to the new leader's wall clock. A master that followed the
// previous leader knows from its monotonic clock how much time has really passed.

import Base

struct LogTimeWitness: Sendable {
    private struct Sample: Sendable {
        var log: Timestamp
        var at: Instant
    }
    private static let spacing = Interval.milliseconds(500)
    /// Smaller differences may be replication lag.
    private static let smallestJump = Interval.seconds(5)

    private var previous: Sample?
    /// The last sample taken while the log advanced in real time. Replayed entries do not qualify.
    private var anchor: Sample?

    /// Notes the log's time after a batch of commands was applied.
    mutating func observe(_ log: Timestamp, now: Instant) {
        if let previous {
            let elapsed = now - previous.at
            guard elapsed >= Self.spacing else { return }
            let expected = previous.log + elapsed
            if max(expected, log) - min(expected, log) < Self.spacing / 2 {
                anchor = Sample(log: log, at: now)
            }
        }
        previous = Sample(log: log, at: now)
    }

    /// The log has compensated for a jump, so the next leader must not count it again.
    mutating func account(for jump: Interval) {
        anchor = anchor.map { Sample(log: $0.log + jump, at: $0.at) }
    }

    /// How far `log` is ahead of the time that has really passed; nil if unknown or negligible.
    func jump(to log: Timestamp, now: Instant) -> Interval? {
        guard let anchor else { return nil }
        let jump = log - (anchor.log + (now - anchor.at))
        return jump >= Self.smallestJump ? jump : nil
    }
}
