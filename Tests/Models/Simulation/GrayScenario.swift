// Scenario "gray": a program writes a file, and the disk of one of the members of its set,
// sometimes of the primary, becomes so slow that every write waits for it: the program writes
// 2 MB/s, disks take 20 MB/s, and the slow one 0.1 MB/s.
//
//  evicted      ten seconds later the slow disk is no member of the set any more (C21)
//  throughput   and the program writes at least 70 % of what it wrote before
//  replaced     the set has as many members as before soon after, without the slow one
//  flapping     and no more than three epochs were needed for all that

import Base
import ChunkServer
import Client
import ClientAdmin
import ClientData
import ClientSessions
import Master
import Node
import Platform
import Wire

/// The scenario; see the head of the file.
final class GrayScenario: Scenario, WorldObserver, @unchecked Sendable {
    private static let usual: Int64 = 20_000_000
    private static let slow: Int64 = 100_000
    /// A block of the file is written this often.
    private static let pace = Interval.milliseconds(30)
    let world: World
    private let process: SimProcess
    private let block: [UInt8]
    private let slowsPrimary: Bool
    private let victim: Int
    private var latest: [SetID: SetConfiguration] = [:]
    /// The first members of the sets that the leader writes to. A slow disk leaves these too.
    private var archiveSets: [SetID: [DiskID]] = [:]
    /// Where the file is.
    private var set: SetID?
    /// Blocks that were taken, by tenths of a second.
    private var written: [Int] = []
    private(set) var probes: [String] = []

    init(random: inout SeededRandom) {
        let servers = 4 + random.below(3)
        slowsPrimary = random.chance(1, of: 3)
        victim = random.below(2)
        var sizes = ReplicasScenario.Sizes(isFull: false, random: &random)
        (sizes.segment, sizes.checkpoint, sizes.drift) = (2 << 20, 1 << 30, 0)
        (sizes.repairDelay, sizes.grayPause) = (.seconds(1), Limits.grayPause)
        var nodes = ReplicasScenario.masterNodes(1, goal: 3, sizes, &random)
        for number in 0..<servers {
            nodes.append(
                ReplicasScenario.chunkServer(number, place: number + 1, masters: 1, sizes, &random)
                    .0)
        }
        world = World(nodes: nodes, clients: 1, random: &random)
        // Little is under way: who is held up by a disk shows it soon.
        let options = ClientOptions(
            label: "program", cacheBytes: 0, writeBufferBytes: 8 * Limits.block, usesJournal: true)
        process = SimProcess(
            number: 0, world: world, masters: ReplicasScenario.addresses(1), options: options,
            random: &random)
        block = (0..<Limits.block).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        world.observer = self
        world.describeFrame = ReplicasScenario.describe
    }

    /// What the program does.
    private func write() {
        let host = Host.current!
        do {
            let files = process.files!
            try files.connect()
            let file = try files.create(
                .root, Array("stream".utf8), mode: 0o644, user: 0, group: 0, exclusive: true,
                options: OpenOptions(read: true, write: true)
            ).0
            for number in 0... {
                let offset = UInt64(number % 64 * Limits.block)
                try block.withUnsafeBytes { try files.write(file, at: offset, $0) }
                let tenth = Int(world.now.nanoseconds / 100_000_000)
                while written.count <= tenth { written.append(0) }
                written[tenth] += 1
                if number == 9 { set = try files.admin.places(of: file.inode, size: 1).first?.set }
                host.sleep(for: nil, until: host.now + Self.pace)
            }
        } catch { world.fail("errors", "\(error)") }
    }
    /// Blocks written in a second, on average over these seconds.
    private func rate(_ seconds: ClosedRange<Int>) -> Int {
        let tenths = seconds.lowerBound * 10..<seconds.upperBound * 10
        let sum = tenths.reduce(0) { $0 + ($1 < written.count ? written[$1] : 0) }
        return sum * 10 / tenths.count
    }

    func run() {
        defer { process.end() }
        for node in world.nodes {
            if case .server = node.peer { node.timing.bytesPerSecond = Self.usual }
            world.start(node)
        }
        world.run(until: Instant(nanoseconds: 4_000_000_000))
        process.start { [self] in write() }
        world.run(until: Instant(nanoseconds: 10_000_000_000))
        guard world.failure == nil, let before = set.flatMap({ latest[$0] }) else {
            return world.fail("start", "no set after ten seconds")
        }
        let disk = slowsPrimary ? before.primary : before.backups[victim % before.backups.count]
        world.say("disk \(disk) becomes slow")
        world.nodes[Int(disk.rawValue)].timing.bytesPerSecond = Self.slow
        world.run(until: Instant(nanoseconds: 20_000_000_000))
        check(before, slow: disk)
        world.run(until: Instant(nanoseconds: 32_000_000_000))
        checkReplaced(before, slow: disk)
    }

    private func check(_ before: SetConfiguration, slow disk: DiskID) {
        guard world.failure == nil, let now = latest[before.set] else { return }
        if now.members.contains(disk) { world.fail("evicted", "\(disk) is still in \(now)") }
        probes.append(slowsPrimary ? "primary-moved" : "backup-evicted")
    }

    private func checkReplaced(_ before: SetConfiguration, slow disk: DiskID) {
        guard world.failure == nil, let now = latest[before.set] else { return }
        let (was, came) = (rate(6...10), rate(20...30))
        if came * 10 < was * 7 { world.fail("throughput", "\(came) of \(was) writes a second") }
        if now.members.count < before.members.count || now.members.contains(disk) {
            world.fail("replaced", "\(now) after \(before), slow: \(disk)")
        }
        if now.epoch.rawValue > before.epoch.rawValue + 3 {
            world.fail("flapping", "from epoch \(before.epoch) to \(now.epoch)")
        }
        for (set, other) in latest.sorted(by: { $0.key < $1.key })
        where set != before.set && other.epoch.rawValue > 1
            && archiveSets[set]?.contains(disk) != true
        {
            world.fail("others", "set \(set) was changed: \(other)")
        }
    }

    func stepped(_ node: SimNode) {}
    func fault(_ number: Int) {}
    func halted(_ node: SimNode, _ reason: String) { world.fail("halt", "\(node.name): \(reason)") }
    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        if let write = try? ArchiveWrite(frame), archiveSets[write.set] == nil {
            archiveSets[write.set] = latest[write.set]?.members
        }
        guard frame.kind == .orders, let orders = try? ServerOrders(frame) else { return }
        for view in orders.configurations {
            let next = view.configuration
            if next.epoch > latest[next.set]?.epoch ?? .none { latest[next.set] = next }
        }
    }
}
