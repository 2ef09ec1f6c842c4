// Scenario "overload": clients send more than the leader can do (M24). Each reply takes virtual CPU
// time, and the leader does nothing else meanwhile. The seed selects the kind of request.
//
//   election     the first leader keeps its leadership
//   starvation   a quiet client is answered before it would repeat its request
//   checkpoint   a checkpoint finishes before the metadata has grown by half
//   pace         during a checkpoint, a master that has a client pauses between its slices

import Base
import Consensus
import Master
import Node
import Wire

final class OverloadScenario: Scenario, WorldObserver, SimClient {
    private enum Story: String, CaseIterable { case creates, journals, lookups, listings, burst }

    private struct Client {
        let session: SessionID
        var directory = InodeID.root
        var last = RequestNumber(rawValue: 0)
        var open: [RequestNumber] = []
    }
    private struct Call {
        let frame: Frame
        let work: Int
        let done: (MetadataReply) -> Void
    }
    private static let journalLength = 128

    let world: World
    private let story: Story
    /// The CPU time of one change, or of 512 bytes of a reply. A refusal takes an eighth.
    private let unit: Interval
    private let refusal = MetadataReply.outcome(.failed(.busy)).frame().head
    private var place = 0
    private var leader: SimNode?
    private var clients: [Client] = []
    private var calls: [UInt64: Call] = [:]
    private var lastCall: UInt64 = 0
    private var isFlooding = false
    private var files = 0
    /// The leader's work in its current turn, and the number of its turns.
    private var work = Interval.zero
    private var turns = 0

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        unit = .microseconds(Int64(90 + random.below(40)))
        let members = ReplicasScenario.addresses(3)
        let nodes = members.enumerated().map { place, member in
            SimNode(
                place: place, name: "master-\(member.id)", peer: .master(member.id),
                capacity: 256 << 20, drift: 0, random: &random
            ) { node in
                MasterCore(
                    MasterConfiguration(
                        cell: CellID(high: 1, low: 2), id: member.id, masters: members, goal: 3,
                        disk: ReplicasScenario.masterDisk(place), seed: node.random.next(),
                        segmentSize: 8 << 20))
            }
        }
        world = World(nodes: nodes, clients: 1, random: &random)
        world.network.nature.spikes = 0
        world.observer = self
        place = world.attach(self, at: 0)
    }

    var probes: [String] { [story.rawValue] }

    func run() {
        for node in world.nodes { world.start(node) }
        world.run(until: world.now + .seconds(3))
        leader = world.nodes.first { ($0.core as? MasterCore)?.isLeading == true }
        guard leader != nil else { return world.fail("liveness", "no master leads") }
        prepare()
        guard world.failure == nil else { return }
        guard story != .burst else { return burst() }
        isFlooding = true
        for _ in 0..<(story == .journals ? 2 : story == .listings ? 4 : 100) {
            for client in clients.indices.dropFirst() { flood(by: client) }
        }
        let end = world.now + .seconds(3)
        while world.failure == nil, world.now < end { checkQuietClient() }
        if story == .creates {
            let before = files
            checkpoint {}
            if files > before * 3 / 2 { world.fail("checkpoint", "\(before) to \(files) files") }
        }
        isFlooding = false
        drain()
        if story == .creates { checkPace() }
    }

    /// Client 0 is the quiet one. The others have a directory each.
    private func prepare() {
        for nonce in 0...64 as ClosedRange<UInt64> {
            let none = RequestNumber(rawValue: 0)
            let opening = Change.openSession(nonce: nonce, label: "overload")
            call(.init(session: .none, number: none, firstIncomplete: none, change: opening)) {
                guard case .outcome(.session(let session, _)) = $0 else { return }
                self.clients.append(Client(session: session))
            }
        }
        drain()
        for client in clients.indices.dropFirst() {
            let creation = Creation(
                parent: .root, name: Array("\(client)".utf8), kind: .directory, mode: 0o755,
                isHeld: story == .journals)
            change(.create(creation), by: client) {
                guard case .outcome(.created(let made, _)) = $0 else { return }
                self.clients[client].directory = made.inode
            }
        }
        for _ in 0..<(clients.isEmpty ? 0 : 256) { create(by: 0) { _ in } }
        drain()
    }

    private func flood(by client: Int) {
        guard isFlooding else { return }
        let again = { (_: MetadataReply) in self.flood(by: client) }
        switch story {
        case .creates: create(by: client, done: again)
        case .journals:
            var changes = AttributeChanges()
            changes.mode = 0o700
            let entry = JournalEntry(
                time: .zero, change: .setAttributes(clients[client].directory, changes))
            let journal = Change.journal(Array(repeating: entry, count: Self.journalLength))
            change(journal, work: Self.journalLength, by: client, done: again)
        case .lookups, .burst:
            read(.lookup(parent: .root, name: Array("1".utf8)), by: client, done: again)
        case .listings:
            let listing = Read.readDirectory(.root, after: 0, limit: 256, withAttributes: true)
            read(listing, by: client, done: again)
        }
    }

    /// Sends so many requests at once that their refusals alone would delay a heartbeat.
    private func burst() {
        isFlooding = true
        for index in 0..<80_000 { flood(by: index % clients.count) }
        isFlooding = false
        drain()
    }

    // MARK: Checks

    private func checkQuietClient() {
        var open = ["query", "change"]
        read(.attributes(.root), by: 0) { _ in open.removeAll { $0 == "query" } }
        create(by: 0) { _ in open.removeAll { $0 == "change" } }
        world.expect("starvation", within: Limits.requestTimeout, every: .milliseconds(50)) { open }
    }

    private func checkpoint(meanwhile: () -> Void) {
        guard let slot = (leader?.core as? MasterCore)?.applied else { return }
        var open = ["the checkpoint is not written"]
        call(.init(session: .none, query: .admin(.checkpoint(since: slot)))) { _ in open = [] }
        world.expect("checkpoint", within: .seconds(10), every: .milliseconds(1)) {
            meanwhile()
            return open
        }
    }

    /// A file has two items, and a slice must have fewer than 512.
    private func checkPace() {
        let (start, first) = (world.now, turns)
        checkpoint { read(.attributes(.root), by: 0) { _ in } }
        let count = turns - first
        if count < files / 256 || world.now - start < .microseconds(100) * Int64(count) {
            world.fail("pace", "\(count) turns for \(files) files, since \(start.text)")
        }
        drain()
    }

    // MARK: The clients

    private func drain() {
        world.expect("liveness", within: .seconds(10), every: .milliseconds(10)) {
            calls.isEmpty ? [] : ["\(calls.count) requests have no reply"]
        }
    }

    private func create(by client: Int, done: @escaping (MetadataReply) -> Void) {
        files += 1
        let name = Array("file-\(files)".utf8)
        let creation = Creation(parent: clients[client].directory, name: name, kind: .fifo, mode: 0)
        change(.create(creation), by: client, done: done)
    }

    private func change(
        _ change: Change, work: Int = 1, by client: Int, done: @escaping (MetadataReply) -> Void
    ) {
        let number = clients[client].last.next
        clients[client].last = number
        clients[client].open.append(number)
        let request = MetadataRequest(
            session: clients[client].session, number: number,
            firstIncomplete: clients[client].open[0], change: change)
        call(request, work: work) {
            self.clients[client].open.removeAll { $0 == number }
            done($0)
        }
    }

    private func read(_ read: Read, by client: Int, done: @escaping (MetadataReply) -> Void) {
        call(MetadataRequest(session: clients[client].session, query: .read(read)), done: done)
    }

    private func call(
        _ request: MetadataRequest, work: Int = 1, done: @escaping (MetadataReply) -> Void
    ) {
        lastCall += 1
        calls[lastCall] = Call(frame: request.frame(request: lastCall), work: work, done: done)
        timer(Int(lastCall))
    }

    /// Sends the request with this number.
    func timer(_ token: Int) {
        guard let frame = calls[UInt64(token)]?.frame, let leader else { return }
        world.send(frame, fromClient: place, to: leader.place)
    }

    func received(_ frame: Frame, from _: Int) {
        switch try? MetadataReply(frame).plain {
        case .outcome(.failed(.busy)) where story == .burst: calls[frame.request] = nil
        case .outcome(.retry), .outcome(.failed(.busy)):
            world.plan(timer: Int(frame.request), client: place, after: .milliseconds(5))
        case .outcome(.failed(let error)): world.fail("reply", "\(error)")
        case .outcome(.sessionDead), .notLeader, nil: world.fail("reply", "no session or no leader")
        case let reply?: calls.removeValue(forKey: frame.request)?.done(reply)
        }
    }

    func disconnected(from place: Int) {}

    // MARK: Watching

    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        guard frame.kind == .metadataReply else { return }
        let units = (calls[frame.request]?.work ?? 0) + frame.head.count / 512
        work = work + (frame.head == refusal ? unit / 8 : unit * Int64(units))
    }

    func stepped(_ node: SimNode) {
        guard let leader else { return }
        if (node.core as? MasterCore)?.paxos?.isLeadingOrTrying != (node === leader) {
            world.fail("election", "\(story): \(node.name) has changed its role")
        }
        guard node === leader else { return }
        node.stepDelay = exchange(&work, with: .zero)
        turns += 1
    }

    func fault(_ number: Int) {}
    func halted(_ node: SimNode, _ reason: String) { world.fail("halt", "\(node.name): \(reason)") }
}
