// Decides when the supervisor starts a round, and which step of the round comes next.

import Base

/// The steps of a round, in order. A large cell spreads them over several turns.
package enum RoundStep: Sendable {
    /// Finds the servers and disks that went up or down.
    case observe
    /// Probes links, and retires lost and worn disks.
    case inspect
    /// These two steps rebuild the views for placement.
    case viewDisks, viewSets
    /// Opens sets and computes rebalance plans.
    case plan
    /// Processes queued reports, so that frequent rounds cannot starve them.
    case readReports
    /// Reviews the sets whose state depends on the time.
    case poll

    fileprivate var next: RoundStep? {
        switch self {
        case .observe: .inspect
        case .inspect: .viewDisks
        case .viewDisks: .viewSets
        case .viewSets: .plan
        case .plan: .readReports
        case .readReports: .poll
        case .poll: nil
        }
    }
}

struct RoundSchedule: Sendable {
    /// The pause between rounds is one of these times multiplied by the number of disks. `changed`
    /// applies to requested rounds, and `rest` to periodic ones.
    private static let pause = (
        changed: Interval.microseconds(200), rest: Interval.microseconds(400)
    )
    private static let longestPause = Interval.seconds(1)

    private var nextPeriodic: Instant
    /// A requested round does not start before this time.
    private var earliest: Instant
    private(set) var isRequested = true
    /// Whether the timer started the running round.
    private(set) var isPeriodic = false
    /// The next step of the running round; nil between rounds.
    private(set) var nextStep: RoundStep?

    init(now: Instant) { (nextPeriodic, earliest) = (now, now) }

    var wakeTime: Instant {
        isRequested ? min(nextPeriodic, earliest + .milliseconds(1)) : nextPeriodic
    }

    mutating func request() { isRequested = true }

    /// Returns the step to perform now, or nil if no round is running or due.
    mutating func takeStep(now: Instant) -> RoundStep? {
        if nextStep == nil, now >= nextPeriodic || isRequested && now >= earliest {
            (nextStep, isPeriodic, isRequested) = (.observe, now >= nextPeriodic, false)
        }
        defer { nextStep = nextStep?.next }
        return nextStep
    }

    /// Whether the next step belongs to the same turn as the last one.
    func continuesTurn(isSmallCell: Bool) -> Bool {
        nextStep == .inspect || nextStep == .readReports || isSmallCell && nextStep != nil
    }

    mutating func scheduleNext(disks: Int, now: Instant) {
        earliest = now + Self.pause.changed * Int64(disks)
        guard isPeriodic else { return }
        let pause = max(Limits.serverHeartbeat, Self.pause.rest * Int64(disks))
        nextPeriodic = now + min(pause, Self.longestPause)
    }
}
