// Chunk servers that cannot reach the leader, or that other servers cannot reach (C22).

import Base
import Master
import Node
import Testing
import Wire

extension MasterGroup {
    /// Omits the links between chunk servers, whose probes the scripted servers do not forward.
    fileprivate func cutOffLinks(of leader: Int) -> [BrokenLink]? {
        cores[leader]?.report?.repairDiagnostics.brokenLinks.filter { $0.from == $0.to }
    }

    /// Runs while the server at each key cannot reach the master at its value. Returns the number
    /// of leader changes.
    fileprivate func run(seconds: Int, blocking blocked: [Int: Int]) -> Int {
        for server in servers { connect(server) }
        holds = { master, frame in
            let test = (try? PathProbe(frame)).flatMap { $0.step == .test ? $0.server : nil }
            guard let server = test ?? (try? ServerReport(frame))?.server else { return false }
            return blocked[Int(server.rawValue) - 1] == master
        }
        var last = leader
        var changes = 0
        for step in 0..<seconds * 10 {
            for (server, master) in blocked where servers[server].target == master {
                servers[server].target = (master + 1 + step % 2) % cores.count
            }
            run(milliseconds: 100)
            guard let leader, leader != last else { continue }
            last = leader
            changes += 1
        }
        return changes
    }
}

@Suite struct CutOffTests {
    @Test("The leader yields to a master that hears a server which it cannot hear itself")
    func transfer() throws {
        let group = MasterGroup(masters: 3, servers: 3)
        // The followers must forget the visits from the start of the cell.
        group.run(milliseconds: 10_000)
        let first = try #require(group.leader)
        #expect(group.run(seconds: 7, blocking: [0: first]) == 0)
        #expect(group.run(seconds: 20, blocking: [0: first]) == 1)
        let status = try #require(group.status())
        #expect(status.servers.count { $0.isUp } == 3)
        let second = try #require(group.leader)
        #expect(group.cutOffLinks(of: second) == [])
    }

    @Test(
        "A leader whose connections stall on large frames is replaced, even in an idle cell (C25)")
    func largeFrames() throws {
        let group = MasterGroup(masters: 3)
        group.run(milliseconds: 2_000)
        let first = try #require(group.leader)
        var isStalled = false
        group.holds = { master, frame in
            if master == first, frame.bodyLength > 9_000 { isStalled = true }
            return master == first && isStalled
        }
        group.run(milliseconds: 9_000)
        let second = try #require(group.leader)
        #expect(second != first)
        #expect(
            group.cores[second]?.report?.grayFaults.masters == [
                MasterID(rawValue: UInt16(first + 1))
            ])
    }

    @Test("At goal 1, a new server gets no sets until a probe has reached its address")
    func closedPort() {
        let group = MasterGroup(masters: 1, servers: 3, goal: 1)
        func run(confirming pairs: [(Int, Int)]) {
            for _ in 0..<20 {
                for (from, to) in pairs {
                    let target = group.servers[to]
                    let probe = LinkProbe(
                        leader: MasterID(rawValue: 1), from: group.servers[from].id, to: target.id,
                        address: target.report.address)
                    group.deliver(probe.frame(), from: .server(target.id), to: 0)
                }
                group.run(milliseconds: 100)
            }
        }
        group.servers[2].isUp = false
        group.run(milliseconds: 3_000)
        for server in group.servers { group.connect(server) }
        run(confirming: [(0, 1), (1, 0)])
        group.servers[2].isUp = true
        run(confirming: [(0, 1), (1, 0)])
        #expect(group.servers[2].views.isEmpty)
        run(confirming: [(0, 1), (1, 0), (0, 2), (2, 0)])
        #expect(!group.servers[2].views.isEmpty)
    }

    @Test("If every master misses a server, the leader stays and names the link")
    func noFlapping() throws {
        let group = MasterGroup(masters: 3, servers: 3)
        group.run(milliseconds: 4_000)
        let blocked = [0: 0, 1: 1, 2: 2]
        #expect(group.run(seconds: 45, blocking: blocked) == 0)
        let leader = try #require(group.leader)
        let server = group.servers[leader].id
        let links = group.cutOffLinks(of: leader)
        #expect(links == [BrokenLink(from: server, to: server)])
    }
}
