// Scenario "links": links between chunk servers break for good while clients write. An operator
// then applies a plan and changes the goal. The seed selects the goal (1, 2 or 3) and the fault.
//
//  liveness    every write is answered
//  repair      every set that can reach its goal has it and serves, within a minute (C22, C23)
//  diagnosis   the leader names the broken links, and no others
//  plan        the plan ends, and completes the moves that no fault affects
//  goal        members and minMembers follow the goal, and surplus replicas are deleted (C24)
//  flapping    a settled cell starts no epochs
//
// PageCheck verifies every read, including a final read of all data.

import Base
import LogStore
import Master
import Node
import Supervisor
import Wire

/// See the head of this file.
final class LinksScenario: Scenario, WorldObserver {
    private enum Fault: String, CaseIterable {
        case intact = "links-intact"
        case oneLink = "one-link"
        case twoLinks = "two-links"
        case isolated = "server-isolated"
    }

    let world: World
    private let fault: Fault
    private var goal: Int
    private let history = DataHistory()
    private var clients: [DataClient] = []
    private let admin: OperatorClient
    private var random: SeededRandom
    /// Blocked directions, by place. The place of a chunk server is the number of its disk.
    private var blocked: [(from: Int, to: Int)] = []
    /// Sets whose only replica is on an isolated server.
    private var stranded: [SetID] = []
    private(set) var probes: [String] = []

    init(seed: UInt64, random: inout SeededRandom) {
        goal = 1 + Int(seed % 3)
        // Each fault meets each goal.
        fault = Fault.allCases[Int(seed % UInt64(Fault.allCases.count))]
        let servers = (fault == .oneLink ? 3 : 4) + random.below(2)
        var sizes = ReplicasScenario.Sizes(isFull: false, random: &random)
        (sizes.segment, sizes.drift, sizes.scrub) = (256 << 10, 10_000, .init())
        (sizes.repairDelay, sizes.trashTime) = (Limits.repairDelay, Limits.trashTime)
        var nodes = ReplicasScenario.masterNodes(1, goal: goal, sizes, &random)
        for place in 1...servers {
            let node = ReplicasScenario.chunkServer(
                place - 1, place: place, masters: 1, sizes, &random
            ).0
            nodes.append(node)
        }
        world = World(nodes: nodes, clients: 4, random: &random)
        world.network.nature.isStream = random.chance(1, of: 2)
        admin = OperatorClient(number: 3, world: world, masters: 1, servers: [], random: &random)
        self.random = random.fork()
        for number in 0..<3 {
            clients.append(
                DataClient(
                    number: number, world: world, masters: 1, history: history, appetite: .few,
                    random: &random))
        }
        world.observer = self
        world.describeFrame = ReplicasScenario.describe
    }

    private var leader: MasterCore? { world.nodes[0].core as? MasterCore }
    private var sets: [SetStatus] {
        leader?.report?.cluster.setMap(after: SetID(rawValue: 0)).sets ?? []
    }
    private var places: Range<Int> { 1..<world.nodes.count }

    func run() {
        for node in world.nodes { world.start(node) }
        admin.isStopping = true
        admin.start()
        world.run(until: world.now + .seconds(3))
        for client in clients { client.start() }
        let steps = [
            work, breakLinks, work, { self.awaitGoal("repair") }, checkDiagnosis, rebalance,
            changeGoal, checkStability, healAndRead,
        ]
        for step in steps where world.failure == nil { step() }
        probes.append(fault.rawValue)
    }

    private func work() {
        for client in clients { client.goOn(25) }
        world.run(until: world.now + .seconds(1))
        for client in clients { client.isStopping = true }
        world.expect("liveness", within: .seconds(25)) {
            clients.filter { !$0.isIdle }.map(\.firstOpen)
        }
    }

    /// The first link is one that a set with data uses, if the set has a backup.
    private func breakLinks() {
        guard let used = sets.first(where: { $0.stored > 0 })?.configuration else {
            return world.fail("start", "no set has data")
        }
        let others = places.filter { !used.members.contains(DiskID(rawValue: UInt64($0))) }
        var order = ([used.primary] + used.backups).map { Int($0.rawValue) } + others
        if random.chance(1, of: 2) { order.swapAt(0, 1) }
        let pairs: [(Int, Int)] =
            switch fault {
            case .intact: []
            case .oneLink: [(order[0], order[1])]
            case .twoLinks: [(order[0], order[1]), (order[2], order[[0, 1, 3][random.below(3)]])]
            case .isolated: order.dropFirst().map { ($0, order[0]) }
            }
        let isOneWay = random.chance(1, of: 2)
        blocked = pairs + (isOneWay ? [] : pairs.map { ($0.1, $0.0) })
        for (from, to) in blocked { world.block(from, to, true, holds: random.chance(1, of: 2)) }
        if isOneWay, !pairs.isEmpty { probes.append("one-way") }
        guard fault == .isolated else { return }
        let disk = DiskID(rawValue: UInt64(order[0]))
        stranded = sets.filter { $0.configuration.members == [disk] }.map(\.id)
    }

