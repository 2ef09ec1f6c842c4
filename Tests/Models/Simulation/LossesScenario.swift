// Scenario "losses": accidents beyond what the cell tolerates, and the recovery commands.
//
//  check      what holds
//  synced     every read returns the synced bytes or EIO, also during a recovery (L1 to L4)
//  account    fsck lists exactly the blocks that fail, in files, snapshots and deleted files (L6)
//  protected  a loss of single rows spreads to no other row at the next failure (E22)
//  advice     accepting or removing the listed files empties the account (L5)

import Base
import Client
import ClientAdmin
import ClientData
import ClientSessions
import FileTree
import MartletAdmin
import Master
import MasterState
import Wire

final class LossesScenario: CodedCell, Scenario, @unchecked Sendable {
    private enum Accident: String, CaseIterable {
        case destroyedDisks, rottenBlock, oldImages, oldDump
    }

    /// Each shape can lose m + 1 disks or three, and still store its code.
    private static let shapes = [Shape("2+1", servers: 6), Shape("2+2", servers: 8)]

    private let accident: Accident
    private var deleted: [File] = []
    /// After a restore, a file may have any content that was synced since the dump.
    private var versions: [InodeID: [[UInt8]]] = [:]
    private var isRecovering = false

    init(seed: UInt64, random: inout SeededRandom) {
        accident = Accident.allCases[Int(seed % UInt64(Accident.allCases.count))]
        super.init(title: accident.rawValue, Self.shapes[random.below(2)], random: &random)
    }

    func run() {
        defer { end() }
        populate()
        switch accident {
        case .destroyedDisks: destroyDisks()
        case .rottenBlock: rot()
        case .oldImages: rollBackDisks()
        case .oldDump: restoreOldDump()
        }
        let reader = libraryClient(7)
        workers.append(reader)
        recover(while: reader)
        checkAccount(by: reader)
        if accident == .rottenBlock { checkProtection() }
        followAdvice(reader)
    }

    private func populate() {
        prepare()
        startWorker(3)
        perform(admin) { [self] _ in try submit(.configure(volume, VolumeSettings())) }
        perform(writer) { [self] _ in
            try create(2, length: 30_000)
            try create(3, length: 500_000, hasHole: true)
        }
        if random.chance(2, of: 3) {
            setCode(shape.code)
            awaitRest()
        }
        change(times: random.below(5))
    }

    /// Ends when the masters know the record numbers of all writes.
    private func change(times count: Int) {
        for _ in 0..<count where world.failure == nil {
            switch random.below(10) {
            case 0, 1: perform(admin) { [self] _ in try takeSnapshot() }
            case 2: perform(admin) { [self] _ in try removeSnapshots() }
            case 3: perform(admin) { [self] _ in try cloneFromSnapshot(into: .root) }
            case 4: deleted += [removeFile()].compactMap(\.self)
            default: changeFile()
            }
            for file in files.values { versions[file.inode]?.append(file.content) }
            if random.chance(1, of: 4) { waitRandomly(upTo: 30_000) }
        }
        wait(.milliseconds(1_500))
    }

    // MARK: Accidents

    /// The disks of one layer of a random file, and how many of them are too many to lose.
    private func chooseLayer() -> (file: File, nodes: [SimNode], fatal: Int)? {
        guard let file = allFiles.randomElement(using: &random),
            let layer = layers(of: file).randomElement(using: &random)
        else { return nil }
        let disks = layer.parts.flatMap {
            metadata?.cluster.set($0.set)?.configuration.members ?? []
        }
        return (file, disks.map(node), layer.stripe.map { $0.code.parity + 1 } ?? disks.count)
    }

    private func destroyDisks() {
        guard let (_, nodes, fatal) = chooseLayer() else { return }
        for node in nodes.shuffled(using: &random).prefix(fatal) { destroy(node) }
        wait(.seconds(5))
    }

