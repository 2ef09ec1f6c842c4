// Timeouts that follow the measured latency of a disk (decision 0047). They decide only when a
// message is repeated and when a member is reported. Leases do not depend on them (C11).

package import Base

/// How long a primary waits for one member. The defaults suit an SSD and are the lower bounds.
package struct MemberTimeouts: Hashable, Sendable {
    /// An unanswered message is repeated after this time.
    package private(set) var retry = Limits.replicaRetry
    /// A member that answers no beacon for this long is silent (C7).
    package private(set) var silence = Limits.memberSilence
    /// A member that does not join a new epoch within this time is silent (C7).
    package private(set) var join = Limits.memberSilence
    /// A member that takes longer than this to store a record delays writes (C21).
    package private(set) var slowAnswer = Limits.slowAnswer

    /// The upper bound of all timeouts.
    package static let longest = Interval.seconds(5)

    /// The timeouts for a disk without measurements.
    package init() {}

    /// The timeouts for a disk with these latencies under its current load and without load.
    init(typical: Interval, unloaded: Interval) {
        // Load cannot excuse a second of delay on a disk that normally needs a millisecond.
        let ceiling = min(Self.longest, unloaded * 500)
        retry = max(retry, min(typical * 2, Self.longest))
        silence = max(silence, min(typical * 8, ceiling))
        slowAnswer = max(slowAnswer, min(max(typical * 8, unloaded * 150), ceiling))
        join = max(join, slowAnswer)
    }

    /// The same timeouts for a disk that is visibly working through the epochs of other sets.
    package var withBacklog: MemberTimeouts {
        var timeouts = self
        timeouts.join = Self.longest
        return timeouts
    }
}

/// Estimates how long one disk takes to make a record durable.
package struct SyncLatency: Sendable {
    /// The estimate of the load expires after this time without a sample.
    private static let lifetime = Interval.seconds(60)

    /// A moving average of the samples.
    private var typical = Interval.zero
    /// Follows the fastest samples: it falls quickly and rises slowly.
    private var unloaded: Interval?
    private var sampledAt = Instant.zero
    private var current = MemberTimeouts()

    /// A disk without measurements.
    package init() {}

    /// Adds a sample. Samples near the limit of a slow answer are ignored. Otherwise a failing
    /// disk would raise its own limit, and would never be reported (C21).
    package mutating func add(_ sample: Interval, now: Instant) {
        guard sample * 2 <= timeouts(now: now).slowAnswer else { return }
        if now - sampledAt >= Self.lifetime { typical = .zero }
        sampledAt = now
        typical = (typical * 7 + sample) / 8
        let old = unloaded ?? sample
        let new =
            sample < old ? (old + sample) / 2 : min(sample, old + old / 256 + .microseconds(1))
        unloaded = new
        current = MemberTimeouts(typical: typical, unloaded: new)
    }

    /// The timeouts that the samples justify.
    package func timeouts(now: Instant) -> MemberTimeouts {
        guard now - sampledAt >= Self.lifetime else { return current }
        return MemberTimeouts(typical: .zero, unloaded: unloaded ?? .zero)
    }
}

extension SetReplica {
    /// Sets the timeouts of a primary for its own disk and for each peer.
    package mutating func updateTimeouts(_ timeouts: (DiskID) -> MemberTimeouts) {
        ownDelay.adopt(timeouts(disk))
        for index in peers.indices { peers[index].delay.adopt(timeouts(peers[index].disk)) }
    }

    /// Whether a message is a peer's first answer to the query or to the start of this epoch.
    package func advancesJoin(_ message: ReplicationMessage) -> Bool {
        guard message.epoch == promised, let index = position(of: message.sender) else {
            return false
        }
        switch message.body {
        case .state: return peers[index].state == nil
        case .acknowledge: return !peers[index].hasBegun
        default: return false
        }
    }

    /// When to repeat a query or an epoch start. The interval grows with the wait, so that
    /// retries cannot sustain the backlog that delays the answers. One retry falls on the moment
    /// at which the peer becomes silent.
    func nextRetry(to peer: ReplicaProgress) -> Instant {
        let timeouts = peer.delay.timeouts
        let next = now + max(timeouts.retry, min((now - peer.heard) / 2, timeouts.join))
        let silentFrom = peer.heard + timeouts.join
        return silentFrom > now ? min(next, silentFrom) : next
    }
}
