// Requests that a follower forwards to the leader (C27).

import Base
import Master
import Node
import Testing
import Wire

@Suite struct RelayTests {
    private let group = MasterGroup(masters: 3)
    private let leader: Int
    private var follower: Int { (leader + 1) % 3 }

    init() throws {
        group.run(milliseconds: 2_000)
        leader = try #require(group.leader)
    }

    private func send(_ request: UInt64, to master: Int, through relay: Int, connection: UInt64) {
        let frame = MetadataRequest(session: .none, query: .read(.format)).frame(request: request)
        group.deliver(
            frame.forwarded(to: MasterID(rawValue: UInt16(master + 1))),
            from: .client(ConnectionID(rawValue: connection)), to: relay)
    }

    private func forward(_ request: UInt64, to master: Int) {
        send(request, to: master, through: follower, connection: 5)
        group.run(milliseconds: 50)
    }

    @Test("A follower forwards only to the leader that the client has named")
    func namedLeader() {
        forward(1, to: leader)
        #expect(group.replies[1] == .format(Release.current.format))
        forward(2, to: (leader + 2) % 3)
        guard case .notLeader(let hint, _)? = group.replies[2] else {
            Issue.record("the request was forwarded")
            return
        }
        #expect(hint == MasterID(rawValue: UInt16(leader + 1)))
    }

    @Test("The leader blames no client's link during or soon after a stall of the log")
    func stalledLog() throws {
        func relayedClients(after request: UInt64) -> Int? {
            forward(request, to: leader)
            return group.cores[leader]?.report?.grayFaults.clients.count
        }
        // The leader proposes ticks only while a session exists.
        try #require(group.openSession(1) != nil)
        #expect(relayedClients(after: 1) == 1)
        for master in 0..<3 { group.hang(master, true) }
        group.run(milliseconds: 4_000)
        #expect(relayedClients(after: 2) == 0)
        for master in 0..<3 { group.hang(master, false) }
        group.run(milliseconds: 20_000)
        #expect(relayedClients(after: 3) == 0)
        group.run(milliseconds: 11_000)
        #expect(relayedClients(after: 4) == 1)
    }

    @Test("The leader lists a command once, and its connections displace no other client")
    func severalConnections() {
        let limit = UInt64(CellDiagnostics.clientLimit)
        for number in 1...limit { send(number, to: leader, through: follower, connection: number) }
        group.run(milliseconds: 50)
        send(limit + 1, to: leader, through: (leader + 2) % 3, connection: 1)
        group.run(milliseconds: 50)
        #expect(group.replies.count == limit + 1)
        #expect(group.cores[leader]?.report?.grayFaults.clients.count == 2)
    }

    @Test("A request that a later one has overtaken is dropped")
    func order() {
        group.holds = { $1.kind == .relayed && $1.request == 1 }
        for request: UInt64 in [1, 2] { forward(request, to: leader) }
        group.holds = { _, _ in false }
        group.release()
        group.run(milliseconds: 50)
        #expect(Array(group.replies.keys) == [2])
    }

    @Test("A restarted follower does not give an old reply to a new client")
    func restart() {
        group.holds = { [follower] in $0 == follower && $1.kind == .relayed && $1.request == 1 }
        forward(1, to: leader)
        group.crash(follower)
        group.start(follower)
        group.run(milliseconds: 500)
        forward(2, to: leader)
        #expect(group.held.count == 1)
        group.release()
        group.run(milliseconds: 50)
        #expect(Array(group.replies.keys) == [2])
    }
}