    /// Damages one block wherever it is stored as it is, and destroys the parity of a stripe.
    private func rot() {
        guard let file = allFiles.randomElement(using: &random) else { return }
        for node in chunkServers {
            for place in node.disk.places(of: Array(file.content.suffix(16)))
                + node.disk.places(of: Array(file.content.suffix(32).prefix(16)))
            {
                node.disk.flip(place.file, place.byte, 3)
            }
        }
        for node in holders(of: file).suffix(shape.code.parity) { destroy(node) }
        // A running server has blocks in its memory.
        for node in chunkServers where !node.isDestroyed {
            world.crash(node, power: false)
            world.start(node)
        }
        wait(.seconds(5))
    }

    private func rollBackDisks() {
        let images = chunkServers.map(\.disk.onlyDurable)
        change(times: 1 + random.below(4))
        for node in chunkServers { world.crash(node, power: true) }
        for (node, image) in zip(chunkServers, images) {
            node.disk = image
            world.start(node)
        }
        wait(.seconds(5))
    }

    private func restoreOldDump() {
        awaitArchive()
        guard let old = try? StoppedCell(chunkServers).recover() else {
            return expect(false, "errors", "the disks hold no archive")
        }
        let model = (files, kept, deleted)
        for file in files.values { versions[file.inode] = [file.content] }
        if code == nil, random.chance(1, of: 2) { setCode(shape.code) }
        change(times: 1 + random.below(5))
        waitRandomly(upTo: 30_000)
        restoreMasters { try old.writeDump(of: ReplicasScenario.cell, at: .zero, $0) }
        (files, kept, deleted) = model
        startWorker(6)
    }

    /// Accepts each loss that the commands offer, until a client has read all files.
    private func recover(while reader: Program) {
        isRecovering = true
        start(admin) { [self] program in
            while isRecovering {
                if try program.acceptLosses() { reached.insert("loss-accepted") }
                program.pause(1_000_000)
            }
        }
        perform(reader) { [self] program in
            program.connect()
            for file in allFiles { _ = try failingBlocks(of: file, program) }
        }
        if random.chance(1, of: 3) {
            for node in world.nodes.prefix(masters) { world.crash(node, power: false) }
            for node in world.nodes.prefix(masters) { world.start(node) }
            reached.insert("new-leader")
        }
        wait(.seconds(15))
        isRecovering = false
        finish(admin)
    }

    // MARK: Checks

    /// Reads a file block by block. The readable ones must all be of one synced version.
    private func failingBlocks(of file: File, _ program: Program) throws -> Set<Int> {
        let (open, attributes) = try program.files.open(
            file.inode, options: OpenOptions(read: true))
        defer { program.files.release(open) }
        var candidates = (versions[file.inode] ?? [file.content])
        var (failing, bytes) = (Set<Int>(), [UInt8](repeating: 0, count: Limits.block))
        for start in stride(from: 0, to: Int(attributes.size), by: Limits.block) {
            do {
                let count = try bytes.withUnsafeMutableBytes {
                    try program.files.read(open, at: UInt64(start), into: $0)
                }
                candidates.removeAll { $0.dropFirst(start).prefix(Limits.block) != bytes[..<count] }
                expect(!candidates.isEmpty, "synced", "\(file.inode) has other bytes at \(start)")
            } catch FileError.io {
                failing.insert(start / Limits.block)
            }
        }
        return failing
    }

    private static func blocks(in account: [UnreadableFile]) -> [InodeID: Set<Int>] {
        Dictionary(
            uniqueKeysWithValues: account.map { file in
                let blocks = file.spans.flatMap {
                    stride(from: $0.bytes.lowerBound, to: $0.bytes.upperBound, by: Limits.block)
                }
                return (file.inode, Set(blocks.map { Int($0) / Limits.block }))
            })
    }

    private func failingBlocks(_ program: Program) throws -> [InodeID: Set<Int>] {
        try Dictionary(
            uniqueKeysWithValues: allFiles.map { ($0.inode, try failingBlocks(of: $0, program)) }
        )
        .filter { !$0.value.isEmpty }
    }

