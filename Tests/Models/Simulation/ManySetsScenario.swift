// Scenario "sets": three disks with long host names hold many sets, and all servers restart.
//
//  frame size   no message exceeds a frame (checked by World in every scenario)
//  serving      all sets serve with three members, before and after the restart

import Base
import LogStore
import Master
import MasterState
import Node
import Supervisor
import Wire

/// See the head of this file.
final class ManySetsScenario: Scenario, WorldObserver {
    private let count: Int
    let world: World
    private var random: SeededRandom
    let probes: [String] = []

    init(count: Int, random: inout SeededRandom) {
        self.count = count
        var sizes = ReplicasScenario.Sizes(isFull: false, random: &random)
        (sizes.segment, sizes.checkpoint, sizes.drift) = (8 << 20, 4 << 20, 0)
        (sizes.scrub, sizes.cleaner) = (.init(), .init())
        sizes.domain = "." + String(repeating: "x", count: 60)
        var nodes = ReplicasScenario.masterNodes(1, goal: 3, sizes, &random)
        for place in 1...3 {
            nodes.append(
                ReplicasScenario.chunkServer(place - 1, place: place, masters: 1, sizes, &random).0)
        }
        // A step costs time in proportion to the number of sets.
        for node in nodes { node.stepDelay = .milliseconds(40) }
        world = World(nodes: nodes, clients: 0, random: &random)
        self.random = random.fork()
        world.observer = self
    }

    func run() {
        do throws(DumpFault) {
            let dump = try MetadataDump(
                of: state(), cell: ReplicasScenario.cell, masters: ReplicasScenario.addresses(1))
            // The smallest segment that a master accepts must hold the largest entry.
            world.startMasters(1, from: dump, segmentSize: 1 << 20, random: &random)
        } catch { return world.fail("dump", "\(error)") }
        for node in world.nodes.dropFirst() { world.start(node) }
        awaitService()
        guard world.failure == nil else { return }
        for node in world.nodes { world.crash(node, power: true) }
        for node in world.nodes { world.start(node) }
        awaitService()
    }

    private func state() -> MasterState {
        var state = MasterState(rootMode: 0o755, rootUser: 0, rootGroup: 0)
        func apply(_ action: Command.Action) {
            _ = state.apply(Command(time: .zero, action: action), slot: Slot(rawValue: 1))
        }
        let disks = (1...3).map { DiskID(rawValue: $0) }
        for disk in disks {
            let server = ServerRecord(
                id: ServerID(rawValue: 10 + disk.rawValue), name: "", rack: "",
                address: PeerAddress(network: "", socket: "", machine: ""))
            let record = DiskRecord(
                id: disk, server: server.id, incarnation: Incarnation(rawValue: 0), capacity: 0)
            apply(.registerServer(server, disks: [record]))
        }
        for number in 1...count {
            apply(.createSet(members: disks, primary: disks[number % 3], minMembers: 2))
            apply(.setFull(SetID(rawValue: UInt64(number))))
        }
        return state
    }

    private func awaitService() {
        world.expect("serving", within: .seconds(60), every: .seconds(1)) {
            guard let leader = world.nodes[0].core as? MasterCore else { return ["no master"] }
            var last = SetID(rawValue: 0)
            while true {
                guard let page = leader.report?.cluster.setMap(after: last) else {
                    return ["no leader"]
                }
                if let set = page.sets.first(where: {
                    !$0.isServing || $0.configuration.members.count < 3
                }) {
                    return ["\(set)"]
                }
                let frame = MetadataReply.map(page).frame()
                guard frame.isWithinLimits, (try? MetadataReply(frame)) != nil else {
                    return ["the map page after set \(last) is invalid"]
                }
                last = page.sets.last?.id ?? last
                if page.isLast { return last.rawValue < count ? ["only \(last) sets"] : [] }
            }
        }
    }

    func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {}
    func stepped(_ node: SimNode) {}
    func fault(_ number: Int) {}
    func halted(_ node: SimNode, _ reason: String) { world.fail("halt", "\(node.name): \(reason)") }
}
