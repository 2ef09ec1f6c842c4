// Scenario "archive": the metadata archive, while files grow, snapshots expire and layers merge.
//
// Only a deletion can make a recovery worse. The scenario therefore tries a recovery after every
// step in which a disk has deleted a chunk, and at random times.
//
//  check       what holds
//  recovery    every file of the recovered state has its data (A4)
//  age         it has every file that was synced `maximumAge` earlier, despite a stale disk (A2)
//  access      a client key can neither list nor read the archive (A1)
//  idle        an idle cell with sessions writes nothing to the chunk servers
//  space       the archive keeps two checkpoints, and counts as no file data
//  full        a full cell archives, deletes files while the archive lags, and catches up (A3)
//  goal        the archive follows the highest goal, and is replaced if its set is lost
//  restore     new masters serve all files, start an archive and keep the old one (A5);
//              a second restore of one dump repeats no identifier (A7)
//  discard     the leftovers of a restore stay until they are discarded, and then vanish (A6)

import Base
import ChunkServer
import Client
import ClientAdmin
import FileTree
import LayerWorker
import LogStore
import Master
import MasterState
import Node
import Supervisor
import Wire

final class ArchiveScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable { case merges, staleDisk, fullCell, lostSet, oldDump }

    /// Less than the promised minute, and more than the faults last.
    private static let maximumAge = Interval.seconds(25)

    private let story: Story
    private let volume = VolumeID(rawValue: 1)
    private var root = InodeID.root
    private var admin: Program!
    private var worker: Program!
    /// Files only grow, so each size identifies a version.
    private var files: [(content: [UInt8], synced: Instant)] = []
    private var snapshots = 0
    private var chunkCounts: [Int: UInt32] = [:]
    private var isWatching = false
    private var archiveWrites = 0
    private var chunkServers: ArraySlice<SimNode> { world.nodes[masters...] }
    private var stores: [DiskStore] {
        chunkServers.compactMap { ($0.core as? ChunkServerCore)?.store }
    }

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        // Frequent checkpoints of the masters take entries away before they are archived.
        let entries = story == .merges && random.chance(1, of: 2) ? 20 : Limits.checkpointEntries
        super.init(
            title: story.rawValue, isFull: story == .fullCell, clients: 6,
            checkpointEntries: entries,
            random: &random)
        admin = libraryClient(2)
        worker = libraryClient(3)
    }

    func run() {
        defer {
            end()
            for program in [admin, worker] { program?.process.end() }
        }
        begin()
        perform(admin) { [self] program in
            program.connect()
            root = try program.makeDirectory(0, in: .root)
            for number in 0..<3 { try append(to: number) }
        }
        do {
            switch story {
            case .merges: try mergeUnderFaults()
            case .staleDisk: try leaveStaleDisk()
            case .fullCell: try fillCell()
            case .lostSet: try loseSet()
            case .oldDump: try restoreOldDump()
            }
        } catch { expect(false, "errors", "\(error)") }
    }

    // MARK: Stories

    private func mergeUnderFaults() throws {
        createVolume()
        start(worker) { program in
            program.connect()
            LayerWorker(program.files).run()
        }
        awaitArchive()
        isWatching = true
        chaos = Chaos(
            world: world, swarm: Swarm(random: &random, allowed: FaultKind.usual), random: &random)
        start(admin) { [self] program in
            for round in 0..<4 {
                let snapshot = try takeSnapshot()
                for _ in 0..<2 { try append(to: program.random.below(files.count + 1)) }
                if round % 2 == 1 { try setGoal(round == 1 ? 2 : 3) }
                program.pause(1_500_000)
                try submit(.removeSnapshot(snapshot))
                program.pause(1_500_000)
            }
        }
        waitRandomly(upTo: 8_000)
        chaos?.begin(until: world.now + .seconds(4))
        for _ in 0..<4 {
            wait(.seconds(1))
            checkRecovery()
        }
        chaos?.calm()
        finish(admin)
        awaitArchive()
        waitRandomly(upTo: 2_000)
        try restore(from: recoveredDump())
    }

    private func leaveStaleDisk() throws {
        awaitArchive()
        world.crash(world.nodes[masters], power: true)
        perform(admin) { [self] _ in try append(to: files.count) }
        wait(Self.maximumAge)
        checkRecovery()
        let before = archiveWrites
        wait(.seconds(15))
        expect(archiveWrites == before, "idle", "\(archiveWrites - before) writes")
        let stopped = StoppedCell(chunkServers)
        let reads = stopped.catalog.archives.flatMap(\.locations).map {
            ArchiveQuery.read($0, block: 0)
        }
        for query in [.list] + reads {
            let reply = stopped.servers[1].ask(query, keyID: 1)
            expect(reply == .refused(.unpermitted), "access", "\(query) was answered")
        }
        isWatching = true
        for round in 0..<3 {
            makeNames(round * 40..<round * 40 + 40, keeping: false)
            awaitArchive()
        }
        let bytes = UInt64(files.reduce(0) { $0 + $1.content.count })
        world.expect("space", within: .seconds(10)) {
            stores.filter { $0.archiveChunks().count > 4 || $0.fileUsage().logical != bytes }
                .map { "\($0.archiveChunks()) beside \($0.fileUsage())" }
        }
    }

    private func fillCell() throws {
        perform(admin) { program in
            let content = Program.content(0, length: 200_000)
            let directory = try program.makeDirectory(1, in: .root)
            do {
                for number in 0... { try program.put(number, content, in: directory) }
            } catch FileError.noSpace {}
        }
        awaitArchive()
        // Together, these names exceed the archive's share of the reserve, whoever leads.
        for round in 0..<3 {
            for node in world.nodes.prefix(masters) {
                world.crash(node, power: false)
                world.start(node)
            }
            makeNames(round * 250..<round * 250 + 250, keeping: true)
            wait(.seconds(15))
        }
        expect(status().lagSeconds > 12, "full", "the archive uses the reserve without a limit")
        perform(admin) { program in
            try program.removeContent(of: program.files.lookup(.root, Program.name(1)).inode)
        }
        awaitArchive()
        checkRecovery()
    }

    private func loseSet() throws {
        operate(.setGoal(1))
        awaitArchive()
        let holder = chunkServers.first {
            ($0.core as? ChunkServerCore)?.store.archiveChunks().isEmpty == false
        }
        guard let holder else { return expect(false, "goal", "no disk has the archive") }
        func survives(on nodes: [SimNode]) -> [String] {
            (try? StoppedCell(nodes).recover()) == nil ? ["no archive on \(nodes.map(\.name))"] : []
        }
        world.crash(holder, power: true)
        world.expect("goal", within: .seconds(50), every: .seconds(10)) {
            survives(on: chunkServers.filter(\.isUp))
        }
        world.start(holder)
        wait(.seconds(3))
        createVolume()
        perform(admin) { [self] _ in try setGoal(3) }
        world.expect("goal", within: .seconds(30), every: .seconds(5)) {
            chunkServers.flatMap { survives(on: [$0]) }
        }
    }

    private func restoreOldDump() throws {
        awaitArchive()
        let dump = try recoveredDump()
        createVolume()
        // The sets of this goal are not in the dump.
        perform(admin) { [self] program in
            try setGoal(2)
            try program.put(9, in: root)
        }
        awaitArchive()
        startEmptyMasters()
        try restore(from: dump)
        let old = StoppedCell(chunkServers).catalog.archives.dropFirst().flatMap(\.locations)
        let sets = unknownSets()
        func remains() -> [String] {
            stores.flatMap { store in sets.filter { store.usage($0).chunks > 0 }.map { "set \($0)" }
            }
        }
        expect(!remains().isEmpty, "discard", "the data of unknown sets is gone")
        // This server learns of the discard later, and from another leadership.
        world.crash(world.nodes[masters], power: true)
        operate(.discard(Leftovers(sets: sets, chunks: old)))
        wait(.seconds(2))
        for node in world.nodes { world.crash(node, power: true) }
        for node in world.nodes { world.start(node) }
        wait(.seconds(3))
        world.expect("discard", within: .seconds(30)) {
            remains() + stores.flatMap { $0.archiveChunks().filter(old.contains).map { "\($0)" } }
        }
        expect(unknownSets().isEmpty, "discard", "sets are still reported")
        checkRecovery()
        perform(admin) { [self] _ in try append(to: files.count) }
        files = Array(files.prefix(3))
        try restore(from: dump, number: 2)
        perform(admin) { [self] program in
            let content = Program.content(77, length: 1_000)
            try program.put(3, content, in: root)
            expect(try program.get(3, in: root) == content, "restore", "a new file has old data")
        }
    }

    // MARK: Actions

    private func append(to number: Int) throws {
        let old = number < files.count ? files[number].content : []
        let length = old.isEmpty ? Limits.block + 500 : 500
        let more = Program.content(number * 1_000_000 + old.count, length: length)
        let file = try admin.open(number, in: root)
        defer { admin.files.release(file) }
        try admin.write(more, to: file, at: old.count)
        try admin.files.sync(file)
        try admin.files.close(file, by: 0)
        if old.isEmpty { files.append((more, world.now)) }
        files[number] = (old + more, world.now)
    }

    /// Logs about 300 incompressible bytes for each name.
    private func makeNames(_ numbers: Range<Int>, keeping: Bool) {
        perform(admin) { program in
            for number in numbers {
                let name = Program.content(number, length: 250).map { $0 | 0x80 }
                _ = try program.files.makeNode(
                    .root, name, kind: .fifo, mode: 0o644, user: 0, group: 0, device: 0)
                if !keeping { try program.files.unlink(.root, name) }
            }
        }
    }

    private func submit(_ change: VolumeChange) throws {
        while case .refused(let refusal) = try admin.files.submit(change) {
            guard [.leaseHeld, .conversionOpen].contains(refusal.cause) else { throw refusal }
            admin.pause(50_000)
        }
    }

    private func operate(_ operation: Operation) {
        perform(admin) { if let refusal = try $0.files.admin.operate(operation) { throw refusal } }
    }

    private func createVolume() {
        perform(admin) { [self] _ in try submit(.create(root)) }
        wait(.seconds(2))
    }

    private func setGoal(_ goal: UInt8) throws {
        var settings = VolumeSettings()
        settings.goal = goal
        try submit(.configure(volume, settings))
    }

    private func takeSnapshot() throws -> BarrierNumber {
        snapshots += 1
        try submit(.snapshot(volume, name: "s\(snapshots)", .manual, identity: UInt64(snapshots)))
        guard case .snapshotDetails(let all) = try admin.files.ask(.snapshotDetails(volume)),
            let last = all.last
        else { throw FileError.io }
        return last.id
    }

    private func status() -> ArchiveStatus {
        nonisolated(unsafe) var found = ArchiveStatus()
        perform(admin) { program in
            if case .archive(let status) = try program.files.admin.query(.archive) {
                found = status
            }
        }
        return found
    }

    private func unknownSets() -> [SetID] {
        nonisolated(unsafe) var found: [SetID] = []
        perform(admin) { found = try $0.files.admin.operations().unknownSets }
        return found
    }

    private func awaitArchive() {
        world.expect("age", within: .seconds(60), every: .seconds(1)) {
            let status = status()
            return status.through > .none && status.lagSeconds == 0 ? [] : ["\(status)"]
        }
    }

    private func recoveredDump() throws -> MetadataDump {
        try Self.dump(of: StoppedCell(chunkServers).recover())
    }

    private static func dump(of state: RecoveredState?) throws -> MetadataDump {
        var bytes: [UInt8] = []
        try state?.writeDump(of: ReplicasScenario.cell, at: .zero) { bytes += $0 }
        return try MetadataDump(bytes: bytes)
    }

    /// Masters without their state must not claim the sets on the disks (S8).
    private func startEmptyMasters() {
        for program in [writer, observer, admin] { program?.process.die() }
        for node in world.nodes.prefix(masters) {
            world.crash(node, power: true)
            node.disk = SimDisk(capacity: ReplicasScenario.masterCapacity, random: random.fork())
        }
        for node in world.nodes.prefix(masters) { world.start(node) }
        wait(.seconds(6))
        let leader = world.nodes.compactMap { $0.core as? MasterCore }.first(where: \.isLeading)
        expect(
            leader?.report?.cluster.setMap(after: .none).sets.isEmpty == true
                && leader?.report?.cluster.operations.unknownSets.isEmpty == false, "restore",
            "empty masters have created sets, or report no unknown ones")
    }

    /// Replaces all masters, and reads every file through a new client.
    private func restore(from dump: MetadataDump, number: UInt32 = 1) throws {
        guard world.failure == nil else { return }
        var dump = dump
        try dump.startOver()
        for program in [writer, observer, worker] { program?.process.die() }
        admin.process.end()
        for node in world.nodes.prefix(masters) { world.crash(node, power: true) }
        world.startMasters(
            masters, from: dump, segmentSize: ReplicasScenario.masterSegment, random: &random)
        admin = libraryClient(3 + Int(number))
        perform(admin) { $0.connect() }
        wait(.seconds(5))
        expect(status().id == nil, "restore", "an archive has started before the adoption")
        operate(.adopt(withoutMissing: false))
        perform(admin) { [self] program in
            for (number, file) in files.enumerated() {
                expect(try program.get(number, in: root) == file.content, "restore", "\(number)")
            }
        }
        awaitArchive()
        let stopped = StoppedCell(chunkServers)
        var catalog = stopped.catalog
        let found = try catalog.archives.map { try RecoveredState($0, &catalog)?.archive.restores }
        expect(found == [number, number - 1], "restore", "the disks hold the archives \(found)")
        // A dump of the old archive must skip the identifiers that the restored cell has used.
        let old = try catalog.archives.last.flatMap { try RecoveredState($0, &catalog) }
        expect(
            try Self.dump(of: old).state.restore.count == number, "restore", "identifiers repeat")
    }

    // MARK: Checks

    private func checkRecovery() {
        guard world.failure == nil else { return }
        let stopped = StoppedCell(chunkServers)
        do {
            guard let state = try stopped.recover()?.state else {
                return expect(false, "recovery", "the disks hold no archive")
            }
            for (number, file) in files.enumerated() {
                let found = try? state.tree.lookup(root, Program.name(number))
                let size = Int(found?.size ?? 0)
                expect(
                    size >= file.content.count || world.now - file.synced < Self.maximumAge, "age",
                    "file \(number) has \(size) of \(file.content.count) bytes")
                guard let found, size <= file.content.count else { continue }
                expect(
                    try stopped.content(of: found, in: state) == Array(file.content[..<size]),
                    "recovery", "file \(number) lacks data at slot \(state.applied)")
            }
        } catch { expect(false, "recovery", "\(error)") }
    }

    override func stepped(_ node: SimNode) {
        guard isWatching, node.place >= masters,
            let count = (node.core as? ChunkServerCore)?.store.usage.chunks,
            count < chunkCounts.updateValue(count, forKey: node.place) ?? 0
        else { return }
        reached.insert("checked-after-deletion")
        checkRecovery()
    }

    override func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        if frame.kind == .archiveWrite { archiveWrites += 1 }
    }
}
