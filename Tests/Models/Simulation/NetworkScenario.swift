// Scenario "network": two real clients sync files while a fault of the network lasts. The cell has
// four hosts with a chunk server each, and three of them run a master. The seed selects the fault.
//
//  liveness     once the cell has adapted, every synced write is prompt
//  leadership   it settles on a master that most servers can use (C25)
//  flapping     a flapping host is paused, and does not multiply the sets (C26)
//  relay        a client without a path to the leader keeps its session and its rights (C27)
//  content      each client reads all files of the other

import Base
import Client
import Consensus
import Master
import Node
import Supervisor
import Wire

final class NetworkScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Fault: String, CaseIterable {
        /// One host loses large packets.
        case leaderHost, otherHost
        /// The masters hear each other, but only the leader's own chunk server can use it. That
        /// server can use no other master.
        case leaderFromServers
        case flappingHost, flappingLeader
        /// The client with the key loses all packets to the leader, or the large ones.
        case clientFromLeader, clientLargePackets
        /// The clients lose large packets to one chunk server.
        case clientsFromServer
    }
    private static let key: UInt64 = 1

    private let fault: Fault
    /// Of the faulty side: inbound, outbound, or both.
    private let directions: (in: Bool, out: Bool)
    private var home = InodeID.root
    private var written: [[Int]] = [[], []]
    private var longestWrite = Interval.zero
    private var measuredFrom = Instant(nanoseconds: .max)

    init(seed: UInt64, random: inout SeededRandom) {
        fault = Fault.allCases[Int(seed % UInt64(Fault.allCases.count))]
        directions = (seed % 3 != 1, seed % 3 != 2)
        super.init(
            title: fault.rawValue, masters: 3, servers: 4, observerKey: Self.key, random: &random
        ) { ($0.repairDelay, $0.grayPause) = (Limits.repairDelay, Limits.grayPause) }
    }

    private var leader: Int? { (0..<masters).first { core($0)?.isLeading == true } }
    private func core(_ place: Int?) -> MasterCore? {
        place.flatMap { world.nodes[$0].core as? MasterCore }
    }
    private var setCount: Int { core(leader)?.report?.cluster.setMap(after: .none).sets.count ?? 0 }
    private func places(ofHost host: Int) -> [Int] {
        (host < masters ? [host] : []) + [masters + host]
    }
    private func others(than places: [Int]) -> [Int] {
        (0..<world.nodes.count + world.clients).filter { !places.contains($0) }
    }

    func run() {
        defer { end() }
        setUp()
        guard let first = leader else { return expect(false, "start", "no leader") }
        switch fault {
        case .leaderHost, .otherHost:
            let host = fault == .leaderHost ? first : (first + 1 + random.below(3)) % 4
            dropLargeFrames(between: places(ofHost: host), others(than: places(ofHost: host)))
            expectSettled(after: .seconds(15)) { $0 != host }
        case .leaderFromServers:
            let own = masters + first
            dropLargeFrames(
                between: [first], (masters..<world.nodes.count).filter { $0 != own }, over: 100)
            for master in 0..<masters where master != first { world.block(own, master, true) }
            expectSettled(after: .seconds(20)) { $0 != first }
        case .clientsFromServer:
            dropLargeFrames(between: others(than: Array(world.nodes.indices)), [masters])
            wait(.seconds(20))
            stopWriters()
        case .flappingHost: flap(host: 3)
        case .flappingLeader: flap(host: first)
        case .clientFromLeader, .clientLargePackets: cutClient(from: first)
        }
        world.healNetwork()
        world.expect("relay", within: .seconds(25)) {
            core(leader)?.report?.grayFaults.clients.map { "still relayed: \($0)" } ?? ["no leader"]
        }
        checkContent()
    }

    private func setUp() {
        for node in world.nodes { world.start(node) }
        wait(.seconds(3))
        perform(writer) { [self] program in
            program.connect()
            home = try program.makeDirectory(0, in: .root)
            try program.files.syncAll()
            let key = ClientKey(id: Self.key, name: "home", root: home, squashesRoot: false)
            try program.allow(key)
        }
        perform(observer) { $0.connect() }
        for (index, program) in [writer, observer].enumerated() {
            start(program) { [self] in try keepWriting($0, index) }
        }
        wait(.seconds(3))
    }

    private func keepWriting(_ program: Program, _ index: Int) throws {
        while !program.isStopping {
            let (number, start) = (written[index].count * 2 + index, world.now)
            try program.put(number, in: home)
            try program.files.syncAll()
            if fault == .clientLargePackets { try exchangeLargeFrames(program, number) }
            written[index].append(number)
            longestWrite = max(longestWrite, world.now - min(max(start, measuredFrom), world.now))
            program.sleep(Self.second)
        }
    }

    /// The target of a link travels in a request of this client, and in a reply to the other.
    private func exchangeLargeFrames(_ program: Program, _ number: Int) throws {
        let (name, target) = (Array("link-\(number)".utf8), Program.content(number, length: 3_000))
        _ = try program.files.makeSymlink(home, name, target: target, user: 0, group: 0)
        for entry in try program.list(home).filter({ $0.kind == .symlink }).suffix(2) {
            _ = try program.files.readLink(entry.inode)
        }
    }

    private func dropLargeFrames(between faulty: [Int], _ others: [Int], over size: Int = 1_500) {
        for place in faulty {
            for other in others {
                if directions.out { world.network[place, other].sizeLimit = size }
                if directions.in { world.network[other, place].sizeLimit = size }
            }
        }
    }

    private func expectSettled(after delay: Interval, isFit: (Int) -> Bool) {
        wait(delay)
        expect(leader.map(isFit) == true, "leadership", "the leader is at \(leader ?? -1)")
        expectSteadyService { wait(.seconds(25)) }
    }

    private func stopWriters() {
        for program in [writer, observer] { program.isStopping = true }
        for program in [writer, observer] { finish(program) }
    }

    /// The writers stop at the end, while the fault still lasts.
    private func expectSteadyService(during body: () -> Void) {
        let ballot = core(leader)?.paxos?.promised
        measuredFrom = world.now
        body()
        stopWriters()
        expect(core(leader)?.paxos?.promised == ballot, "leadership", "another election")
        // A stalled connection takes this long to fail.
        expect(longestWrite < Limits.unheardTime, "liveness", "a write took \(longestWrite)")
    }

    private func flap(host: Int) {
        let (before, period) = (setCount, Interval.milliseconds(Int64(4_000 + random.below(2_000))))
        func flap(times: Int) {
            for step in 0..<times * 2 {
                for place in places(ofHost: host) {
                    for other in others(than: places(ofHost: host)) {
                        world.block(place, other, step % 2 == 0, holds: directions.in)
                        world.block(other, place, step % 2 == 0, holds: directions.in)
                    }
                }
                wait(period)
            }
        }
        flap(times: 4)
        expectSteadyService { flap(times: 3) }
        expect(setCount <= 2 * before, "flapping", "\(before) sets became \(setCount)")
        let paused = core(leader)?.report?.grayFaults.disks.filter { $0.pauseSeconds > 0 }
        expect(paused?.map { Int($0.disk.rawValue) } == [host + 1], "flapping", "\(paused ?? [])")
    }

    private func cutClient(from master: Int) {
        let client = world.nodes.count + observer.process.number
        if fault == .clientLargePackets {
            dropLargeFrames(between: [client], [master])
        } else {
            world.block(client, master, directions.out, holds: random.chance(1, of: 2))
            world.block(master, client, directions.in, holds: random.chance(1, of: 2))
        }
        expectSettled(after: .seconds(10)) { $0 == master }
        let relayed = core(master)?.report?.grayFaults.clients.map(\.client.session) ?? []
        expect(relayed.count == 1 && relayed != [.none], "relay", "relayed sessions: \(relayed)")
        perform(observer) { [self] program in
            let outside = try? program.makeDirectory(1, in: .root)
            expect(outside == nil, "relay", "the key has made a directory outside of its own")
        }
    }

    private func checkContent() {
        for (index, program) in [observer, writer].enumerated() {
            perform(program) { [self] program in
                for number in written[index] {
                    let found = try program.get(number, in: home)
                    expect(found == Program.content(number), "content", "file \(number)")
                }
            }
        }
    }
}
