// Scenario "stripes": the stories of a coded volume. `CodedCell` has the checks.

import Base
import Blocks
import ChunkServer
import Client
import ClientAdmin
import ClientData
import ClientSessions
import FileTree
import LogStore
import MartletAdmin
import Master
import MasterState
import Node
import Wire

final class StripesScenario: CodedCell, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case churn, lostDisks, tooManyLost, rot, recovery, drain, removal, attempts, newCode
        case fullCell, media, archiveLag
    }
    /// Each shape has room to rebuild m shards, unless they were on one host.
    private static let shapes = [
        Shape("2+1", servers: 4), Shape("2+2", servers: 6, perHost: 2), Shape("3+2", servers: 7),
        Shape("4+2", servers: 9, perHost: 3),
    ]

    private let story: Story
    private var isWatching = false
    private var chunkCounts: [Int: UInt32] = [:]

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        var shape = Self.shapes[story == .fullCell ? 0 : random.below(Self.shapes.count)]
        if story == .media { shape = Self.mediaShape }
        super.init(
            title: story.rawValue, shape, capacity: story == .fullCell ? 12 << 20 : nil,
            random: &random)
    }

    func run() {
        defer { end() }
        if story == .media { assignMedia() }
        prepare()
        if story != .fullCell { startWorker(3) }
        switch story {
        case .churn: churn()
        case .lostDisks: loseDisks()
        case .tooManyLost: return loseTooMany()
        case .rot: rot()
        case .recovery: recover()
        case .drain: drain()
        case .removal: return removeVolume()
        case .attempts: mixAttempts()
        case .newCode: changeCode()
        case .fullCell: fillCell()
        case .media: loseMedium()
        case .archiveLag: rebuildWithoutArchive()
        }
        awaitRest()
        checkContent(by: story == .recovery ? admin : observer)
        checkStripes()
        guard story != .recovery else { return }
        perform(admin) { [self] program in
            try removeSnapshots()
            try program.removeContent(of: root)
            for (number, _) in kept.enumerated() {
                try program.files.unlink(.root, Program.name(10 + number))
            }
            (files, kept) = ([:], [])
        }
        world.expect("rest", within: .seconds(60)) {
            metadata?.tree.stripes.count == 0 ? [] : ["stripes of deleted files"]
        }
        awaitRest()
    }

    private func encodeAll() {
        setCode(shape.code)
        awaitRest()
    }

    // MARK: Stories

    /// Changes files at the moments at which they are frozen and encoded.
    private func churn() {
        startWorker(4)
        nonisolated(unsafe) var open: [OpenFile] = []
        perform(writer) { [self] program in
            open = try (0..<2).map { try program.open($0, in: root) }
        }
        setCode(shape.code)
        for _ in 0..<5 where world.failure == nil {
            if run(atMost: .seconds(25), until: { isEncoding }) {
                reached.insert("during-encoding")
            }
            waitRandomly(upTo: 30)
            guard random.chance(1, of: 2) else {
                change(through: open)
                continue
            }
            withChaos {}
            change(through: open)
            checkContent()
        }
        perform(writer) { [self] program in
            for (number, file) in open.enumerated() {
                expect(
                    try read(file, by: program) == files[number]?.content, "content", "\(number)")
                try program.files.close(file, by: 0)
                program.files.release(file)
            }
        }
        checkContent()
        perform(admin) { [self] _ in try removeSnapshots() }
    }

    private func change(through open: [OpenFile]) {
        let (number, kind) = (random.below(2), random.below(7))
        guard let file = files[number] else { return }
        let offset = random.below(file.content.count)
        perform(kind < 4 ? writer : admin) { [self] program in
            switch kind {
            case 0: try write(offset..<offset + 100, of: number, through: open[number])
            case 1: try write(offset / 2..<offset / 2 + 400_000, of: number, through: open[number])
            case 2:
                try write(
                    file.content.count..<file.content.count + 70_000, of: number,
                    through: open[number])
            case 3:
                let size = program.random.chance(1, of: 2) ? offset + 1 : file.content.count - 1
                for size in [size, file.content.count] {
                    try program.resize(file.inode, to: size)
                    resizeModel(number, to: size)
                }
            case 4: try takeSnapshot()
            case 5: try removeSnapshots()
            default: try cloneFromSnapshot(into: .root)
            }
        }
    }

    /// The second disk is lost while the shards of the first are rebuilt. The first may return
    /// with its shards, which then exist twice.
    private func loseDisks() {
        encodeAll()
        checkContent()
        let all = holders(of: files[0]).shuffled(using: &random)
        guard let first = all.first else { return }
        destroy(first)
        checkContent()
        run(atMost: .seconds(30)) {
            metadata?.tree.stripes.groups.contains { $0.stripes > 0 && $0.replacement != nil }
                == true
        }
        waitRandomly(upTo: 500)
        destroy(oneOf: all, besides: first)
        if random.chance(1, of: 3) {
            first.isDestroyed = false
            world.start(first)
            reached.insert("returned")
        }
        withChaos(FaultKind.usual.filter { $0 != .rot }) {}
        checkContent()
    }

    /// Destroys a disk of another host, if the code survives the loss of both.
    private func destroy(oneOf nodes: [SimNode], besides first: SimNode) {
        func host(_ node: SimNode) -> Int { (node.place - masters) / shape.perHost }
        guard shape.code.parity > 1, let second = nodes.first(where: { host($0) != host(first) })
        else { return }
        destroy(second)
    }

    /// A read waits for absent disks, and fails once they are given up.
    private func loseTooMany() {
        encodeAll()
        guard let file = files[0] else { return }
        func victims() -> [SimNode] {
            Array(holders(of: file).prefix(1) + holders(of: file).suffix(shape.code.parity))
        }
        let lost = victims()
        for node in lost { world.crash(node, power: true) }
        start(observer) { [self] program in
            expect(try read(file, by: program) == file.content, "content", "after the outage")
        }
        wait(.seconds(12))
        expect(!observer.isIdle, "content", "a read has ended without k shards")
        for node in lost { world.start(node) }
        finish(observer)
        awaitRest()
        wait(.seconds(5))
        guard let stripe = base(of: file)?.stripe else { return expect(false, "rest", "no stripe") }
        let all = holders(of: file)
        for node in victims() { destroy(node) }
        wait(.seconds(5))
        let home = disk(of: all[1])
        for column in [stripe.columns[0]] + stripe.columns.suffix(shape.code.parity) {
            guard let record = metadata?.cluster.set(column) else { continue }
            operate(
                .abandonSet(column, record.configuration.epoch, chunks: record.chunks, on: home))
        }
        for _ in 0..<2 {
            checkLoss(of: file, stripe)
            wait(.seconds(20))
        }
        perform(admin) { [self] program in
            expect(
                try program.lostFiles().contains { $0.inode == file.inode && $0.has(.lost) },
                "content",
                "no report names the lost file")
        }
        reached.insert("given-up")
    }

    private func checkLoss(of file: File, _ stripe: Stripe) {
        perform(admin) { [self] program in
            let open = try program.files.open(file.inode, options: OpenOptions(read: true)).0
            defer { program.files.release(open) }
            var bytes = [UInt8](repeating: 0, count: 1_000)
            func read(at offset: Int) throws {
                _ = try bytes.withUnsafeMutableBytes {
                    try program.files.read(open, at: UInt64(offset), into: $0)
                }
            }
            let offset = stripe.rows * Limits.block + 80_000
            try read(at: offset)
            expect(
                bytes[...] == file.content[offset..<offset + 1_000], "content", "a surviving shard")
            do {
                try read(at: 0)
                expect(false, "content", "a lost block was read")
            } catch FileError.io {}
        }
    }

    /// A data shard is damaged, or vanishes (E5). It is decoded for a read, and then rebuilt.
    private func rot() {
        encodeAll()
        guard let file = files[0], let node = holders(of: file).first, let old = base(of: file)
        else { return }
        if random.chance(1, of: 2) {
            delete(old.parts[0], on: node)
        } else {
            for place in node.disk.places(of: Array(file.content[5_000..<5_016]))
                + node.disk.places(of: Array(file.content[5_016..<5_032])).prefix(1)
            {
                node.disk.flip(place.file, place.byte, 3)
            }
        }
        checkContent()
        world.expect("rest", within: .seconds(60)) {
            base(of: file)?.set == old.set ? ["the damaged shard is still in use"] : []
        }
    }

    /// Gives the disk a deletion order that the log does not have.
    private func delete(_ shard: ChunkLayer, on node: SimNode) {
        guard let leader = world.nodes.first(where: { ($0.core as? MasterCore)?.isLeading == true })
        else { return }
        let drop = DropOrder(order: 1 << 40, set: shard.set, chunks: [shard.chunk])
        let orders = ServerOrders(
            isLeader: true, leader: nil, wantsAllSets: false, configurations: [], drops: [drop],
            cuts: [])
        world.hand(.frame(from: leader.peer, orders.frame()), to: node)
        wait(.milliseconds(500))
        reached.insert("vanished")
    }

    /// Tries a recovery after every deletion. Replaces the masters during an encoding or a rebuild.
    private func recover() {
        awaitArchive()
        isWatching = true
        setCode(shape.code)
        if random.chance(1, of: 2) {
            awaitRest()
            if let node = holders(of: files[0]).first { destroy(node) }
            run(atMost: .seconds(30)) {
                metadata?.tree.stripes.groups.contains { $0.stripes > 0 && $0.replacement != nil }
                    == true
            }
        } else {
            awaitArchive()
        }
        waitRandomly(upTo: [100, 3_000, 15_000][random.below(3)])
        isWatching = false
        guard world.failure == nil else { return }
        let stopped = { [self] in try StoppedCell(chunkServers.filter { !$0.isDestroyed }).recover()
        }
        restoreMasters { write in
            try stopped()?.writeDump(of: ReplicasScenario.cell, at: .zero, write)
        }
        awaitArchive()
        operate(.discard(Leftovers()))
        checkContent(by: admin)
        startWorker(6)
    }

    override func stepped(_ node: SimNode) {
        guard isWatching, node.place >= masters,
            let count = (node.core as? ChunkServerCore)?.store.usage.chunks,
            count < chunkCounts.updateValue(count, forKey: node.place) ?? 0
        else { return }
        reached.insert("checked-after-deletion")
        checkRecovery()
    }

    /// A rebuild does not wait for the archive (E13).
    private func rebuildWithoutArchive() {
        encodeAll()
        world.losesFrame = { [masters] in $0.place < masters && $1.kind == .archiveWrite }
        defer { world.losesFrame = nil }
        perform(admin) { try $0.makeEmptyFile(1, in: .root) }
        world.expect("rest", within: .seconds(60), every: .seconds(1)) {
            metadata.map { $0.archive.pausesMerges(at: $0.time) } == true ? [] : ["no lag"]
        }
        guard let node = holders(of: files[0]).first else { return }
        destroy(node)
        world.expect("rest", within: .seconds(60), every: .seconds(1)) {
            holders(of: files[0]).filter(\.isDestroyed).map { "a shard is still on \($0.name)" }
        }
    }

    /// Another column may be lost while one moves.
    private func drain() {
        encodeAll()
        guard let node = holders(of: files[0]).first, case .server(let id) = node.peer else {
            return
        }
        let (disk, variant) = (disk(of: node), random.below(3))
        operate(.drain(id, isDraining: true))
        if variant == 0 {
            expectNoMissingShard()
        } else if variant == 1 {
            waitRandomly(upTo: 500)
            destroy(oneOf: holders(of: files[0]), besides: node)
        }
        withChaos(FaultKind.usual.filter { $0 != .rot }) {}
        checkContent()
        world.expect("rest", within: .seconds(120)) {
            (metadata?.cluster.setIDs(on: disk) ?? []).map { "set \($0) is on the drained disk" }
        }
        destroy(node)
    }

    /// A column changes its epoch twice while it moves, and no report may take that for a loss.
    private func expectNoMissingShard() {
        perform(admin) { [self] program in
            for _ in 0..<200 {
                guard case .storage(let facts) = try program.files.admin.query(.storage) else {
                    throw FileError.io
                }
                expect(facts.degradedCount == 0, "stripe", "\(facts.degraded)")
                program.pause(20_000)
            }
        }
    }

    /// Descriptors from before the freeze seek, and write after the removal of the volume (E3, V5).
    private func removeVolume() {
        nonisolated(unsafe) var open: [OpenFile] = []
        for program in [writer, observer] {
            perform(program) { [self] program in
                open.append(try program.open(0, in: root))
                if program === writer { try write(0..<10, of: 0, through: open[0]) }
                _ = try program.files.seek(open[open.count - 1], from: 0, toHole: false)
            }
        }
        encodeAll()
        wait(.seconds(20))
        perform(observer) { [self] program in
            let found = try program.files.seek(open[1], from: 500_000, toHole: false)
            expect(found == 500_000, "content", "SEEK_DATA returns \(found)")
        }
        code = nil
        perform(admin) { [self] _ in try submit(.setStorage(volume, StorageOptions())) }
        awaitRest()
        perform(admin) { [self] program in
            while try program.files.submit(.remove(volume)) != .done { program.pause(500_000) }
        }
        wait(.seconds(3))
        perform(writer) { [self] _ in try write(600_000..<600_100, of: 0, through: open[0]) }
        checkContent(by: admin)
    }

    /// A worker is cut off in an encoding, and continues after another has finished it (E9).
    private func mixAttempts() {
        setCode(shape.code)
        run(atMost: .seconds(25)) { isEncoding }
        waitRandomly(upTo: 10)
        if random.chance(1, of: 3) {
            workers[0].process.die()
        } else {
            let place = world.nodes.count + workers[0].process.number
            for node in world.nodes.indices { world.block(place, node, true, holds: true) }
        }
        startWorker(4)
        wait(Limits.sessionTerm)
        waitRandomly(upTo: 45_000)
        world.healNetwork()
        wait(.seconds(5))
    }

    /// Neither a new code nor its removal changes a snapshot.
    private func changeCode() {
        if random.chance(1, of: 2) { storeBeyondEnd() }
        encodeAll()
        if random.chance(1, of: 2) { perform(admin) { [self] _ in try takeSnapshot() } }
        setCode(ErasureCode(data: 2, parity: shape.code == ErasureCode("2+2") ? 3 : 2))
        run(atMost: .seconds(10)) { isEncoding }
        withChaos(FaultKind.usual.filter { $0 != .rot }) {}
        awaitRest()
        checkContent()
        checkStripes()
        setCode(nil)
    }

    /// The only bytes of a file's last block lie beyond its size.
    private func storeBeyondEnd() {
        perform(admin) { [self] program in
            guard let file = files[1] else { return }
            let (block, layers) = (file.content.count / Limits.block + 1, program.files.data.layers)
            try program.resize(file.inode, to: block * Limits.block + 100)
            resizeModel(1, to: block * Limits.block + 100)
            var probe = CompressionProbe()
            let deadline = Deadline(.seconds(30), nil)
            let chain = try layers.chain(of: file.inode, index: 0, deadline)
            let top = chain.layers[0]
            var extent = Layers.extent([1], block: UInt16(block), for: top.chunk, probe: &probe)
            extent.start = 200
            // The cut of the resize must precede the block, or it would remove the block later.
            let number = try layers.fill(
                [extent], into: top, cuts: chain.layout.cuts, needsChunk: true,
                session: program.files.masters.session(deadline), deadline)
            if number != nil { reached.insert("beyond-end") }
        }
    }

    /// Without room for shards, no replica is deleted. The encoding starts when there is room.
    private func fillCell() {
        nonisolated(unsafe) var filler = InodeID.root
        perform(admin) { program in
            filler = try program.makeDirectory(1, in: .root)
            let content = Program.content(0, length: 200_000)
            do {
                for number in 0... { try program.put(number, content, in: filler) }
            } catch FileError.noSpace {}
        }
        startWorker(3)
        setCode(shape.code)
        wait(.seconds(15))
        checkContent()
        perform(admin) { try $0.removeContent(of: filler) }
    }
}
