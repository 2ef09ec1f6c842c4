// When a master reports that it is ready.

import Base
import Consensus
import Master
import Node
import Testing
import Wire

extension MasterGroup {
    fileprivate func readiness(of index: Int) -> Readiness? { cores[index]?.readiness }
}

@Suite struct ReadinessTests {
    @Test("A restarted master is ready only when it has applied what it missed")
    func catchingUp() throws {
        let group = MasterGroup(masters: 3, servers: 3)
        #expect(group.readiness(of: 0) == .waiting(for: "the checkpoint and the log to be loaded"))
        #expect(
            group.run(until: { group in (0..<3).allSatisfy { group.readiness(of: $0) == .ready } }))
        let leader = try #require(group.leader)
        let follower = (leader + 1) % 3
        group.crash(follower)
        for nonce in 1...20 { _ = try #require(group.openSession(UInt64(nonce))) }
        let missed = try #require(group.cores[leader]).applied
        group.start(follower)
        #expect(group.run(until: { $0.readiness(of: follower) == .ready }))
        #expect(try #require(group.cores[follower]).applied >= missed)

        for other in 0..<3 where other != follower { group.crash(other) }
        let alone = Readiness.waiting(for: "a leader, which needs a majority of the masters")
        #expect(group.run(until: { $0.readiness(of: follower) == alone }))
    }

    @Test("A master on an empty disk is ready only when another master can be stopped")
    func newDisk() throws {
        let group = MasterGroup(masters: 3)
        // Without chunk servers and sessions, the leader proposes nothing after this.
        group.run(milliseconds: 3_000)
        let leader = try #require(group.leader)
        let follower = (leader + 1) % 3
        group.crash(follower)
        group.replaceDisk(follower)
        #expect(group.run { $0.readiness(of: follower) == .ready })
        let paxos = try #require(group.cores[follower]?.paxos)
        #expect(paxos.membership[paxos.id]?.disk == paxos.disk)
        group.crash((leader + 2) % 3)
        #expect(group.openSession(1) != nil)
    }
}
