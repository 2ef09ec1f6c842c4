// Scenario "walks": a mount reads a tree of small files, live or in a snapshot. Each seed runs one
// story, with the cell key or with a client key.
//
//  check        what holds
//  content      an open sees all earlier writes, whatever was fetched before it (K29, V22)
//  requests     each file is fetched once, in few writes to the network, without its own query
//  waste        few files are fetched in vain, and none that the kernel caches
//  budget       prefetched files fit the read-ahead budget
//  removed      a removed snapshot is not served from the cache (V22)
//  access       a listing contains no directory that the key cannot read (S12)

import Base
import Client
import ClientData
import Wire

final class WalksScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case tar, copy, rsync, shuffled, sampled, budget, cached, rewritten, ownWrite, lostWriter
        case lostServer, snapshot, partialLayer, removedSnapshot, forbidden
    }
    private typealias File = (number: Int, directory: InodeID)

    private let story: Story
    private let isGuest: Bool
    private var kernel: SimKernel!
    private var top = InodeID.root
    private var snapshot = BarrierNumber.none
    private var numbers: [[UInt8]: Int] = [:]
    private var contents: [Int: [UInt8]] = [:]
    private var reads: Int { observer.process.sent["read"] ?? 0 }

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        isGuest = story == .forbidden || story != .ownWrite && seed % 2 == 1
        super.init(title: story.rawValue, observerKey: isGuest ? 1 : nil, random: &random)
        kernel = SimKernel(observer)
        if story == .lostWriter, seed / UInt64(Story.allCases.count) % 2 == 1 { deferUpgrade() }
    }

    func run() {
        defer { end() }
        start(writer) { [self] program in
            program.sleep(.seconds(2))
            program.connect()
            if isGuest { try program.allow(ClientKey(id: 1, name: "g")) }
        }
        begin(connectingAfter: .seconds(3))
        kernel.mount()
        perform(writer) { [self] in top = try $0.makeDirectory(0, in: .root) }
        switch story {
        case .tar, .copy, .rsync: readLiveTree()
        case .shuffled, .sampled: readSomeFiles()
        case .budget: fillBudget()
        case .cached: skipCachedFiles()
        case .rewritten, .ownWrite, .lostWriter, .lostServer: disturbWalk()
        case .snapshot: readSnapshot()
        case .partialLayer: readPartialLayers()
        case .removedSnapshot: removeSnapshot()
        case .forbidden: hideDirectory()
        }
    }

    // MARK: Staging

    /// Each directory gets up to four subdirectories. Renames make the orders of the listing, the
    /// inodes and the names differ.
    private func makeTree(directories count: Int, files: Int, length: Int = 300) {
        perform(writer) { [self] program in
            var directories = [top]
            for index in 1..<count {
                directories.append(
                    try program.makeDirectory(1_000 + index * 37, in: directories[(index - 1) / 4]))
            }
            for index in 0..<files {
                let number = index * 7_919 % 1_000
                numbers[Program.name(number)] = number
                contents[number] = Program.content(number, length: length)
                try program.put(9_000 + index, contents[number], in: directories[index % count])
            }
            for index in (0..<files).reversed() {
                let parent = directories[index % count]
                try program.files.rename(
                    parent, Program.name(9_000 + index), parent,
                    Program.name(index * 7_919 % 1_000), flags: [])
            }
            try program.files.syncAll()
        }
        // This recalls the writer's delegations. Its permits would hide those of a snapshot.
        if story != .snapshot { perform(observer) { [self] in try $0.walk(top) { _, _ in } } }
        wait(.seconds(8))
        (observer.process.sent, observer.process.readBatches) = ([:], 0)
    }

    private func visit(_ directory: InodeID, _ body: (File) throws -> Void) throws {
        var entries = try observer.list(directory)
        if story == .copy { entries.sort { $0.inode.rawValue < $1.inode.rawValue } }
        if story == .rsync {
            entries.sort { $0.name.lexicographicallyPrecedes($1.name) }
            entries = entries.filter { $0.kind == .file } + entries.filter { $0.kind != .file }
        }
        for entry in entries {
            if entry.kind == .directory { try visit(entry.inode, body) }
            if let number = numbers[entry.name] { try body((number, directory)) }
        }
    }
    private func listFiles() throws -> [File] {
        var files: [File] = []
        try visit(top) { files.append($0) }
        return files
    }

    private func read(_ file: File) throws {
        let handle = try kernel.open(file.number, in: file.directory)
        expect(observer.process.delayedReads.isEmpty, "requests", "a batch was not sent")
        expect(try kernel.read(handle) == contents[file.number], "content", "file \(file.number)")
        try kernel.close(handle)
    }

    /// Overwrites the start of a file.
    private func overwrite(_ file: File, by program: Program) throws -> OpenFile {
        let bytes = Program.content(file.number + 1, length: 100)
        let handle = try program.open(file.number, in: file.directory)
        try program.write(bytes, to: handle)
        contents[file.number]?.replaceSubrange(0..<100, with: bytes)
        return handle
    }
    private func rewrite(_ file: File, by program: Program) throws {
        var times = AttributeChanges()
        let old = try program.files.lookup(file.directory, Program.name(file.number))
        times.modified = .at(old.modified)
        let handle = try overwrite(file, by: program)
        try program.files.close(handle, by: 0)
        program.files.release(handle)
        _ = try program.files.setAttributes(old.inode, times, size: nil)
    }

    private func expectBatches() {
        let (sent, batches) = (observer.process.sent, observer.process.readBatches)
        expect(reads == contents.count, "requests", "\(reads) reads for \(contents.count) files")
        expect(batches <= contents.count / 3, "requests", "\(batches) writes to the network")
        let queries = [
            "lookup", "attributes", "readDirectory", "lease", "volume", "permits", "open",
        ]
        let count = queries.reduce(0) { $0 + sent[$1, default: 0] }
        expect(count <= 10, "requests", "\(sent.sorted(by: <))")
    }

    // MARK: Live trees

    private func readLiveTree() {
        makeTree(directories: 50, files: 150)
        perform(observer) { [self] _ in try visit(top, read) }
        expectBatches()
    }

    private func readSomeFiles() {
        makeTree(directories: 1, files: 200)
        perform(observer) { [self] program in
            var files = try listFiles()
            // The sampler reads four files in order, and then every fourth one.
            for step in 0..<40 {
                let sampled = step < 4 ? 0 : 3 * (step - 3)
                try read(files.remove(at: story == .sampled ? sampled : program.random.below(160)))
            }
            // The random reader may begin two walks by chance. After an eighth of the files, both
            // readers look like one that reads them all, and spend their credit of 32 + 2 × 15.
            let waste = (story == .sampled ? 16 : 32) + 62
            expect(reads <= 40 + waste, "waste", "\(reads) reads for 40 files")
        }
    }

    private func fillBudget() {
        makeTree(directories: 1, files: 24, length: 60_000)
        perform(observer) { [self] program in
            let inodes = try program.list(top).map(\.inode)
            // The budget is three quarters of the cache. Expiry must return it.
            for round in 1...2 {
                _ = try program.list(top)
                program.files.prefetch(files: inodes)
                program.sleep(.seconds(7))
                expect(reads == round * ((768 << 10) / 60_000), "budget", "\(reads) reads")
            }
            try visit(top, read)
        }
    }

    /// The kernel has all files but the first three. Most have left the block cache.
    private func skipCachedFiles() {
        makeTree(directories: 1, files: 30, length: 60_000)
        perform(observer) { [self] _ in
            for file in try listFiles().dropFirst(3) { try read(file) }
            // A walk never predicts the files of the last second.
            observer.sleep(.seconds(2))
            try visit(top, read)
            expect(reads == 30, "waste", "\(reads) reads for 30 files")
        }
    }

    private func disturbWalk() {
        makeTree(directories: 1, files: 20)
        nonisolated(unsafe) var files: [File] = []
        perform(observer) { [self] _ in
            files = try listFiles()
            for file in files.prefix(2) { try read(file) }
        }
        if story == .lostServer {
            world.crash(world.nodes[masters + random.below(Self.servers)], power: false)
        }
        perform(observer) { [self] _ in try read(files[2]) }
        expect(story == .lostServer || reads > 8, "requests", "nothing was prefetched")
        waitRandomly(upTo: 50)
        switch story {
        case .rewritten: perform(writer) { [self] in try rewrite(files[4], by: $0) }
        case .ownWrite: perform(observer) { [self] in try rewrite(files[4], by: $0) }
        case .lostWriter:
            killWriter { [self] in _ = try overwrite(files[4], by: $0) }
            for master in 0..<masters { world.breakLink(master, world.nodes.count, isTold: true) }
            wait(Self.second)
        default: break
        }
        perform(observer) { [self] _ in for file in files.dropFirst(3) { try read(file) } }
    }

    // MARK: Snapshots

    private func submit(_ change: VolumeChange) throws {
        if case .refused(let refusal) = try writer.files.submit(change) { throw refusal }
    }
    private func takeSnapshot() {
        perform(writer) { [self] program in
            let volume = VolumeID(rawValue: 1)
            if snapshot == .none { try submit(.create(top)) }
            while case .volumeDetails(let all, _, _, _) = try program.files.ask(
                .volumeDetails(after: .none)),
                all.first?.volume.state != .active
            {
                program.pause(20_000)
            }
            let identity = program.random.next() | 1
            try submit(.snapshot(volume, name: "s\(identity)", .manual, identity: identity))
            guard case .snapshotDetails(let all) = try program.files.ask(.snapshotDetails(volume)),
                let last = all.last
            else { throw FileError.io }
            snapshot = last.id
        }
        wait(.seconds(2))
        observer.process.sent = [:]
    }

    private func readSnapshot() {
        makeTree(directories: 50, files: 150)
        takeSnapshot()
        perform(observer) { [self] _ in try visit(top.inSnapshot(snapshot), read) }
        expectBatches()
    }

    /// The top layers have only the first of two blocks.
    private func readPartialLayers() {
        makeTree(directories: 1, files: 6, length: 70_000)
        takeSnapshot()
        perform(writer) { [self] program in
            for number in contents.keys.sorted() { try rewrite((number, top), by: program) }
        }
        takeSnapshot()
        perform(observer) { [self] _ in try visit(top.inSnapshot(snapshot), read) }
    }

    private func removeSnapshot() {
        makeTree(directories: 1, files: 3)
        takeSnapshot()
        perform(observer) { [self] _ in try visit(top.inSnapshot(snapshot), read) }
        perform(writer) { [self] _ in try submit(.removeSnapshot(snapshot)) }
        wait(.milliseconds(401))
        perform(observer) { [self] _ in
            let opened = Result { try kernel.open(0, in: top.inSnapshot(snapshot)) }
            if case .failure(let error) = opened, error as? FileError == .stale { return }
            expect(false, "removed", "the open has not failed with ESTALE")
        }
    }

    private func hideDirectory() {
        makeTree(directories: 3, files: 6)
        nonisolated(unsafe) var children: [InodeID] = []
        perform(writer) { [self] program in
            children = try program.list(top).filter { $0.kind == .directory }.map(\.inode)
            var changes = AttributeChanges()
            changes.mode = 0o700
            _ = try program.files.setAttributes(children[1], changes, size: nil)
        }
        takeSnapshot()
        perform(observer) { [self] program in
            _ = try program.list(top.inSnapshot(snapshot))
            try visit(children[0].inSnapshot(snapshot), read)
            let hidden = try? program.list(children[1].inSnapshot(snapshot))
            expect(hidden == nil, "access", "the key has listed a directory of root")
        }
    }
}
