// Scenario "files": processes that use a cell through the real client, with their threads; masters,
// chunk servers and chaos, then calm; one process may be killed in the middle. Then everything
// loses power, and a new process reads all that is there. FilesHistory says what it must find.
//
//  errors     no call fails
//  liveness   in calm every call ends

import Base
import ChunkServer
import Client
import Master
import Node
import Wire

/// The scenario; see the head of the file.
final class FilesScenario: Scenario, WorldObserver {
    let world: World
    private let chaos: Chaos
    private let history = FilesHistory()
    private let addresses: [MasterMember]
    private var programs: [FilesProgram] = []
    /// Has data moved about.
    private var keeper: OperatorClient?
    private var keys: KeyKeeper?
    private var random: SeededRandom
    private var reached: Set<String> = []

    init(withKeys: Bool = false, random: inout SeededRandom) {
        let masters = random.chance(1, of: 2) ? 1 : 3
        let servers = 3 + random.below(2)
        let isFull = random.chance(1, of: 4)
        var sizes = ReplicasScenario.Sizes(isFull: isFull, random: &random)
        // With worse clocks reads may be stale.
        sizes.drift = min(sizes.drift, 50_000)
        var nodes = ReplicasScenario.masterNodes(masters, goal: 3, sizes, &random)
        for number in 0..<servers {
            nodes.append(
                ReplicasScenario.chunkServer(
                    number, place: nodes.count, masters: masters, sizes, &random
                ).0)
        }
        addresses = ReplicasScenario.addresses(masters)
        let processes = 1 + random.below(3)
        // The last places are for who reads everything in the end, and for an operator.
        let clients = processes + 2
        world = World(
            nodes: nodes, clients: clients + (withKeys ? KeyKeeper.places : 0), random: &random)
        var swarm = Swarm(random: &random, allowed: isFull ? FaultKind.allCases : FaultKind.usual)
        swarm.rots(oneOf: masters..<masters + servers, random: &random)
        chaos = Chaos(world: world, swarm: swarm, random: &random)
        self.random = random.fork()
        world.observer = self
        world.describeFrame = ReplicasScenario.describe
        if withKeys { keys = KeyKeeper(at: clients, world, masters: masters, random: &self.random) }
        for _ in 0..<processes { addProgram() }
        for program in programs { program.mayBeFull = isFull }
        guard self.random.chance(1, of: 3) else { return }
        keeper = OperatorClient(
            number: processes + 1, world: world, masters: masters,
            servers: (0..<servers).map { ServerID(rawValue: UInt64(11 + $0)) },
            random: &self.random)
    }

    private func addProgram() {
        let options = ClientOptions(
            label: "\(ClientView.mountPrefix)\(programs.count)",
            cacheBytes: [0, 1 << 20][random.below(2)], writeBufferBytes: 4 << 20,
            usesJournal: random.chance(3, of: 4))
        let process = SimProcess(
            number: programs.count, world: world, masters: addresses, options: options,
            keyID: keys.map { _ in KeyKeeper.home }, random: &random)
        programs.append(FilesProgram(process, history, random: &random))
    }

    var probes: [String] {
        programs.reduce(reached.union(keeper?.done ?? [])) { $0.union($1.reached) }.sorted()
    }

    func run() {
        defer { for program in programs { program.process.end() } }
        defer { keys?.end() }
        for node in world.nodes { world.start(node) }
        keys?.start(withData: true)
        for program in programs { program.start(threads: 1 + random.below(2)) }
        keeper?.start()
        world.run(until: Instant(nanoseconds: 3_000_000_000))
        let end = world.now + .seconds(4)
        chaos.begin(until: end)
        world.run(until: world.now + .seconds(2))
        if programs.count > 1, random.chance(1, of: 2) {
            programs[random.below(programs.count)].process.die()
            reached.insert("process-killed")
        }
        world.run(until: end)
        chaos.calm()
        world.run(until: world.now + .seconds(1))
        if random.chance(1, of: 6) { cutOff() }
        for program in programs { program.isStopping = true }
        keeper?.isStopping = true
        settle("calm")
        reached.formUnion(keys?.reached ?? [])
        guard world.failure == nil else { return }
        for node in world.nodes { world.crash(node, power: true) }
        for node in world.nodes { world.start(node) }
        addProgram()
        programs[programs.count - 1].audit()
        settle("audit")
        if history.reads > 20 { reached.insert("many-reads") }
    }

    /// A process is alone for longer than its session lasts.
    private func cutOff() {
        let program = programs[random.below(programs.count)]
        guard !program.process.isDead else { return }
        program.wasCutOff = true
        history.tear(filesOf: program.process.number)
        let place = world.nodes.count + program.process.number
        let start = world.now
        let end = start + Limits.sessionTerm + .seconds(Int64(2 + random.below(10)))
        while world.now < end, world.failure == nil {
            // What was planned in the chaos still heals the network.
            for node in world.nodes.indices {
                world.block(place, node, true)
                world.block(node, place, true)
            }
            world.run(until: world.now + .milliseconds(50))
            guard world.now - start > .seconds(2) else { continue }
            for other in programs where other !== program { other.isStopping = true }
        }
        world.healNetwork()
        world.run(until: world.now + .seconds(1))
        reached.insert("process-cut-off")
    }

    /// Lets everything come right, within a bound of virtual time: a session's term and more.
    private func settle(_ when: String) {
        world.settle(when, within: .seconds(90)) {
            programs.allSatisfy(\.isIdle) && keeper?.isIdle ?? true && keys?.isIdle ?? true
        } open: {
            programs.filter { !$0.isIdle }.map(\.state)
        }
    }

    func stepped(_ node: SimNode) {}
    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {}
    func fault(_ number: Int) { chaos.perform(number) }
    func halted(_ node: SimNode, _ reason: String) {
        guard reason.contains("failed: "), reason.contains("disk error") else {
            return world.fail("halt", "\(node.name): \(reason)")
        }
        chaos.restart(node)
    }
}
