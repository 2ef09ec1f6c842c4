// Progress of one set's repair, drain or move (C23).

import Base
import Wire

/// Detects a backfill that makes no progress, and remembers the targets that failed.
struct CopyWatch: Sendable {
    /// A target that stores nothing for this long is abandoned.
    static let timeout = Interval.seconds(20)
    /// A move that makes no progress on any target for this long is skipped.
    static let moveTimeout = Interval.seconds(50)
    /// Failed targets are retried after this delay if no other disk qualifies.
    private static let retryDelay = Interval.seconds(10)
    private static let remembered = 64

    private var attempt: (target: DiskID, copied: UInt64, since: Instant)?
    /// The time without progress, not counting time in the queue.
    private var stalled = Interval.zero
    /// The time of the last review; nil while the set is queued.
    private var observed: Instant?
    private var failed: [DiskID] = []
    /// The target that was abandoned last.
    private(set) var lastFailure: (target: DiskID, time: Instant)?

    /// Whether the watch has observed nothing.
    var isEmpty: Bool {
        attempt == nil && stalled == .zero && observed == nil && lastFailure == nil
    }

    /// Records the progress seen in a review. Time spent with `isQueued` does not count as a stall.
    mutating func observe(
        target: DiskID?, learner: LearnerProgress?, isQueued: Bool, now: Instant
    ) {
        if target != attempt?.target { attempt = target.map { ($0, 0, now) } }
        if let observed { stalled = stalled + (now - observed) }
        observed = isQueued ? nil : now
        // A ready learner keeps storing new writes, but only its promotion is progress.
        guard let learner, learner.disk == target, !learner.isReady, learner.copied > 0,
            learner.copied != attempt?.copied
        else { return }
        attempt = (learner.disk, learner.copied, now)
        stalled = .zero
    }

    /// The time since the current target was chosen or last stored something.
    func idleTime(_ now: Instant) -> Interval { attempt.map { now - $0.since } ?? .zero }
    /// The time without progress on any target; zero while the set waits for its turn.
    var stalledTime: Interval { observed == nil ? .zero : stalled }
    func hasFailed(_ disk: DiskID) -> Bool { failed.contains(disk) }

    mutating func abandon(_ target: DiskID, now: Instant) {
        failed = failed.suffix(Self.remembered - 1) + [target]
        lastFailure = (target, now)
        attempt = nil
    }

    /// Continues a stall that the previous leader has observed (C26).
    mutating func resume(_ copy: StalledCopy, now: Instant) {
        stalled = .seconds(Int64(copy.seconds))
        abandon(copy.target, now: now)
    }

    /// Makes failed targets eligible again, because an earlier primary may have been at fault.
    /// Waits for `retryDelay`, unless writes are blocked until the backfill ends.
    mutating func allowRetry(blocksWrites: Bool, now: Instant) {
        if let lastFailure, blocksWrites || now - lastFailure.time >= Self.retryDelay {
            failed = []
        }
    }
}
