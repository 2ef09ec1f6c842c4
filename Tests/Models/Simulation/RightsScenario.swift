// Scenario "rights": processes that have directories for themselves (K1), three masters, chaos,
// then calm; in the end one process dies with what it has not told. Checks:
//
//  names     a name shows what its only writer last did, to whoever asks, wherever that was decided
//  stall     while masters die one by one, no call waits for long
//  liveness  in calm every call ends
//  equal     what a client has is, to the last attribute and offset, what the masters have
//  prefix    of a process that died remains what it did first, and all that was synced or seen

import Base
import Client
import Master
import Node
import Wire

/// The scenario; see the head of the file.
final class RightsScenario: Scenario, WorldObserver, @unchecked Sendable {
    private static let masters = 3
    /// A new leader is there within a second, and what others want comes within another one.
    private static let stall = Interval.milliseconds(2_500)
    let world: World
    private let chaos: Chaos
    private let history: NameHistory
    private var programs: [NamesProgram] = []
    private var keys: KeyKeeper?
    private var random: SeededRandom
    private var reached: Set<String> = []

    init(withKeys: Bool = false, random: inout SeededRandom) {
        var sizes = ReplicasScenario.Sizes(isFull: false, random: &random)
        sizes.drift = 100
        // Short pauses make grants and recalls frequent.
        sizes.grantPause = .microseconds([12, 600, 25_000][random.below(3)])
        sizes.checkpointEntries = 200
        let nodes = ReplicasScenario.masterNodes(Self.masters, goal: 3, sizes, &random)
        history = NameHistory(random: &random)
        let processes = 2 + random.below(4)
        // The last place is for who looks at what is left.
        let clients = processes + 1
        world = World(
            nodes: nodes, clients: clients + (withKeys ? KeyKeeper.places : 0), random: &random)
        let swarm = Swarm(random: &random, allowed: FaultKind.usual.filter { $0 != .rot })
        chaos = Chaos(world: world, swarm: swarm, random: &random)
        self.random = random.fork()
        world.observer = self
        world.describeFrame = ReplicasScenario.describe
        if withKeys {
            keys = KeyKeeper(at: clients, world, masters: Self.masters, random: &self.random)
        }
        for _ in 0..<processes { addProgram(usesJournal: true) }
    }
    private func addProgram(usesJournal: Bool) {
        let process = SimProcess(
            number: programs.count, world: world,
            masters: ReplicasScenario.addresses(Self.masters),
            options: ClientOptions(
                label: "\(ClientView.mountPrefix)\(programs.count)", cacheBytes: 0,
                writeBufferBytes: 1 << 20,
                usesJournal: usesJournal),
            keyID: keys.map { _ in KeyKeeper.everything }, random: &random)
        programs.append(NamesProgram(process, history, random: &random))
    }

    var probes: [String] { programs.reduce(reached) { $0.union($1.reached) }.sorted() }

    func run() {
        defer { for program in programs { program.process.end() } }
        defer { keys?.end() }
        for node in world.nodes { world.start(node) }
        keys?.start(withData: false)
        world.run(until: Instant(nanoseconds: 1_500_000_000))
        for program in programs { program.start(threads: 1 + random.below(2)) }
        world.run(until: world.now + .milliseconds(500))
        if random.chance(1, of: 3) { killLeaders() }
        let end = world.now + .seconds(3)
        chaos.begin(until: end)
        world.run(until: end)
        chaos.calm()
        world.run(until: world.now + .seconds(2))
        let grave = bury()
        for program in programs { program.isStopping = true }
        settle("calm")
        let listings = list()
        settle("listing")
        addProgram(usesJournal: false)
        let reader = programs[programs.count - 1]
        reader.run { [self] in
            reader.connect()
            compare(listings.entries, reader)
            if let grave { checkRemains(of: grave, reader) }
        }
        settle("remains")
    }

    private func killLeaders() {
        for program in programs { program.longest = .zero }
        for _ in 0...random.below(3) where world.failure == nil {
            let leader = world.nodes.first { ($0.core as? MasterCore)?.isLeading ?? false }
            guard let leader else { return world.fail("leader", "nobody leads in calm") }
            world.crash(leader, power: false)
            world.run(until: world.now + .milliseconds(Int64(800 + random.below(2_000))))
            world.start(leader)
            world.run(until: world.now + .milliseconds(Int64(500 + random.below(1_000))))
        }
        reached.insert("leaders-killed")
        for program in programs where program.longest > Self.stall {
            world.fail("stall", "process \(program.process.number): \(program.longest)")
        }
    }

    /// A process dies with what it has not told.
    private func bury() -> NamesProgram? {
        guard programs.count > 2, world.failure == nil else { return nil }
        let victim = programs[random.below(programs.count)]
        victim.process.die()
        history.died(victim.process.number)
        reached.insert("process-buried")
        return victim
    }

    private final class Listings: @unchecked Sendable {
        var entries: [InodeID: [DirectoryEntry]] = [:]
    }
    /// What the processes find in the directories that they made, and mostly have for themselves.
    private func list() -> Listings {
        let listings = Listings()
        for program in programs where !program.process.isDead {
            let own = history.directories.filter {
                history.maker(of: $0) == program.process.number
            }
            program.run {
                program.connect()
                for inode in own { listings.entries[inode] = program.list(inode) }
            }
        }
        return listings
    }
    private func compare(_ listings: [InodeID: [DirectoryEntry]], _ reader: NamesProgram) {
        for (directory, own) in listings.sorted(by: { $0.key < $1.key }) {
            let theirs = reader.list(directory) ?? []
            for (mine, other) in zip(own, theirs) {
                // Of a directory elsewhere not everything is known.
                let isSame =
                    mine == other
                    || mine.inode == other.inode && mine.name == other.name
                        && mine.cookie == other.cookie
                        && (mine.attributes == nil || other.attributes == nil)
                if !isSame { return world.fail("equal", "\(directory): \(mine), then \(other)") }
            }
            if own.count != theirs.count {
                return world.fail("equal", "\(directory): \(own), then \(theirs)")
            }
            if !own.isEmpty { reached.insert("compared") }
        }
    }
    private func checkRemains(of grave: NamesProgram, _ reader: NamesProgram) {
        let found = reader.find(history.known)
        for thread in 0..<grave.threads {
            let writer = NameHistory.Writer(process: grave.process.number, thread: thread)
            if !history.isPrefix(writer, { found[$0] }) {
                world.fail("prefix", "\(writer) left what it never had")
            }
        }
    }

    /// Lets everything come right, within a bound of virtual time: a session's term and more.
    private func settle(_ when: String) {
        world.settle(when, within: .seconds(45)) {
            programs.allSatisfy(\.isIdle)
        } open: {
            programs.filter { !$0.isIdle }.map(\.state)
        }
    }

    func stepped(_ node: SimNode) {}
    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        guard case .client = peer, let reply = try? MetadataReply(frame) else { return }
        if case .granted(let grants, _) = reply, grants.count > 1 {
            reached.insert("batch-granted")
        }
        guard case .wanted(let inodes, let shared, _) = reply else { return }
        if !inodes.isEmpty { reached.insert("recalled") }
        if !shared.isEmpty { reached.insert("copy-recalled") }
    }
    func fault(_ number: Int) { chaos.perform(number) }
    func halted(_ node: SimNode, _ reason: String) {
        guard reason.hasPrefix("the log failed: disk") else {
            return world.fail("halt", "\(node.name): \(reason)")
        }
        chaos.restart(node)
    }
}
