// The lease under which a leader answers reads without a probe (M11, decision 0058).
//
// Each heartbeat of the leader requests the lease. A voter grants it in its next heartbeat, and
// then promises no other ballot for `LeaseGrant.term`. Every election needs a promise from the
// leader or from one of the voters that granted the lease.
//
// Invariants:
//  1. The leader counts from the time at which it sent a request, and a voter from its arrival.
//  2. A heartbeat without a request releases the voters. From then on, the leader ignores the
//     grants of all earlier requests.
//  3. A voter grants only the ballot that it has durably accepted, so after a restart it knows
//     which lease it may have granted.

import Base

/// The part of a heartbeat that concerns the lease of the ballot `promised`.
enum LeaseSignal: Hashable, Sendable {
    case request
    /// Grants the request that the receiver sent at this time of its own clock.
    case grant(Instant)
}

/// The leader's side of the lease.
struct LeaderLease: Hashable {
    /// Ends before the grants, even if this clock is 10 % slow and the voters' are 10 % fast.
    static let term = LeaseGrant.term * 4 / 5

    private struct Grant: Hashable {
        let voter: MasterID
        let requested: Instant
    }
    /// The newest grant of each voter, newest first.
    private var grants: [Grant] = []
    private var released = Instant.zero
    private var end = Instant.zero

    func isValid(now: Instant) -> Bool { now < end }

    /// Counts a grant. `others` voters make a quorum with the leader.
    mutating func granted(_ requested: Instant, by voter: MasterID, others: Int) {
        guard requested > released,
            !grants.contains(where: { $0.voter == voter && $0.requested >= requested })
        else { return }
        grants.removeAll { $0.voter == voter }
        let rank = grants.count { $0.requested > requested }
        grants.insert(Grant(voter: voter, requested: requested), at: rank)
        if grants.indices.contains(others - 1) { end = grants[others - 1].requested + Self.term }
    }

    mutating func release(now: Instant) { (grants, released, end) = ([], now, .zero) }
}

/// A voter's side of the lease.
struct LeaseGrant: Hashable {
    /// No election starts earlier after the leader's last heartbeat, so failover is not delayed.
    static let term = Limits.takeOver

    private var ballot = Ballot.none
    /// The leader's clock in its newest request.
    private var requested = Instant.zero
    /// The end of this process's grant, and of one that it may have given before it restarted.
    private var end: Instant?
    private var inheritedEnd: Instant?
    /// The highest ballot whose Prepare waits. The grant is not renewed meanwhile.
    private var deferred: Ballot?

    init() {}

    /// The state of master `id` when it starts with the ballot `accepted` on its disk.
    init(of id: MasterID, accepted: Ballot, now: Instant) {
        guard accepted != .none, accepted.node != id else { return }
        (ballot, inheritedEnd) = (accepted, now + Self.term)
    }

    /// Whether this master must not promise another ballot, including one of its own.
    var isBinding: Bool { end != nil || inheritedEnd != nil }
    var wakeTime: Instant { inheritedEnd ?? end ?? Instant(nanoseconds: .max) }

    /// The grant for a heartbeat to `master`, if that is the holder.
    func signal(to master: MasterID, promised: Ballot) -> LeaseSignal? {
        end != nil && master == ballot.node && promised == ballot ? .grant(requested) : nil
    }

    mutating func renew(_ request: Heartbeat, now: Instant) {
        guard deferred == nil else { return }
        if request.promised != ballot { self = LeaseGrant() }
        (ballot, requested, end) = (request.promised, max(requested, request.sent), now + Self.term)
    }

    /// Ends the grant if the heartbeat proves that its holder no longer uses it.
    mutating func release(by heartbeat: Heartbeat, from master: MasterID) {
        // A heartbeat with a lower `accepted` predates the leadership.
        guard master == ballot.node, heartbeat.accepted >= ballot else { return }
        if !heartbeat.isLeading || heartbeat.promised != ballot {
            (end, inheritedEnd) = (nil, nil)
        } else if heartbeat.lease == nil, heartbeat.sent >= requested {
            // An inherited grant stays, because its request may be newer than this heartbeat.
            end = nil
        }
    }

    /// Returns true, and remembers the Prepare, if it must wait for the end of the grant.
    mutating func defers(_ prepare: Ballot) -> Bool {
        guard isBinding, prepare > ballot else { return false }
        deferred = max(deferred ?? prepare, prepare)
        return true
    }

    /// Ends a grant whose time or configuration is over. A leader stops before any other master
    /// can learn that its stop entry is chosen. Returns the Prepare that no longer has to wait.
    mutating func expire(now: Instant, configuration: UInt32) -> Ballot? {
        if configuration > ballot.configuration { (end, inheritedEnd) = (nil, nil) }
        if let time = end, now >= time { end = nil }
        if let time = inheritedEnd, now >= time { inheritedEnd = nil }
        return isBinding ? nil : deferred.take()
    }
}
