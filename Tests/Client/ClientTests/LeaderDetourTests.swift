// When a client sends its requests through a follower (C27).

import Base
import ClientSessions
import Testing

@Suite struct LeaderDetourTests {
    private let masters = [1, 2].map {
        MasterTarget(id: nil, address: PeerAddress(network: "m\($0):1", socket: "", machine: ""))
    }

    @Test("A client takes a detour only if the leader alone has kept failing", arguments: 0...2)
    func failing(count: Int) {
        var (detour, now) = (LeaderDetour(), Instant.zero)
        for _ in 0..<20 {
            now = now + .milliseconds(100)
            for master in masters.prefix(count) { detour.fail(master, since: now, now: now) }
        }
        let route = LeaderDetour.Route(follower: masters[1], leader: masters[0])
        let stays = detour.redirect(offering: route, now: now)
        #expect(stays == (count == 1))
    }
}
