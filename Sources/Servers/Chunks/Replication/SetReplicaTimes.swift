// Normalizes the timers of a `SetReplica`, so that the model checker can merge states that differ
// only in their deadlines.

import Base

extension SetReplica {
    /// Resets the clock to zero, and makes all retries and beacons due at the next event. A member
    /// that owes an answer becomes silent after `Limits.memberSilence`. No member is slow. With
    /// `leases`, all read leases and the wait for older ones also expire (C11).
    package mutating func forgetTimes(leases: Bool) {
        now = .zero
        retryAt = .zero
        complained = nil
        ownDelay = AnswerDelay()
        passed = .none
        for index in repairs.indices {
            repairs[index].due = .zero
            repairs[index].attempts = 0
        }
        for index in peers.indices {
            peers[index].beaconAt = peers[index].beaconAt.map { _ in .zero }
            peers[index].pause = Limits.silentBeacon
            peers[index].rewound = nil
            peers[index].heard = .zero
            peers[index].delay = AnswerDelay()
            peers[index].pace.forgetTimes()
            // `told` affects only the time of the next beacon.
            peers[index].told = .none
            if leases { peers[index].leaseUntil = .zero }
            peers[index].state?.readLeases.removeAll()
        }
        guard leases else { return }
        readLeases = []
        servesFrom = .zero
        leaseWanted = .zero
        leaseDue = .zero
    }
}
