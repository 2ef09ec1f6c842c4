// The leader's timers for scheduled snapshots and for background steps. They are not replicated.

package import Base

/// Decides when scheduled snapshots begin, and when a failed one is retried. A *round* gives each
/// due volume one attempt. Only the rate of attempts is limited, so one that waits delays no other.
package struct ScheduleTimer: Sendable {
    /// This rate serves all four kinds of every possible volume before health reports a delay.
    package static let batch = (size: 8, interval: Interval.milliseconds(125))
    private static let checkInterval = Interval.seconds(1)
    /// After this many failures a snapshot counts as missed, and is tried less often.
    private static let attempts = 3

    private var nextCheck = Instant.zero
    /// The end of the present interval, and the attempts that may still begin in it.
    private var allowance = (until: Instant.zero, attempts: 0)
    /// A volume may have become due since the last batch.
    private var hasNews = false
    /// The rest of the round. The last volume is next.
    private var round: [VolumeID] = []
    private var failures: [VolumeID: (count: Int, retry: Instant)] = [:]

    package init() {}

    var wakeTime: Instant { round.isEmpty ? Instant(nanoseconds: .max) : allowance.until }

    /// Returns true when it is time to look for expired files and snapshots.
    mutating func takeCheck(now: Instant) -> Bool {
        guard now >= nextCheck else { return false }
        nextCheck = now + Self.checkInterval
        return true
    }
    /// Lets new settings take effect at once. A new schedule does not wait for the running round.
    package mutating func expedite(after change: VolumeChange) {
        switch change {
        case .configure(let volume, _), .schedule(let volume, _, _), .mirror(let volume, nil),
            .limitMetadata(let volume, _), .scheduleNested(let volume, _):
            (nextCheck, hasNews) = (.zero, true)
            if !round.isEmpty { round = round.filter { $0 != volume } + [volume] }
        default: break
        }
    }
    mutating func cancelRound() { round = [] }

    package func isBatchDue(now: Instant) -> Bool {
        now >= allowance.until || hasNews && allowance.attempts > 0
    }
    /// The volumes whose attempts begin now. `due` lists those of a new round.
    package mutating func takeBatch(
        now: Instant, due: () -> [VolumeID], where isReady: (VolumeID) -> Bool
    ) -> [VolumeID] {
        if now >= allowance.until { allowance = (now + Self.batch.interval, Self.batch.size) }
        hasNews = false
        if round.isEmpty {
            round = due().reversed()
            let members = Set(round)
            failures = failures.filter { members.contains($0.key) }
        }
        var batch: [VolumeID] = []
        while batch.count < allowance.attempts, let volume = round.popLast() {
            if failures[volume]?.retry ?? .zero <= now, isReady(volume) { batch.append(volume) }
        }
        allowance.attempts -= batch.count
        return batch
    }

    /// A snapshot of another kind may be due next.
    mutating func succeed(_ volume: VolumeID) { (failures[volume], hasNews) = (nil, true) }
    /// Records a failed attempt. Returns true once, when the snapshot starts to count as missed.
    mutating func fail(_ volume: VolumeID, now: Instant) -> Bool {
        let count = (failures[volume]?.count ?? 0) + 1
        failures[volume] = (count, now + Limits.barrierRetry * (count < Self.attempts ? 1 : 30))
        return count == Self.attempts
    }
}

/// Measures the time that ends the locks of snapshots (V40).
package struct LockTimer: Sendable {
    /// An election loses at most this much of the measured time.
    private static let interval = Interval.seconds(60)

    /// The lock clock's mark, and when this leader first saw it.
    private var start: (mark: Timestamp, at: Instant)?

    package init() {}

    /// The time since the mark, if the log must record it now.
    package mutating func measure(since mark: Timestamp, nextEnd: Interval, now: Instant)
        -> Interval?
    {
        if start?.mark != mark { start = (mark, now) }
        guard let start, now - start.at >= min(nextEnd, Self.interval) else { return nil }
        return now - start.at
    }
}

/// Throttles background steps. The pause after a step is a multiple of its duration, which leaves
/// most of the masters' time to clients.
package struct StepTimer: Sendable {
    private enum Phase: Sendable {
        case idle
        case running(since: Instant)
        /// The step was applied. It is timed in the next turn, as the clock stands still in a turn.
        case applied(began: Instant, turn: Instant)
        case paused(until: Instant)
    }
    private static let pauseFactor: Int64 = 7
    private static let longestPause = Interval.milliseconds(50)

    private var phase = Phase.idle

    package init() {}

    /// When `begin` must be called next; nil while there is no work, or a step is running.
    package var wakeTime: Instant? {
        switch phase {
        case .idle, .running: nil
        case .applied(_, let turn): turn + Interval(nanoseconds: 1)
        case .paused(let end): end
        }
    }

    package mutating func request(now: Instant) {
        if case .idle = phase { phase = .paused(until: now) }
    }
    /// Returns true if a step must be proposed now.
    package mutating func begin(now: Instant) -> Bool {
        guard let due = wakeTime, now >= due else { return false }
        if case .applied(let start, _) = phase {
            phase = .paused(until: now + min((now - start) * Self.pauseFactor, Self.longestPause))
            return false
        }
        phase = .running(since: now)
        return true
    }
    /// Ends a step that was applied or dropped.
    package mutating func end(hasMore: Bool, now: Instant) {
        guard case .running(let start) = phase else { return }
        phase = hasMore ? .applied(began: start, turn: now) : .idle
    }
}
