// Scenarios of a network that loses what it carries, between hosts that have
// a network namespace each.

import Base
import Glibc
import Testing

@Suite(.serialized) struct ScenarioNetworkTests {
    /// Cuts the primary off from a backup, though both see everybody else, for a while.
    private func cutReplicas(
        _ name: String, servers: Int = 4, _ cut: (Network, String, String) throws -> Void
    ) throws {
        try Scenario.runOnHosts(name, servers: servers) { scenario, network in
            let before = try scenario.place()
            try cut(network, before.primary, before.backups[0])
            try scenario.workload.progress(limit: 30)
            try scenario.expectStalls(write: 3, read: 5)
            try eventually("the set has a new epoch") { try scenario.place().epoch > before.epoch }
            try throughout(seconds: 15, "one leaves, a spare joins, and nothing else changes") {
                try scenario.place().epoch <= before.epoch + 3
            }
            try scenario.expectStalls(write: 3, read: 5)
            try network.heal()
            try scenario.copies(3, limit: 30 * Scenario.slowness)
            try scenario.expectStalls(write: 3, read: 5)
        }
    }

    @Test(
        "partition-replicas: the primary or the backup leaves the set, only once",
        .enabled(if: Scenario.isChosen("partition-replicas")),
        arguments: Scenario.isFull ? [3, 4] : [3])
    func replicas(servers: Int) throws {
        try cutReplicas("partition-replicas", servers: servers) { try $0.cut([$1], [$2]) }
    }

    @Test(
        "one-way-link: the primary or the backup leaves the set, only once",
        .enabled(if: Scenario.isChosen("one-way-link")),
        arguments: Scenario.isFull ? [true, false] : [true])
    func oneWay(fromBackup: Bool) throws {
        try cutReplicas("one-way-link") { network, primary, backup in
            let pair = fromBackup ? (backup, primary) : (primary, backup)
            try network.cut([pair.0], [pair.1], oneWay: true)
        }
    }

    @Test(
        "broken-links: sets regain all replicas, and health names the servers",
        .enabled(if: Scenario.isChosen("broken-links")), arguments: [false, true])
    func permanentCut(isIsolated: Bool) throws {
        try Scenario.runOnHosts("broken-links") { scenario, network in
            let (cell, before) = (scenario.cell, try scenario.place())
            let peers = network.others(before.primary).filter { $0.hasPrefix("chunkserver") }
            try network.cut(
                isIsolated ? peers : [before.backups[0]], [before.primary], oneWay: true)
            let start = now()
            try eventually("the set is rebuilt", limit: 60) {
                let place = try scenario.place()
                return place.epoch > before.epoch && place.backups.count == 2
            }
            try scenario.workload.progress(limit: 30)
            let code = isIsolated ? "SERVER_UNREACHABLE" : "LINK_BROKEN"
            try eventually("health reports \(code) and no degraded set", limit: 60) {
                let health = try cell.attempt(["health"]).output
                return health.contains(code) && health.contains(before.primary)
                    && !health.contains("SET_")
            }
            print("    broken-links: all sets are complete \(seconds(now() - start)) after the cut")
            let explanation = try cell.martlet("explain", before.primary).output
            #expect(explanation.contains("\(before.backups[0]) cannot reach \(before.primary)"))
            try network.heal()
            try eventually("the warning clears", limit: 30) {
                try !cell.attempt(["health"]).output.contains(code)
            }
        }
    }

    @Test(
        "broken-links: another master leads when a chunk server cannot reach the leader",
        .enabled(if: Scenario.isChosen("broken-links")))
    func serverFromLeader() throws {
        try Scenario.runOnHosts("broken-links", servers: 3) { scenario, network in
            let (cell, leader) = (scenario.cell, try scenario.cell.leader())
            try network.cut(["chunkserver-1"], [leader], oneWay: true)
            try eventually("another master leads", limit: 40) { try cell.leader() != leader }
            try scenario.copies(3, limit: 60)
            try scenario.workload.progress(limit: 30)
            try network.heal()
            try network.cut([Network.desk], [try cell.leader()])
            let health = try cell.attempt(["health", "--deadline", "15"]).output
            #expect(health.contains("CLIENT_CANNOT_REACH"), "\(health)")
            try network.heal()
        }
    }

