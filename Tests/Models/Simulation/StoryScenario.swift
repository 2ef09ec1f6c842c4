// The base of scenarios in which two real clients act out one story with random timing.

import Base
import Client
import LogStore
import Master
import Node
import Wire

class StoryScenario: WorldObserver, @unchecked Sendable {
    typealias Program = PromisesProgram
    static let second = Interval.seconds(1)
    static let servers = 3

    let world: World
    private let title: String
    let masters: Int
    let writer: Program
    let observer: Program
    var random: SeededRandom
    var chaos: Chaos?
    var reached: Set<String> = []

    init(
        title: String, masters: Int? = nil, servers: Int = StoryScenario.servers,
        isFull: Bool = false, clients: Int = 2, observerKey: UInt64? = nil,
        checkpointEntries: UInt64 = Limits.checkpointEntries,
        random: inout SeededRandom, adjust: (inout ReplicasScenario.Sizes) -> Void = { _ in }
    ) {
        self.title = title
        let masters = masters ?? (random.chance(1, of: 2) ? 1 : 3)
        self.masters = masters
        var sizes = ReplicasScenario.Sizes(isFull: false, random: &random)
        (sizes.drift, sizes.segment, sizes.checkpoint) = (0, 512 << 10, 1 << 20)
        sizes.checkpointEntries = checkpointEntries
        sizes.scrub = ScrubConfiguration(
            period: Limits.scrubPeriod, bytesPerSecond: Limits.scrubRate)
        if isFull { (sizes.capacity, sizes.spaceHeadroom) = (10 << 20, 1 << 20) }
        adjust(&sizes)
        var nodes = ReplicasScenario.masterNodes(masters, goal: 3, sizes, &random)
        for number in 0..<servers {
            nodes.append(
                ReplicasScenario.chunkServer(
                    number, place: nodes.count, masters: masters, sizes, &random
                ).0)
        }
        world = World(nodes: nodes, clients: clients, random: &random)
        writer = Self.program(0, in: world, masters: masters, &random)
        observer = Self.program(1, in: world, masters: masters, key: observerKey, &random)
        self.random = random.fork()
        world.observer = self
        world.describeFrame = ReplicasScenario.describe
    }

    static func program(
        _ number: Int, in world: World, masters: Int, usesJournal: Bool = true, key: UInt64? = nil,
        _ random: inout SeededRandom
    ) -> Program {
        var options = ClientOptions(
            label: usesJournal ? "\(ClientView.mountPrefix)\(number)" : "program",
            cacheBytes: 1 << 20, writeBufferBytes: 4 << 20,
            usesJournal: usesJournal)
        let author = Author(.init(user: UInt32(number), program: [], host: []))
        (options.author, options.callingProcess) = ({ author }, { 1 })
        let process = SimProcess(
            number: number, world: world, masters: ReplicasScenario.addresses(masters),
            options: options, keyID: key, random: &random)
        return Program(process, random: &random)
    }

    /// A client without a journal, such as a command or a program that uses MartletKit.
    func libraryClient(_ number: Int) -> Program {
        Self.program(number, in: world, masters: masters, usesJournal: false, &random)
    }

    var probes: [String] { (reached + [title]).sorted() }

    /// Starts the servers and connects both clients.
    func begin(connectingAfter delay: Interval = .zero) {
        for node in world.nodes { world.start(node) }
        if delay > .zero { wait(delay) }
        for program in [writer, observer] { start(program) { $0.connect() } }
        wait(.seconds(4))
    }
    func end() { for program in [writer, observer] { program.process.end() } }

    // MARK: Running programs

    func start(_ program: Program, _ body: @escaping @Sendable (Program) throws -> Void) {
        program.run { [self] in
            do { try body(program) } catch { expect(false, "errors", "\(error)") }
        }
    }

    func perform(_ program: Program, _ body: @escaping @Sendable (Program) throws -> Void) {
        guard world.failure == nil else { return }
        start(program, body)
        finish(program)
    }

    func finish(_ program: Program) { waitUntil("\(program.state)") { program.isIdle } }

    func waitUntil(_ subject: @autoclosure () -> String, _ holds: () -> Bool) {
        let deadline = world.now + .seconds(90)
        while !holds(), world.failure == nil {
            expect(world.now < deadline, "liveness", "\(subject()) does not finish")
            wait(.milliseconds(5))
        }
    }

    func disconnect(_ program: Program, from nodes: Range<Int>) {
        let place = world.nodes.count + program.process.number
        for node in nodes {
            world.block(place, node, true)
            world.block(node, place, true)
        }
    }

    /// Keeps the cell at the previous release until its masters restart. Overwrites are then not
    /// announced (K50), so only K11 reveals those of a lost writer.
    func deferUpgrade() {
        for master in 0..<masters { world.nodes[master].release = Release.previous.version }
    }

    /// The writer dies once write-back has stored the data of `write`, but before its commit.
    func killWriter(during write: @escaping @Sendable (Program) throws -> Void) {
        // An overwrite waits for the writer's earlier changes (K19), so those must not be lost.
        perform(writer) { try $0.files.syncAll() }
        writer.process.losesRequest = { frame in
            guard case .change(let change)? = try? MetadataRequest(frame).body else { return false }
            guard case .journal(let entries) = change else { return change.isCommit }
            return entries.contains(where: \.change.isCommit)
        }
        perform(writer, write)
        wait(.milliseconds(900))
        writer.process.die()
    }

    func restartLeader() {
        for node in world.nodes where (node.core as? MasterCore)?.isLeading == true {
            world.crash(node, power: false)
            world.start(node)
            reached.insert("leader-restarted")
        }
    }

    func wait(_ interval: Interval) { world.run(until: world.now + interval) }
    func waitRandomly(upTo milliseconds: Int) {
        wait(.milliseconds(Int64(random.below(milliseconds))))
    }

    func expect(_ holds: Bool, _ check: String, _ detail: @autoclosure () -> String) {
        if !holds { world.fail(check, "\(title): \(detail())") }
    }

    func stepped(_ node: SimNode) {}
    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {}
    func fault(_ number: Int) { chaos?.perform(number) }
    func halted(_ node: SimNode, _ reason: String) {
        guard let chaos, reason.contains("disk error") else {
            return world.fail("halt", "\(node.name): \(reason)")
        }
        chaos.restart(node)
    }
}

extension Change {
    fileprivate var isCommit: Bool { if case .extend = self { true } else { false } }
}
