// Decides whether a write that found a disk full waits for the purge of deleted files (V16).

import Base
import ClientSessions
import Platform

final class SpaceWait: Sendable {
    /// The first and the last refusal since a set last had space.
    private typealias Shortage = (start: Instant, last: Instant)
    private static let answerTerm = Interval.milliseconds(500)

    private let answer = Locked((patience: Interval.zero, expiry: Instant.zero))
    private let shortages = Locked(RecentTable<SetID, Shortage?>(generation: 256))

    /// Whether to repeat a write. The writes of a shortage share one wait, so that they fail
    /// together if no space comes. This call may wait for the leader.
    func shouldRetry(in set: SetID, _ masters: MasterSession) -> Bool {
        let now = BootClock.now()
        let start = shortages.withLock { shortages in
            var start = now
            if case let old?? = shortages[set], now - old.last < Limits.retryLast * 2 {
                start = old.start
            }
            shortages.set(set, to: (start, now))
            return start
        }
        return now - start < patience(masters)
    }

    /// A repeated write has succeeded.
    func end(in set: SetID) { shortages.withLock { $0.set(set, to: nil) } }

    /// Without a reply, the last answer stands. A leader of an older release gives none.
    private func patience(_ masters: MasterSession) -> Interval {
        var (patience, expiry) = answer.withLock { $0 }
        guard BootClock.now() >= expiry else { return patience }
        patience = (try? masters.ask(.spaceWait(), Deadline(Limits.requestTimeout))) ?? patience
        expiry = BootClock.now() + Self.answerTerm
        answer.withLock { $0 = (patience, expiry) }
        return patience
    }
}