    private func awaitGoal(_ check: String) {
        world.expect(check, within: .seconds(45)) {
            guard !sets.isEmpty else { return ["no leader"] }
            return sets.filter { set in
                let isComplete =
                    set.configuration.members.count == goal
                    && set.configuration.minMembers == min(2, goal)
                return !(set.isServing && (isComplete || stranded.contains(set.id)))
            }.map { "goal \(goal), blocked \(blocked): \($0)" }
        }
    }

    private func checkDiagnosis() {
        let expected = Set(blocked.map { [$0.from, $0.to].sorted() })
        world.expect("diagnosis", within: .seconds(20)) {
            guard let found = leader?.report?.repairDiagnostics else { return ["no leader"] }
            let named = found.brokenLinks.map { link in
                [link.from, link.to].compactMap { world.place(of: .server($0)) }.sorted()
            }
            let unreachable = found.unreachable.compactMap { world.place(of: .server($0)) }
            let isolated = fault == .isolated ? blocked.prefix(1).map(\.to) : []
            return Set(named) == expected && unreachable == isolated ? [] : ["\(found)"]
        }
    }

    /// Moves the largest sets, over a broken link where possible.
    private func rebalance() {
        let moves = sets.sorted { $0.stored > $1.stored }.prefix(4).compactMap(move)
        guard !moves.isEmpty else { return }
        admin.order(.startRebalance(Rebalance(id: 7, bytesPerSecond: 0, moves: moves)))
        work()
        var plan: Rebalance? { leader?.report?.cluster.operations.rebalance }
        // A set that changed in the meantime makes the plan stale.
        if admin.done.contains("operation-refused") { return }
        world.expect("plan", within: .seconds(75)) {
            plan?.state == .finished
                ? [] : ["blocked \(blocked)", "\(sets.filter { $0.task != nil })"]
        }
        for move in plan?.moves ?? [] {
            let members = sets.first { $0.id == move.set }?.configuration.members ?? []
            let other = members.contains(move.from) ? "move-abandoned" : "move-redirected"
            probes.append(move.state == .done ? "moved-at-goal-\(goal)" : other)
            let isUnaffected = fault == .intact || goal == 1 && !isBlocked(move.from, move.to)
            if isUnaffected, move.state != .done { world.fail("plan", "not done: \(move)") }
        }
        awaitGoal("repair")
    }

    private func move(_ set: SetStatus) -> ReplicaMove? {
        let current = set.configuration
        let targets = places.map { DiskID(rawValue: UInt64($0)) }
            .filter { !current.members.contains($0) }
        guard !targets.isEmpty else { return nil }
        return ReplicaMove(
            set: set.id, epoch: current.epoch,
            from: current.members[random.below(current.members.count)],
            to: targets.first { isBlocked(current.primary, $0) }
                ?? targets[random.below(targets.count)], bytes: set.stored)
    }

    private func isBlocked(_ one: DiskID, _ other: DiskID) -> Bool {
        blocked.contains { Set([$0.from, $0.to]) == [Int(one.rawValue), Int(other.rawValue)] }
    }

    /// A random node loses power while the sets change.
    private func changeGoal() {
        let old = goal
        goal = 1 + (old + random.below(2)) % 3
        admin.order(.setGoal(UInt8(goal)))
        for client in clients { client.goOn(25) }
        world.settle("goal change", within: .seconds(10), { admin.isIdle }, open: { [] })
        // A new leader waits out the repair delay for sets that once lost a member.
        let first = goal > old ? 1 : 0
        let victim = world.nodes[first + random.below(world.nodes.count - first)]
        world.crash(victim, power: true)
        world.start(victim)
        for client in clients { client.isStopping = true }
        world.expect("liveness", within: .seconds(25)) {
            clients.filter { !$0.isIdle }.map(\.firstOpen)
        }
        awaitGoal("goal")
        probes.append(goal > old ? "goal-raised" : "goal-lowered")
        guard goal < old, fault == .intact || goal == 1 else { return }
        world.expect("goal", within: .seconds(5)) {
            sets.filter { $0.copies.count { $0.stored > 0 } > goal }.map { "not freed: \($0)" }
        }
    }

    private func checkStability() {
        work()
        checkDiagnosis()
        world.run(until: world.now + .seconds(2))
        awaitGoal("repair")
        let before = sets.map(\.configuration)
        world.run(until: world.now + .seconds(10))
        let changed = sets.map(\.configuration).filter { !before.contains($0) }
        if !changed.isEmpty { world.fail("flapping", "\(changed)") }
    }

    private func healAndRead() {
        world.healNetwork()
        (blocked, stranded) = ([], [])
        checkDiagnosis()
        awaitGoal("repair")
        clients[0].views = history.views
        for chunk in history.chunks {
            for block in 0..<UInt16(Cell.blocks) {
                clients[0].read(chunk, block, member: nil, isPinned: true)
            }
        }
        world.expect("liveness", within: .seconds(10)) {
            clients[0].isIdle ? [] : [clients[0].firstOpen]
        }
    }

    func stepped(_ node: SimNode) {}
    func fault(_ number: Int) {}
    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {}
    func halted(_ node: SimNode, _ reason: String) { world.fail("halt", "\(node.name): \(reason)") }
}
