// Scenario "lease": the hazards of the leader lease (M11). The seed selects a story, in which the
// leadership moves while a client queries every master that considers itself the leader.
//
//   stale read   a reply includes every slot that any master had applied when the query was sent
//   cost         a stable leader sends no probes, and followers send each other few heartbeats
//   failover     the lease does not delay the next leader

import Base
import Consensus
import Master
import Node
import Wire

final class LeaseScenario: Scenario, WorldObserver, SimClient {
    private enum Story: String, CaseIterable {
        case drift, suspension, restart, handover, learner, removal, crash, deaf

        /// Stories that measure a failover have exact clocks.
        var drift: Int64 { self == .crash || self == .deaf ? 0 : 100_000 }
    }
    /// The tags of Paxos messages.
    private static let (probeTag, requestTag): (UInt8, UInt8) = (11, 24)
    /// The election timeout, the longest jitter, the wait for a longer log, and the election.
    private static let failoverTime = Limits.takeOver + .milliseconds(370)

    let world: World
    private let story: Story
    private let members: [MasterMember]
    private let voters: Int
    private var random: SeededRandom
    private var place = 0
    /// The highest slot that any master has applied, and its value when each query was sent.
    private var applied = Slot.none
    private var queries: [Slot] = []
    private var replies = 0
    private var sent: [UInt8: Int] = [:]
    /// The ballots of the masters that consider themselves the leader, by place.
    private var leaders: [Int: Ballot] = [:]
    /// The leader that the story replaces. No message about a later ballot reaches it.
    private var old: (node: SimNode, ballot: Ballot)?

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        let voters = story == .removal || story != .restart && random.chance(1, of: 3) ? 5 : 3
        self.voters = voters
        members = ReplicasScenario.addresses(voters + (story == .learner ? 1 : 0))
        let founders = Array(members.prefix(voters))
        let nodes = members.enumerated().map { place, member in
            SimNode(
                place: place, name: "master-\(member.id)", peer: .master(member.id),
                capacity: 64 << 20, drift: 0, random: &random
            ) { node in
                MasterCore(
                    MasterConfiguration(
                        cell: CellID(high: 1, low: 2), id: member.id, masters: founders,
                        isJoining: place >= voters, goal: 3,
                        disk: ReplicasScenario.masterDisk(place), seed: node.random.next(),
                        segmentSize: 64 << 10))
            }
        }
        world = World(nodes: nodes, clients: 1, random: &random)
        self.random = random.fork()
        (world.network.nature.delay, world.network.nature.spikes) = (.microseconds(500), 0)
        world.observer = self
        place = world.attach(self, at: 0)
    }

    var probes: [String] { [story.rawValue] }

    func run() {
        for node in world.nodes { world.start(node) }
        wait(.milliseconds(1_500))
        timer(0)
        checkCost()
        guard let (first, ballot) = leaders.max(by: { $0.value < $1.value }) else {
            return world.fail("liveness", "no master leads")
        }
        let leader = world.nodes[first]
        for node in world.nodes {
            node.clock.setDrift(node === leader ? -story.drift : story.drift, at: world.now)
        }
        wait(.milliseconds(Int64(100 + random.below(300))))
        old = (leader, ballot)
        replace(leader, world.nodes.prefix(voters).filter { $0 !== leader })
        wait(Limits.takeOver)
        old = nil
        world.healNetwork()
        let before = replies
        world.expect("liveness", within: .seconds(3)) {
            leaders.count == 1 && replies > before ? [] : ["no single leader answers"]
        }
    }

    // MARK: Stories

    private func replace(_ leader: SimNode, _ followers: [SimNode]) {
        switch story {
        case .drift:
            // A closed connection does not prove that the leader has stopped.
            for node in followers { world.breakLink(leader.place, node.place, isTold: true) }
            cut(leader, from: followers)
            elect(followers[0])
        case .suspension:
            // The grants wait in the leader's inbox until another master leads.
            awaitRequest()
            world.pause(leader)
            wait(.milliseconds(5))
            cut(leader, from: followers)
            elect(followers[0])
            world.resume(leader)
        case .restart:
            // Only the follower that restarts has granted the lease.
            cut(leader, from: [followers[0]])
            wait(Limits.quorumLoss)
            cut(leader, from: followers)
            world.crash(followers[1], power: random.chance(1, of: 2))
            world.start(followers[1])
            wait(.milliseconds(20))
            elect(followers[random.below(2)])
        case .handover:
            // Grants are in flight when the leader releases the lease.
            awaitRequest()
            order(.transfer(nil), leader)
            awaitSuccessor(within: Limits.masterHeartbeat / 2)
        case .learner:
            order(.add(members[voters].id, members[voters].address, replacing: nil), leader)
            wait(.milliseconds(10))
            cut(leader, from: followers)
            elect(followers[0])
        case .removal:
            order(.remove(members[leader.place].id), leader)
            awaitSuccessor(within: Limits.masterHeartbeat / 2)
        case .crash:
            world.crash(leader, power: random.chance(1, of: 2))
            leaders[leader.place] = nil
            awaitSuccessor(within: Self.failoverTime)
        case .deaf:
            for node in followers { world.block(node.place, leader.place, true, holds: true) }
            awaitSuccessor(within: Self.failoverTime + Limits.masterHeartbeat)
        }
    }

    private func checkCost() {
        (sent, replies) = ([:], 0)
        wait(Limits.masterHeartbeat * 9)
        let followers = voters - 1
        let limit = 10 * 2 * followers + 4 * followers * (followers - 1)
        if replies == 0 || sent[Self.probeTag] != nil || sent.values.reduce(0, +) > limit {
            world.fail("cost", "\(replies) replies; messages by tag: \(sent.sorted(by: <))")
        }
    }

    private func wait(_ interval: Interval) { world.run(until: world.now + interval) }

    private func cut(_ leader: SimNode, from others: [SimNode]) {
        for node in others {
            world.block(leader.place, node.place, true, holds: true)
            world.block(node.place, leader.place, true, holds: true)
        }
    }

    private func order(_ order: MasterOrder, _ leader: SimNode) {
        let request = MetadataRequest(session: .none, query: .admin(.order(order)))
        world.send(request.frame(request: .max), fromClient: place, to: leader.place)
    }

    /// Runs until the leader has just requested the lease.
    private func awaitRequest() {
        sent = [:]
        world.expect("liveness", within: Limits.takeOver, every: .microseconds(100)) {
            sent[Self.requestTag] == nil ? ["the leader requests no lease"] : []
        }
    }

    /// Starts an election as early as the grants allow, with the late messages of a transfer that
    /// the leader has abandoned.
    private func elect(_ candidate: SimNode) {
        guard let old else { return }
        var writer = ByteWriter()
        PaxosMessage.lead(old.ballot).encode(into: &writer)
        let event = NodeEvent.frame(from: old.node.peer, Frame(kind: .paxos, head: writer.bytes))
        awaitSuccessor(within: .seconds(3)) { world.hand(event, to: candidate) }
    }

    private func awaitSuccessor(within limit: Interval, repeating action: () -> Void = {}) {
        guard let old else { return }
        world.expect("failover", within: limit, every: .milliseconds(5)) {
            action()
            return leaders.values.contains { $0 > old.ballot } ? [] : ["\(story): no successor"]
        }
    }

    // MARK: The client

    func timer(_ token: Int) {
        for leader in leaders.keys.sorted() {
            queries.append(applied)
            let request = MetadataRequest(session: .none, query: .read(.format))
            world.send(request.frame(request: UInt64(queries.count)), fromClient: place, to: leader)
        }
        world.plan(timer: 0, client: place, after: .milliseconds(10))
    }

    func received(_ frame: Frame, from place: Int) {}
    func disconnected(from place: Int) {}

    // MARK: Watching

    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        guard let paxos = (node.core as? MasterCore)?.paxos else { return }
        if frame.kind == .paxos { sent[frame.head[0], default: 0] += 1 }
        if let old, node !== old.node, paxos.promised > old.ballot {
            world.block(node.place, old.node.place, true, holds: true)
        }
        guard frame.kind == .metadataReply, case .format? = try? MetadataReply(frame) else {
            return
        }
        replies += 1
        let least = queries[Int(frame.request) - 1]
        if paxos.delivered < least {
            world.fail(
                "stale read", "\(story): \(node.name) read slot \(paxos.delivered) after \(least)")
        }
    }

    func stepped(_ node: SimNode) {
        guard let paxos = (node.core as? MasterCore)?.paxos else { return }
        applied = max(applied, paxos.delivered)
        leaders[node.place] = paxos.isServing ? paxos.promised : nil
    }

    func fault(_ number: Int) {}
    func halted(_ node: SimNode, _ reason: String) { world.fail("halt", "\(node.name): \(reason)") }
}