    /// A deleted file can be read only after it is restored, which must not change its entry.
    private func checkAccount(by reader: Program) {
        nonisolated(unsafe) var before: [UnreadableFile] = []
        perform(admin) { [self] program in
            before = try program.lostFiles()
            let entries = try deletedFiles()
            for (number, entry) in entries.enumerated() {
                _ = try program.files.submit(
                    .undelete(entry.key, parent: root, name: Program.name(50 + number)))
                files[50 + number] = deleted.first { $0.inode == entry.attributes.inode }
            }
        }
        recover(while: reader)
        perform(reader) { [self] program in
            let (failing, account) = (try failingBlocks(program), try program.lostFiles())
            let listed = Self.blocks(in: account)
            expect(
                listed == failing, "account",
                "\(describe(listed)) are listed, \(describe(failing)) fail")
            for file in deleted {
                let entry = before.first { $0.inode == file.inode }
                expect(
                    entry?.isDeleted ?? (failing[file.inode] == nil), "account",
                    "the deleted file \(file.inode) was not listed")
                if entry != nil { reached.insert("deleted") }
            }
            expect(!account.contains { $0.path.isEmpty }, "account", "a file has no name")
            if account.contains(where: \.inode.isHistorical) { reached.insert("snapshot") }
            for span in account.flatMap(\.spans) { reached.insert("\(span.kind)") }
        }
    }

    private func deletedFiles() throws -> [DeletedFile] {
        let query = DeletedQuery.entries(path: [], from: .first, bytes: 1 << 16)
        guard
            case .deletedEntries(let entries, _) = try admin.files.ask(
                .deletedFiles(query, UserScope()))
        else { throw FileError.io }
        return entries.map(\.file)
    }

    private func describe(_ blocks: [InodeID: Set<Int>]) -> [String] {
        blocks.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value.sorted())" }
    }

    /// Destroys one more disk of a damaged stripe, after the time for its rebuild.
    private func checkProtection() {
        nonisolated(unsafe) var before: [InodeID: Set<Int>] = [:]
        perform(admin) { before = Self.blocks(in: try $0.lostFiles()) }
        wait(.seconds(60))
        guard let file = allFiles.first(where: { before[$0.inode] != nil }),
            let node = holders(of: file).first
        else { return }
        destroy(node)
        let reader = libraryClient(4)
        workers.append(reader)
        perform(reader) { [self] program in
            program.connect()
            let after = try failingBlocks(program)
            expect(after == before, "protected", "\(describe(before)) became \(describe(after))")
        }
        reached.insert("second-failure")
    }

    private func followAdvice(_ reader: Program) {
        perform(admin) { [self] program in
            let doubtful = try program.lostFiles().filter { $0.has(.doubtful) }.map(\.inode)
            if !doubtful.isEmpty,
                let refusal = try program.files.admin.operate(.acceptFiles(doubtful))
            {
                throw refusal
            }
            let lost = try program.lostFiles()
            expect(!lost.contains { $0.has(.doubtful) }, "advice", "an accepted file is listed")
            for file in allFiles where doubtful.contains(file.inode) {
                guard !lost.contains(where: { $0.inode == file.inode }) else { continue }
                _ = try read(file, by: program)
                reached.insert("accepted")
            }
            try remove(lost, program)
            let left = try program.lostFiles().map(\.name)
            expect(left.isEmpty, "advice", "\(left) are still listed")
        }
    }

    private func remove(_ lost: [UnreadableFile], _ program: Program) throws {
        if lost.contains(where: \.inode.isHistorical) { try removeSnapshots() }
        for directory in [root, .root] {
            for entry in try program.list(directory)
            where lost.contains(where: { $0.inode == entry.inode }) {
                try program.files.unlink(directory, entry.name)
            }
        }
        try program.files.syncAll()
        let entries = try deletedFiles()
        try submit(.purge(entries.map(\.key)))
    }
}
