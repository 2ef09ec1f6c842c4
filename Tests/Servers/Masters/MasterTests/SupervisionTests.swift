// How the leader supervises a large cell: readmission, the backlog of reports, and paced rounds.

import Base
import Master
import Node
import Supervisor
import Testing
import Wire

extension MasterGroup {
    /// Gives every replica some records.
    fileprivate func write(records: UInt64, skipping away: Int? = nil) {
        for server in servers.indices where server != away {
            for set in servers[server].sets.keys {
                servers[server].sets[set]?.prepared = RecordNumber(rawValue: records)
                servers[server].sets[set]?.stored = 1 << 20
            }
        }
    }
    fileprivate var isHealthy: Bool { status().map { $0.sets.healthy == $0.sets.total } ?? false }

    /// Delivers one report of a server, with its first set repeated `padding` times.
    fileprivate func report(from index: Int, padding: Int = 0, trailing: [UInt8] = []) {
        var report = servers[index].report
        report.sets += repeatElement(report.sets[0], count: padding)
        servers[index].reports += 1
        var frame = report.frame(request: servers[index].reports)
        frame.head += trailing
        deliver(frame, from: .server(servers[index].id), to: 0)
    }
}

@Suite struct SupervisionTests {
    @Test(
        "A server that returns from maintenance gets all its sets back, after any delay",
        arguments: [0, 500, 5_000] as [UInt64])
    func readmission(missed: UInt64) throws {
        let group = MasterGroup(masters: 1, servers: 4, repairDelay: .seconds(1))
        group.run(milliseconds: 2_500)
        group.write(records: 5)
        let session = try #require(group.openSession(1))
        let (server, disk) = (group.servers[0].id, group.servers[0].disk)
        let own = Set(group.servers[0].sets.keys)
        try #require(own.count > Limits.fillsPerDisk)
        #expect(group.change(session, 1, .operate(.rest(server, seconds: 600))) == .done)
        group.servers[0].isUp = false
        group.run(milliseconds: 5_000)
        group.write(records: 5 + missed, skipping: 0)
        group.run(milliseconds: 100)

        group.servers[0].incarnation += 1
        group.servers[0].isUp = true
        var fills: [FillOrder] { group.servers.flatMap(\.fills).filter { own.contains($0.set) } }
        #expect(group.run { _ in !fills.isEmpty })
        #expect(Set(fills.map(\.set)).count == (missed == 0 ? own.count : Limits.fillsPerDisk))
        group.run(milliseconds: 1_500)
        #expect(group.isHealthy)
        #expect(fills.allSatisfy { $0.learner.disk == disk })
    }

    @Test("A set waits beyond the repair delay for a returned replica that is busy (C19)")
    func busyReturnedReplica() throws {
        let group = MasterGroup(masters: 1, servers: 4, repairDelay: .seconds(6))
        group.run(milliseconds: 2_500)
        group.write(records: 5)
        let own = Set(group.servers[0].sets.keys)
        try #require(own.count > Limits.fillsPerDisk)
        for index in group.servers.indices { group.servers[index].finishesFills = false }
        group.servers[0].isUp = false
        group.run(milliseconds: 5_000)
        group.write(records: 505, skipping: 0)
        group.servers[0].incarnation += 1
        group.servers[0].isUp = true
        group.run(milliseconds: 8_000)
        let fills = group.servers.flatMap(\.fills).filter { own.contains($0.set) }
        #expect(Set(fills.map(\.learner.disk)) == [group.servers[0].disk])
    }

    @Test("A copy without progress is abandoned after 20 s (C23)")
    func stalledCopy() throws {
        let group = MasterGroup(masters: 1, servers: 5, repairDelay: .seconds(1))
        group.reportPause = .milliseconds(200)
        group.run(milliseconds: 2_500)
        group.write(records: 5)
        for index in group.servers.indices { group.servers[index].finishesFills = false }
        group.servers[0].isUp = false
        try #require(group.run { $0.servers.contains { !$0.fills.isEmpty } })
        var isAbandoned: Bool { group.logLines.contains { $0.contains("no progress for 20 s") } }
        group.run(milliseconds: 18_000)
        #expect(!isAbandoned)
        group.run(milliseconds: 4_000)
        #expect(isAbandoned)
    }

