// Scenario "convergence": a cell whose faults have ended reaches its configured form and size,
// without an operator.
//
//  check    what holds
//  form     each cold layer has the volume's code, and replicas are on separate hosts (E4, E20,
//           E21, C33)
//  size     the disks store the layers of the files once, and nothing else (V6, E11, E16)

import Base
import ChunkServer
import Client
import FileTree
import LogStore
import MasterState
import Wire

final class ConvergenceScenario: CodedCell, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case changes, clones, oldImage, outage
    }

    private static let shapes = [
        Shape("2+2", servers: 6, perHost: 2), Shape("4+2", servers: 9, perHost: 3),
        Shape("2+3", servers: 6),
    ]

    private let story: Story

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        let shape = Self.shapes[story == .outage ? 1 : random.below(Self.shapes.count)]
        super.init(title: story.rawValue, shape, random: &random)
    }

    func run() {
        defer { end() }
        prepare()
        startWorker(3)
        perform(writer) { [self] _ in try create(2, length: 30_000) }
        switch story {
        case .changes: change()
        case .clones: clone()
        case .oldImage: returnOldImage()
        case .outage: returnHosts()
        }
        converge()
        checkContent()
        checkStripes()
        guard code != nil, random.chance(1, of: 2) else { return }
        perform(admin) { [self] _ in try removeSnapshots() }
        setCode(nil)
        converge()
        checkContent()
        reached.insert("code-removed")
    }

    // MARK: Stories

    private func change() {
        setCode(shape.code)
        for _ in 0..<6 where world.failure == nil {
            waitRandomly(upTo: random.chance(1, of: 2) ? 100 : 40_000)
            switch random.below(6) {
            case 0, 1: perform(admin) { [self] _ in try takeSnapshot() }
            case 2: perform(admin) { [self] _ in try removeSnapshots() }
            default: changeFile()
            }
        }
    }

    /// Two clones outlive their original.
    private func clone() {
        if random.chance(1, of: 2) { setCode(shape.code) }
        perform(writer) { [self] _ in try create(3) }
        waitRandomly(upTo: 40_000)
        perform(admin) { [self] program in
            for _ in 0..<2 { try cloneFromSnapshot(into: root) }
            try removeSnapshots()
            try program.files.unlink(root, Program.name(3))
            files[3] = nil
        }
        setCode(shape.code)
    }

    /// A disk returns with the shards of a file that has been removed.
    private func returnOldImage() {
        setCode(shape.code)
        converge()
        guard let node = holders(of: files[0]).randomElement(using: &random) else { return }
        let image = node.disk.onlyDurable
        perform(admin) { [self] in try $0.files.unlink(root, Program.name(0)) }
        files[0] = nil
        converge()
        world.crash(node, power: true)
        node.disk = image
        world.start(node)
        // A server has no chunks until it has read its disk.
        wait(.seconds(2))
        if !surplus().isEmpty { reached.insert("old-shards") }
    }

    /// Two of three hosts are down until the repairs have put all replicas on the third.
    private func returnHosts() {
        for host in 0..<2 {
            for node in chunkServers[host * 3..<host * 3 + 3] { world.crash(node, power: true) }
            wait(.seconds(30))
        }
        if !crowdedSets().isEmpty { reached.insert("crowded") }
        for node in chunkServers.prefix(6) { world.start(node) }
    }

    // MARK: Checks

    private func converge() {
        world.expect("form", within: .seconds(300), every: .seconds(1)) {
            allFiles.flatMap(deviations) + crowdedSets()
        }
        world.expect("size", within: .seconds(300), every: .seconds(1)) { surplus() }
    }

    private func deviations(of file: File) -> [String] {
        let codesSmallChunks = (code?.parity ?? 0) > 2
        let chain = layers(of: file)
        return (chain.isEmpty ? ["\(file.inode) has no layer"] : [])
            + chain.filter { layer in
                let length =
                    metadata?.tree.frozenLayer(layer.chunk)?.bounds.length ?? layer.bounds.length
                let isLarge = length > Limits.replicatedChunk || codesSmallChunks
                return layer.stripe?.code != code && (isLarge || layer.stripe != nil)
            }.map { "\(file.inode) has \($0)" }
    }

    private func crowdedSets() -> [String] {
        guard let state = metadata else { return ["no master leads"] }
        return state.cluster.setRecords.filter { record in
            let hosts = record.configuration.members.map {
                (node(of: $0).place - masters) / shape.perHost
            }
            return !record.isColumn && record.chunks > 0 && Set(hosts).count < 3
        }.map { "set \($0.key) is on \($0.configuration.members)" }
    }

    /// A file that shares nothing has one layer, because each merge of so few blocks is worthwhile.
    private func surplus() -> [String] {
        guard let state = metadata else { return ["no master leads"] }
        let unmerged = kept.isEmpty ? allFiles.filter { layers(of: $0).count > 1 } : []
        let parts = Set(allFiles.flatMap(layers).flatMap(\.parts).map(\.place))
        let archive = Set(state.archive.chunks.map(\.set))
        let stored = chunkServers.flatMap { node -> [String] in
            guard let store = (node.core as? ChunkServerCore)?.store else {
                return ["a server is down"]
            }
            return (1...state.cluster.lastSet).map(SetID.init).filter { set in
                let isMember =
                    state.cluster.set(set)?.configuration.members.contains(disk(of: node)) == true
                let wanted = isMember ? parts.count { $0.set == set } : 0
                return !archive.contains(set) && store.usage(set).chunks > wanted
            }.map { "\(node.name) has \(store.usage($0).chunks) chunks in set \($0)" }
        }
        return unmerged.map { "\($0.inode) has \(layers(of: $0))" } + stored
    }
}
