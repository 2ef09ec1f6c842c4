// Entry points for the model checker. Time stands still there, and any voter may start an election
// at any step, because safety must not depend on timing (S1).

package import Base

extension PaxosNode {
    /// Whether this master may lead, and has not started an election.
    package var isCandidate: Bool { mayLead && !isLeadingOrTrying }

    /// Starts an election at once, whatever the state of the peers. `wall` is for the Begin entry.
    package mutating func lead(wall: Timestamp) -> [PaxosEffect] {
        precondition(isCandidate, "who has no vote does not lead")
        var effects = step(.tick(wall), now: .zero)
        takeOver(now: .zero, &effects)
        return effects
    }

    /// Makes the learner a voter, without checking that it has caught up (M17).
    package mutating func promoteLearner() -> [PaxosEffect] {
        guard isOpen, let learner = membership.learner else { return [] }
        var effects: [PaxosEffect] = []
        leader?.propose(membership.promoting(learner.id), &acceptor, &effects)
        return effects + step(.tick(.zero), now: .zero)
    }

    /// Clears the state that only determines when an election starts.
    package mutating func forgetTimes() {
        election.forgetTimes()
        (grant, hasNews) = (LeaseGrant(), false)
    }
}