    @Test("A server gets no deletions while one of its reports is unread")
    func backlog() throws {
        let group = MasterGroup(masters: 1, servers: 3)
        group.run(milliseconds: 2_500)
        let session = try #require(group.openSession(1))
        _ = try #require(group.create(session, 1, "file"))
        _ = group.change(session, 2, .unlink(parent: .root, name: Array("file".utf8), holders: []))
        for index in group.servers.indices { group.servers[index].isUp = false }
        group.run(milliseconds: 1_300)
        var sent: [(server: ServerID, orders: ServerOrders)] = []
        group.observeOrders = { sent.append(($0, $1)) }
        for index in group.servers.indices { group.report(from: index) }
        group.run(milliseconds: 1)
        let (primary, orders) = try #require(sent.first { !$0.orders.drops.isEmpty })
        let index = try #require(group.servers.firstIndex { $0.id == primary })

        // The report that shows a lost epoch waits behind the report of another server.
        sent = []
        group.servers[index].sets[orders.drops[0].set]?.epoch = Epoch(rawValue: 9)
        group.report(from: (index + 1) % 3, padding: 2_000)
        group.report(from: index, padding: 20)
        group.run(milliseconds: 1)
        #expect(sent.contains { $0.server == primary })
        #expect(sent.allSatisfy { $0.orders.drops.isEmpty })
        #expect(group.alarms.contains { $0.contains("the masters have lost state") })
    }

    @Test("A page of sets that the leader acknowledges and drops is requested again")
    func droppedPage() {
        let group = MasterGroup(masters: 1, servers: 3)
        group.run(milliseconds: 2_500)
        var requests = 0
        group.observeOrders = { if $1.wantsAllSets { requests += 1 } }
        group.report(from: 0, padding: 20, trailing: [0])
        group.run(milliseconds: 500)
        #expect(requests == 1)
        #expect(group.isHealthy)
    }

    @Test(
        "Unreported sets are requested again, unless the leader is behind with other reports",
        arguments: [false, true])
    func repeatedRequests(isBehind: Bool) {
        let group = MasterGroup(masters: 1, servers: 3)
        group.run(milliseconds: 2_500)
        for index in group.servers.indices { group.servers[index].isUp = false }
        group.servers[0].incarnation += 1
        group.servers[0].sets[group.servers[0].sets.keys.min()!] = nil
        let restarted = group.servers[0].id
        var requests = 0
        group.observeOrders = { if $0 == restarted, $1.wantsAllSets { requests += 1 } }
        for round in 0..<30 {
            // Until then, orders for new sets reach the server between two bursts of reports.
            if round == 5 { requests = 0 }
            for index in 1...2 { group.report(from: index, padding: isBehind ? 2_000 : 0) }
            group.report(from: 0)
            group.run(milliseconds: 500)
        }
        #expect((requests > 0) != isBehind, "\(requests) requests")
    }

    @Test("A burst of reports takes several turns, and none overtakes a disconnection")
    func burst() throws {
        let group = MasterGroup(masters: 1, servers: 3)
        group.run(milliseconds: 2_500)
        group.servers[0].isUp = false
        let peer = Peer.server(group.servers[0].id)
        let events = (1...1_000).map { (number: UInt64) in
            NodeEvent.frame(
                from: peer,
                group.servers[0].report.frame(request: group.servers[0].reports + number))
        }
        var core = try #require(group.cores[0])
        let before = core.work.servers
        _ = core.step(events, at: NodeTime(now: group.now, wall: .zero))
        #expect(core.work.servers - before < 500 && core.wakeTime <= group.now)

        group.run(milliseconds: 2)
        for _ in 0..<1_000 { group.report(from: 0) }
        group.deliver(.disconnected(peer), to: 0)
        group.run(milliseconds: 5)
        #expect(group.status()?.servers[0].isUp == false)
    }

    @Test("A cell with paced rounds does little at rest, and repairs the loss of a server")
    func pacedRounds() throws {
        let group = MasterGroup(masters: 1, servers: 20, repairDelay: .seconds(1))
        group.reportPause = .milliseconds(250)
        group.run(milliseconds: 3_500)
        let total = try #require(group.status()?.sets.total)
        let before = try #require(group.cores[0]?.work)
        group.run(milliseconds: 1_000)
        let after = try #require(group.cores[0]?.work)
        // Four reports repeat each replica. At most five rounds review and list each set once.
        #expect(after.sets - before.sets <= total * (4 * 3 + 5 * 2))
        #expect(after.servers - before.servers <= 20 * 4 * 3)

        group.servers[0].isUp = false
        group.run(milliseconds: 6_500)
        #expect(group.isHealthy)
    }
}
