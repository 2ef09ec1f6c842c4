// Decides when a client sends its requests through a follower (C27, decision 0055).
//
//   state    event                                                    next state
//   direct   a follower names a leader, and this client's requests    detour through it
//            have kept failing at that leader but not at the follower
//   detour   the follower fails, or names another leader              direct
//   detour   a padded probe of the leader returns                     direct

package import Base

package struct LeaderDetour {
    package struct Route: Equatable {
        var follower: MasterTarget
        var leader: MasterTarget

        package init(follower: MasterTarget, leader: MasterTarget) {
            (self.follower, self.leader) = (follower, leader)
        }
    }
    /// Followers stop naming a dead leader sooner than this, so a failover causes no detour.
    private static let patience = Interval.milliseconds(1_500)
    /// Failures that are further apart are unrelated.
    private static let memory = Interval.seconds(5)
    private static let probeInterval = Interval.seconds(5)

    private(set) var route: Route?
    /// The latest series of failures, by network address.
    private var failures: [String: (first: Instant, last: Instant)] = [:]
    private var nextProbe = Instant.zero

    package init() {}

    /// The master to which `master` is to forward requests, if any.
    func leader(behind master: MasterTarget) -> MasterID? {
        route?.follower == master ? route?.leader.id : nil
    }

    /// An attempt that began at `start` got no reply.
    package mutating func fail(_ master: MasterTarget, since start: Instant, now: Instant) {
        failures = failures.filter { start - $0.value.last < Self.memory }
        failures[master.address.network] = (failures[master.address.network]?.first ?? start, now)
        if route?.follower == master { route = nil }
    }

    /// Takes a redirect. `offered` is nil if the follower cannot forward. Returns true if the
    /// client stays with the follower.
    package mutating func redirect(offering offered: Route?, now: Instant) -> Bool {
        route = nil
        // If the follower has failed too, then all masters or this client's network were down.
        guard let offered, hasKeptFailing(offered.leader, now),
            !hasKeptFailing(offered.follower, now)
        else { return false }
        (route, nextProbe) = (offered, now)
        return true
    }
    private func hasKeptFailing(_ master: MasterTarget, _ now: Instant) -> Bool {
        guard let (first, last) = failures[master.address.network] else { return false }
        return last - first >= Self.patience && now - last < Self.memory
    }

    /// The leader, if it is time to test the direct path.
    mutating func takeProbe(now: @autoclosure () -> Instant) -> MasterTarget? {
        guard let route, case let now = now(), now >= nextProbe else { return nil }
        nextProbe = now + Self.probeInterval
        return route.leader
    }

    /// The direct path works. Returns true if this ends the detour.
    mutating func confirm(_ leader: MasterTarget) -> Bool {
        failures[leader.address.network] = nil
        guard route?.leader == leader else { return false }
        route = nil
        return true
    }
}
