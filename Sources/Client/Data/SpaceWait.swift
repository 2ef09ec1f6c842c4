// Decides whether a write that found a disk full waits for the purge of deleted files (V16).

import Base
import ClientMetadata
import ClientSessions
import Platform

final class SpaceWait: Sendable {
    /// The first and the last refusal since a set last had space.
    private typealias Shortage = (start: Instant, last: Instant)
    private static let answerTerm = Interval.milliseconds(500)

    private let answer = Locked((patience: Interval.zero, received: Instant.zero))
    private let shortages = Locked(RecentTable<SetID, Shortage?>(generation: 256))
    private let lastRefusal = Locked<Instant?>(nil)

    /// Whether a full disk has refused a write within the given time.
    func hasRefusal(within interval: Interval) -> Bool {
        lastRefusal.withLock { $0 }.map { BootClock.now() - $0 < interval } ?? false
    }

    /// Whether to repeat a write that was refused before `refused`. The writes of a shortage share
    /// one wait, so that they fail together if no space comes. This call may wait for the leader.
    func shouldRetry(in set: SetID, refused: Instant, _ metadata: MetadataClient) -> Bool {
        let now = BootClock.now()
        lastRefusal.withLock { $0 = now }
        let start = shortages.withLock { shortages in
            var start = now
            if case let old?? = shortages[set], now - old.last < Limits.retryLast * 2 {
                start = old.start
            }
            shortages.set(set, to: (start, now))
            return start
        }
        let (patience, received) = answer.withLock { $0 }
        let waits = now - start < patience
        // An answer from before the refusal may predate a removal, so it cannot fail the write.
        let isValid = now < received + Self.answerTerm && (waits || received >= refused)
        return isValid ? waits : now - start < askLeader(metadata)
    }

    /// A repeated write has succeeded.
    func end(in set: SetID) { shortages.withLock { $0.set(set, to: nil) } }

    /// Without a reply, the last answer stands.
    private func askLeader(_ metadata: MetadataClient) -> Interval {
        let deadline = Deadline(Limits.requestTimeout)
        // The leader must know the removals in the journal. The journal reports its own errors.
        try? metadata.commitJournal(.all, deadline)
        let reply = try? metadata.masters.ask(.spaceWait(), deadline)
        return answer.withLock { answer in
            answer = (reply ?? answer.patience, BootClock.now())
            return answer.patience
        }
    }
}
