// Decides whether a write that found a disk full waits: for the purge of deleted files (V16), or
// for the move of that replica (C41).

import Base
import ClientMetadata
import ClientSessions
import Platform

final class SpaceWait: Sendable {
    private struct Shortage {
        /// The first and the last refusal since the set last had space.
        let start: Instant
        var last: Instant
        /// The leader's last answer, and its time.
        var patience = Interval.zero
        var received = Instant.zero
    }

    private static let answerTerm = Interval.milliseconds(500)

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
        var shortage = shortages.withLock { shortages in
            var shortage = Shortage(start: now, last: now)
            if case let old?? = shortages[set], now - old.last < Limits.retryLast * 2 {
                shortage = old
            }
            shortage.last = now
            shortages.set(set, to: shortage)
            return shortage
        }
        let waits = now - shortage.start < shortage.patience
        // An answer from before the refusal may predate a removal, so it cannot fail the write.
        if now < shortage.received + Self.answerTerm, waits || shortage.received >= refused {
            return waits
        }
        // Without a reply, the last answer stands.
        shortage.patience = askLeader(about: set, metadata) ?? shortage.patience
        shortage.received = BootClock.now()
        shortages.withLock { $0.set(set, to: shortage) }
        return now - shortage.start < shortage.patience
    }

    /// A repeated write has succeeded, or the set has new members.
    func end(in set: SetID) { shortages.withLock { $0.set(set, to: nil) } }

    private func askLeader(about set: SetID, _ metadata: MetadataClient) -> Interval? {
        let deadline = Deadline(Limits.requestTimeout)
        // The leader must know the removals in the journal. The journal reports its own errors.
        try? metadata.commitJournal(.all, deadline)
        let named = metadata.masters.isLeaderOutdated ? nil : set
        return try? metadata.masters.ask(.spaceWait(in: named), deadline)
    }
}
