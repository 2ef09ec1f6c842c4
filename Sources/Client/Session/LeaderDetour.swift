// Decides when a client sends its requests through a follower (C27, decision 0055).
//
//   state    event                                                    next state
//   direct   a follower names a leader that has kept failing here     detour through it
//   detour   the follower fails, or names another leader              direct
//   detour   a padded probe of the leader returns                     direct

import Base

struct LeaderDetour {
    struct Route: Equatable {
        var follower: MasterTarget
        var leader: MasterTarget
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

    /// The master to which `master` is to forward requests, if any.
    func leader(behind master: MasterTarget) -> MasterID? {
        route?.follower == master ? route?.leader.id : nil
    }

    /// An attempt that began at `start` got no reply.
    mutating func fail(_ master: MasterTarget, since start: Instant, now: Instant) {
        failures = failures.filter { start - $0.value.last < Self.memory }
        failures[master.address.network] = (failures[master.address.network]?.first ?? start, now)
        if route?.follower == master { route = nil }
    }

    /// Takes a redirect. `offered` is nil if the follower cannot forward. Returns true if the
    /// client stays with the follower.
    mutating func redirect(offering offered: Route?, now: Instant) -> Bool {
        route = nil
        guard let offered, let (first, last) = failures[offered.leader.address.network],
            last - first >= Self.patience, now - last < Self.memory
        else { return false }
        (route, nextProbe) = (offered, now)
        return true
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