    @Test(
        "client-loses-primary: a backup takes over, and no member leaves",
        .enabled(if: Scenario.isChosen("client-loses-primary")))
    func clientFromPrimary() throws {
        try Scenario.runOnHosts("client-loses-primary") { scenario, network in
            let before = try scenario.place()
            try network.cut(["client-1"], [before.primary])
            try eventually("another member is the primary", limit: 15 * Scenario.slowness) {
                try scenario.place().primary != before.primary
            }
            try scenario.workload.progress(limit: 10 * Scenario.slowness)
            #expect(try scenario.workload.stalls().read < 5 * Scenario.slowness)
            let after = try scenario.place()
            #expect(Set(after.backups + [after.primary]) == Set(before.backups + [before.primary]))
            #expect(after.epoch == before.epoch + 1)
            try network.heal()
        }
    }

    @Test(
        "isolate-client: the session survives 20 s without a network, and writes continue",
        .enabled(if: Scenario.isChosen("isolate-client")))
    func clientFromAll() throws {
        try Scenario.runOnHosts("isolate-client") { scenario, network in
            try network.cut(["client-1"], network.others("client-1"))
            try scenario.workload.awaitStall(seconds: 20)
            try network.heal()
            let healed = now()
            try scenario.workload.progress(limit: 10 * Scenario.slowness)
            print("    isolate-client: resumed \(seconds(now() - healed)) after the network")
        }
    }

    @Test(
        "expire-client: another client takes over, and late writes are refused",
        .enabled(if: Scenario.isChosen("expire-client")))
    func expiredClient() throws {
        try Cell.withHosts(servers: 3) { cell, network in
            let reading = cell.folder + "/mnt2"
            try cell.mount(reading, on: "client-2")
            let turns = cell.folder + "/turns"
            let writer = try cell.start(
                program: "clients.overwrite_until_error", cell.mount + "/file", turns)
            try eventually("the first client writes") { (Int(readText(turns)) ?? 0) > 10 }
            try network.cut(["client-1"], network.others("client-1"))
            func hasSession() throws -> Bool {
                try cell.martlet("client", "list").output.contains(":\(cell.mount) ")
            }
            try throughout(seconds: 35, "nobody needs its session to end", hasSession)
            #expect(writer.isRunning)
            let content = noise(1 << 20, seed: 13)
            try writeFile(reading + "/file", content, sync: true)
            #expect(try !hasSession())
            try network.heal()
            #expect(try writer.wait(limit: 60).status == EIO)
            try eventually("its late writes are delivered or dropped", limit: 150) {
                let sockets = try run(network.enter("client-1") + ["ss", "-Htn"]).output
                // The third column counts the bytes that the peer has not acknowledged.
                return sockets.split(separator: "\n").allSatisfy {
                    $0.split(separator: " ")[2] == "0"
                }
            }
            #expect(readBytes(reading + "/file") == content)
            // The mount itself goes on, in a new session.
            #expect(readBytes(cell.mount + "/file") == content)
            try writeFile(cell.mount + "/other", content, sync: true)
            #expect(readBytes(reading + "/other") == content)
        }
    }

    @Test(
        "heal-partition: a chunk server and a master return soon after a long partition",
        .enabled(if: Scenario.isChosen("heal-partition")))
    func back() throws {
        try Scenario.runOnHosts("heal-partition") { scenario, network in
            let leader = try scenario.cell.leader()
            let lost = [
                try scenario.place().backups[0], leader == "master-1" ? "master-2" : "master-1",
            ]
            try network.cut(lost, network.others(lost[0], lost[1]))
            try scenario.workload.progress(limit: 30)
            // TCP lengthens the interval of its retransmissions meanwhile.
            try scenario.workload.endure(seconds: 30)
            try network.heal()
            let healed = now()
            try eventually("\(lost) are back", limit: 10 * Scenario.slowness) {
                let health = try scenario.cell.attempt(["health"]).output
                return !health.contains("_DOWN")
            }
            print("    heal-partition: \(seconds(now() - healed)) after the network")
        }
    }

