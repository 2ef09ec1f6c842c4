// When the leader computes a rebalance plan, and the plan that it is computing.

import Base
import Placement

struct BalanceSchedule: Sendable {
    /// A plan that takes several rounds to compute.
    struct Draft: Sendable {
        var planner: RebalancePlanner
        /// The continuing plan that the moves extend; nil for a new automatic plan.
        let extended: UInt64?
    }

    /// After the last move of a plan, the sources need this long to report their new usage.
    private static let settleTime = Interval.seconds(10)

    private var lastCheck: Instant
    /// The time of the check that follows the end of a plan's moves.
    private var settled: Instant?
    /// A new leader checks as soon as after a plan, so that elections cannot prevent all checks.
    private var wasRunning = true
    private var draft: Draft?

    init(now: Instant) { lastCheck = now }

    /// Whether a check is due. Checks are `pause` apart, but one follows soon after an automatic
    /// plan ends or a continuing plan runs out of moves.
    mutating func isDue(now: Instant, pause: Interval, runsOwnPlan: Bool, awaitsMoves: Bool) -> Bool
    {
        if settled == nil, awaitsMoves || wasRunning && !runsOwnPlan {
            settled = now + min(pause, Self.settleTime)
        }
        wasRunning = runsOwnPlan
        return now >= settled ?? lastCheck + pause
    }

    mutating func noteCheck(now: Instant) { (lastCheck, settled) = (now, nil) }

    mutating func keep(_ draft: Draft) { self.draft = draft }
    mutating func takeDraft() -> Draft? { draft.take() }
}