    @Test(
        "isolate-leader: another master leads, and no change happens twice",
        .enabled(if: Scenario.isChosen("isolate-leader")))
    func isolatedLeader() throws {
        try Scenario.runOnHosts("isolate-leader", servers: 3, pause: 1_000, isStorm: true) {
            scenario, network in
            for isOneWay in [false, true] {
                let leader = try scenario.cell.leader()
                let masters = network.members.filter { $0.hasPrefix("master") && $0 != leader }
                try network.cut([leader], masters, oneWay: isOneWay)
                try scenario.workload.progress(syncs: 20, limit: 30)
                try scenario.expectStalls(write: 3, read: 3)
                #expect(try scenario.cell.leader() != leader)
                try network.heal()
                try scenario.workload.progress(syncs: 20, limit: 30)
                try scenario.expectStalls(write: 3, read: 3)
            }
        }
    }

    @Test(
        "partition-masters: a master that reaches a majority becomes a stable leader",
        .enabled(if: Scenario.isChosen("partition-masters")))
    func partial() throws {
        try Scenario.runOnHosts(
            "partition-masters", masters: 5, servers: 3, pause: 1_000, isStorm: true
        ) {
            scenario, network in
            func round() throws -> Double {
                number("round", in: try scenario.cell.martlet("status", "--json").output) ?? 0
            }
            let masters = network.members.filter { $0.hasPrefix("master") }
            func shape(_ name: String, _ cut: (String, [String]) throws -> Void) throws {
                let leader = try scenario.cell.leader()
                let before = try round()
                try cut(leader, masters.filter { $0 != leader })
                try scenario.workload.progress(syncs: 20, limit: 30)
                try scenario.expectStalls(write: 5, read: 5)
                try throughout(seconds: 5, "\(name): few ballots") { try round() <= before + 2 }
                try network.heal()
                try scenario.workload.progress(syncs: 20, limit: 30)
                try scenario.expectStalls(write: 5, read: 5)
            }
            try shape("only one sees a majority") { leader, others in
                let hub = others[0]
                for (index, one) in masters.enumerated() {
                    let rest = masters[(index + 1)...].filter { $0 != hub }
                    if one != hub, !rest.isEmpty { try network.cut([one], rest) }
                }
            }
            try shape("the leader is alone, the others see each other through one") {
                leader, others in
                try network.cut([leader], others)
                try network.cut([others[1]], [others[2], others[3]])
                try network.cut([others[2]], [others[3]])
            }
            try shape("a chain") { leader, others in
                let chain = [others[0], others[1], leader, others[2], others[3]]
                for first in 0..<3 { try network.cut([chain[first]], Array(chain[(first + 2)...])) }
            }
        }
    }

    @Test(
        "random-network: no call fails while links, hosts and packets are lost at random",
        .enabled(if: Scenario.isChosen("random-network")))
    func random() throws {
        try Scenario.runOnHosts("random-network") { scenario, network in
            var random = SeededRandom(seed: UInt64(getpid()))
            for _ in 0..<(Scenario.isFull ? 20 : 5) {
                let hosts = network.others(Network.desk)
                let victim = hosts[random.below(hosts.count)]
                let others = network.others(victim)
                switch random.below(4) {
                case 0: try network.cut([victim], others)
                case 1: try network.cut([victim], [others[random.below(others.count)]])
                case 2: try network.cut([victim], others, oneWay: random.below(2) == 0)
                default: try network.cut(others, others, percent: 5)
                }
                try scenario.workload.endure(seconds: Double(5 + random.below(60)) / 10)
                try network.heal()
                try scenario.workload.progress(limit: 30)
            }
        }
    }
}
