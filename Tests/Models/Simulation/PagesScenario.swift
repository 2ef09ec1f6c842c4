// Scenario "pages": the observer reads one file through a page cache that outlives its opens (K11).
// The seed selects a story.
//
//  check        guarantee
//  stale-pages  a read returns what the chunk servers store
//  stale-size   fallocate acts on the size that another client has committed
//  refetch      a read of an unchanged file needs no chunk server
//  staging      the story has reached the state that it tests

import Base
import Client
import ClientAdmin
import ClientData
import ClientKernel
import ClientSessions
import Wire

final class PagesScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case unchanged, ownWrite, rewrite, keptOpen, splitCommit, twoOpens, hiddenWrite, prefill
        case killedWriter, silentWriter, lostDelegation, lostLeader, lostWrite, lostSession
        case activeWriter, lostWithLeader, resized, hiddenByReader, withoutKernel

        var losesWriter: Bool {
            [.killedWriter, .silentWriter, .lostDelegation, .lostLeader, .withoutKernel]
                .contains(self)
        }
    }

    private let story: Story
    private let length: Int
    private lazy var kernel = SimKernel(observer)
    private var directory = InodeID.root
    private var handles: [KernelHandle] = []
    private var written: [OpenFile] = []

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        let isLarge =
            [.splitCommit, .prefill, .lostWrite, .activeWriter, .lostWithLeader].contains(story)
            || random.chance(1, of: 2)
        length = (isLarge ? 7 * Limits.block : 0) + 100 + random.below(9_000)
        super.init(title: story.rawValue, isFull: story == .lostWrite, clients: 3, random: &random)
        if story.losesWriter, seed / UInt64(Story.allCases.count) % 2 == 1 { deferUpgrade() }
    }

    func run() {
        defer { end() }
        kernel.mount()
        // Sessions that are older than the leadership would delay delegations (K13).
        begin(connectingAfter: .seconds(2))
        perform(writer) { [self] program in
            if story == .lostDelegation || story != .splitCommit && random.chance(1, of: 2) {
                directory = try program.makeDirectory(1, in: .root)
            }
            try program.put(0, version(0), in: directory)
        }
        expectContent(version(0))
        switch story {
        case .unchanged: readUnchanged()
        case .ownWrite: readOwnWrite()
        case .rewrite: rewriteInEveryWay()
        case .keptOpen: rewriteWhileOpen()
        case .splitCommit: readBetweenCommits()
        case .twoOpens: openConcurrently()
        case .hiddenWrite: hideWrite()
        case .hiddenByReader: hideWriteFromReader()
        case .withoutKernel: loseWriterBesideLibrary()
        case .prefill: rewriteDuringPrefill()
        case .killedWriter, .silentWriter, .lostDelegation, .lostLeader: loseWriter()
        case .activeWriter, .lostWithLeader: openAfterSync()
        case .resized: allocateAfterResize()
        case .lostWrite: loseOwnWrite()
        case .lostSession: loseSession()
        }
    }

    // MARK: Steps

    private func version(_ number: Int) -> [UInt8] { Program.content(number, length: length) }

    private func expectContent(_ content: [UInt8], locks: Bool = false, line: Int = #line) {
        perform(observer) { [self] _ in
            let handle = try kernel.open(in: directory)
            if locks { try kernel.lock(handle) }
            expect(try kernel.read(handle) == content, "stale-pages", "line \(line)")
            try kernel.close(handle)
        }
    }

    private func expectCached(_ content: [UInt8], locks: Bool = false, line: Int = #line) {
        let before = (kernel.misses, observer.process.sent["read", default: 0])
        expectContent(content, locks: locks, line: line)
        let after = (kernel.misses, observer.process.sent["read", default: 0])
        expect(after == before, "refetch", "line \(line)")
    }

    private func openHandle(write: Bool = false) {
        perform(observer) { [self] _ in handles.append(try kernel.open(in: directory, write: write))
        }
    }

    /// The writer changes the file, and restores its mtime.
    private func rewrite(_ change: @escaping @Sendable (Program, OpenFile) throws -> Void) {
        perform(writer) { [self] program in
            let file = try program.open(0, in: directory)
            defer { program.files.release(file) }
            var times = AttributeChanges()
            times.modified = .at(try program.files.attributes(file.inode).modified)
            try change(program, file)
            _ = try program.files.setAttributes(file.inode, times, size: nil)
            try program.files.close(file, by: 0)
        }
    }
    private func rewrite(to number: Int) {
        rewrite { [self] in try $0.write(version(number), to: $1) }
    }

    private func withLibrary(_ body: (Program) -> Void) {
        let library = libraryClient(2)
        defer { library.process.end() }
        perform(library) { $0.connect() }
        body(library)
    }

    private func restartMasters() {
        for node in world.nodes[..<masters] { world.crash(node, power: false) }
        for node in world.nodes[..<masters] { world.start(node) }
    }

    // MARK: Unchanged files

    private func readUnchanged() {
        expectCached(version(0), locks: length > Limits.block)
        restartMasters()
        waitRandomly(upTo: 3_000)
        expectCached(version(0))
        wait(.seconds(3))
        // A lost client costs only the pages of the files that it could write.
        perform(writer) { try $0.write([1], to: $0.open(2, in: .root)) }
        writer.process.die()
        wait(Limits.sessionTerm + .seconds(5))
        expectCached(version(0))
    }

    private func readOwnWrite() {
        for round in 1...3 {
            perform(observer) { [self] _ in
                let handle = try kernel.open(in: directory, write: true)
                _ = try kernel.read(handle)
                try kernel.write(version(round), to: handle)
                try kernel.close(handle)
            }
            for _ in 0..<2 {
                waitRandomly(upTo: 800)
                expectCached(version(round))
            }
        }
    }

    // MARK: Committed changes

    private func rewriteInEveryWay() {
        if random.chance(1, of: 2) { openHandle() }
        rewrite(to: 1)
        expectContent(version(1))
        rewrite { try $0.files.editor.allocate($1, 0..<50, isZeroed: true, keepsSize: true) }
        expectContent([UInt8](repeating: 0, count: 50) + version(1)[50...])
        rewrite { [self] program, file in
            for size in [0, length] { try program.resize(file.inode, to: size) }
        }
        expectContent([UInt8](repeating: 0, count: length))
        rewrite { [self] program, file in
            let source = try program.open(2, in: .root)
            try program.write(version(2), to: source)
            _ = try program.files.editor.copy(
                source, from: 0, to: file, at: 0, count: UInt64(length))
        }
        expectContent(version(2))
        expectCached(version(2))
    }

    /// The mount gets no read request for the handle.
    private func rewriteWhileOpen() {
        openHandle()
        rewrite(to: 1)
        perform(observer) { [self] program in
            program.sleep(Self.second)
            expect(try kernel.read(handles[0]) == version(1), "stale-pages", "after a second")
        }
        rewrite(to: 2)
        perform(observer) { [self] program in
            try kernel.lock(handles[0])
            expect(try kernel.read(handles[0]) == version(2), "stale-pages", "under a lock")
        }
        // The mount learns of the change, but closes the file before it has told the kernel.
        rewrite(to: 3)
        perform(observer) { [self] program in
            _ = try program.files.attributes(handles[0].file.inode)
            try kernel.close(handles[0])
        }
        expectContent(version(3))
    }

    /// The observer keeps the file open, and its cached size is recent but wrong.
    private func allocateAfterResize() {
        rewrite { try $0.resize($1.inode, to: 10) }
        perform(observer) { [self] in written.append(try $0.open(0, in: directory)) }
        func allocate(isPunch: Bool, expecting content: [UInt8]) {
            perform(observer) { [self] program in
                try program.files.editor.allocate(
                    written[0], 20..<50, isZeroed: isPunch, keepsSize: isPunch)
                try program.files.sync(written[0])
                expect(try program.get(0, in: directory) == content, "stale-size", "fallocate")
            }
        }
        let zeros = [UInt8](repeating: 0, count: 30)
        rewrite(to: 1)
        allocate(isPunch: true, expecting: Array(version(1)[..<20]) + zeros + version(1)[50...])
        for isPunch in [false, true] {
            rewrite { try $0.resize($1.inode, to: 20) }
            allocate(isPunch: isPunch, expecting: version(1)[..<20] + (isPunch ? [] : zeros))
        }
    }

    /// The whole blocks of one write are committed before its tail, with the same mtime.
    private func readBetweenCommits() {
        perform(writer) { [self] program in
            written.append(try program.open(0, in: directory))
            try program.write(version(1), to: written[0])
        }
        wait(.milliseconds(200))
        disconnect(writer, from: masters..<world.nodes.count)
        wait(.milliseconds(600))
        perform(observer) { [self] _ in
            let handle = try kernel.open(in: directory)
            let found = try kernel.read(handle)
            if found != version(0), found != version(1) { reached.insert("read-between-commits") }
            try kernel.close(handle)
        }
        world.healNetwork()
        perform(writer) { [self] in try $0.files.close(written[0], by: 0) }
        expectContent(version(1))
    }

    private func openConcurrently() {
        rewrite(to: 1)
        for thread in 0..<3 {
            start(observer) { [self] program in
                program.sleep(.milliseconds(Int64(20 * thread)))
                let delay = Interval.milliseconds(Int64(random.below(200)))
                let handle = try kernel.open(in: directory, delay: delay)
                expect(try kernel.read(handle) == version(1), "stale-pages", "thread \(thread)")
                try kernel.close(handle)
            }
        }
        finish(observer)
        expectCached(version(1))
    }

    /// The observer's own change follows the writer's, so the attributes show only the former.
    private func hideWrite() {
        // A later open for writing would make the observer drop its pages (K20).
        perform(writer) { [self] in written.append(try $0.open(0, in: directory)) }
        openHandle(write: true)
        perform(writer) { [self] program in
            try program.write(version(1), to: written[0])
            try program.files.close(written[0], by: 0)
        }
        perform(observer) { [self] program in
            try kernel.write([0], to: handles[0])
            try kernel.close(handles[0])
        }
        waitRandomly(upTo: 600)
        expectContent([0] + version(1)[1...])
    }

    /// The observer opens the file from its lease, and is cut off before the leader knows of that.
    private func hideWriteFromReader() {
        for _ in 0..<3 { expectContent(version(0)) }
        wait(Self.second)
        openHandle()
        disconnect(observer, from: 0..<masters)
        rewrite(to: 1)
        world.healNetwork()
        wait(Self.second)
        perform(observer) { [self] program in
            var changes = AttributeChanges()
            changes.mode = 0o640
            _ = try program.files.setAttributes(handles[0].file.inode, changes, size: nil)
            program.sleep(Self.second)
            _ = try kernel.read(handles[0])
            try kernel.close(handles[0])
        }
        expectContent(version(1))
    }

    private func rewriteDuringPrefill() {
        openHandle()
        observer.process.start { [self] in
            let isFilled = try? kernel.prefill(handles[0]) { [self] in
                observer.sleep(.milliseconds(900))
            }
            expect(isFilled == true, "staging", "the mount has not prefilled")
        }
        wait(.milliseconds(100))
        rewrite(to: 1)
        // This read refills the cache before the outdated pages arrive.
        wait(.milliseconds(450))
        perform(observer) { [self] program in
            _ = try kernel.read(handles[0])
            let handle = try kernel.open(in: directory)
            let (expected, end) = (version(1), world.now + .milliseconds(500))
            while world.now < end {
                expect(try kernel.read(handle) == expected, "stale-pages", "after the prefill")
                program.pause(500)
            }
        }
    }

    /// The writer keeps a large file open. Reads cover the first 512 KiB.
    private func openAfterSync() {
        let zeros = [UInt8](repeating: 0, count: (1 << 19) - length)
        perform(writer) { [self] program in
            written.append(try program.open(0, in: directory))
            try program.resize(written[0].inode, to: 2 << 20)
        }
        expectContent(version(0) + zeros)
        let block = Program.content(1, length: Limits.block)
        let content = block + version(0)[Limits.block...] + zeros
        perform(writer) { [self] program in
            try program.write(block, to: written[0])
            try program.files.sync(written[0])
        }
        if story == .lostWithLeader {
            writer.process.die()
            restartMasters()
            return expectContent(content)
        }
        expectContent(content)
        perform(writer) { [self] program in
            try program.files.close(written[0], by: 0)
            program.files.release(written[0])
        }
        expectContent(content)
        wait(Self.second)
        restartMasters()
        expectCached(content)
        openAfterLibrarySync(of: content)
    }

    /// A library gets no delegation of the file, so its sync must commit the overwrite.
    private func openAfterLibrarySync(of content: [UInt8]) {
        withLibrary { library in
            perform(library) { [self] in written.append(try $0.open(0, in: directory)) }
            expectContent(content)
            let block = Program.content(2, length: Limits.block)
            perform(library) { [self] program in
                try program.write(block, to: written[1])
                try program.files.sync(written[1])
            }
            expectContent(block + content[Limits.block...])
        }
    }

    // MARK: Losses

    /// The writer's data is durable, but it never commits the new mtime.
    private func loseWriter() {
        if story == .lostDelegation { delegateDirectory() }
        if story == .silentWriter { openHandle() }
        let session = writer.files.masters.liveSession?.id ?? .none
        killWriter { [self] in try $0.write(version(1), to: $0.open(0, in: directory)) }
        switch story {
        case .killedWriter:
            // This open gets a list of lost writers that the leader must then withdraw.
            perform(observer) { [self] _ in try kernel.close(kernel.open(in: directory)) }
            for master in 0..<masters { world.breakLink(master, world.nodes.count, isTold: true) }
            wait(.milliseconds(200))
        case .silentWriter:
            perform(observer) { [self] program in
                program.sleep(.seconds(4))
                expect(try kernel.read(handles[0]) == version(1), "stale-pages", "while open")
            }
        case .lostLeader:
            restartMasters()
            wait(Limits.sessionTerm + .seconds(10))
        default: break
        }
        expectContent(version(1))
        guard story != .silentWriter else { return }
        // Nobody caches the open files of a silent writer, for as long as it is spared (K48).
        if story == .killedWriter {
            perform(observer) { _ = try $0.files.admin.operate(.evict(session)) }
        }
        wait(.seconds(story == .killedWriter ? 8 : 5))
        expectContent(version(1))
        wait(Self.second)
        expectCached(version(1))
    }

    private func delegateDirectory() {
        perform(writer) { [self] program in
            for number in 2..<300 where !program.files.isDelegated(directory) {
                try program.makeEmptyFile(number, in: directory)
                program.pause(100_000)
            }
            expect(program.files.isDelegated(directory), "staging", "no delegation")
        }
    }

    /// A client without a kernel caches the blocks of a small file.
    private func loseWriterBesideLibrary() {
        withLibrary { library in
            func expectVersion(_ number: Int) {
                perform(library) { [self] in
                    let found = try $0.get(0, in: directory)
                    expect(found == version(number), "stale-pages", "library")
                }
            }
            expectVersion(0)
            killWriter { [self] in try $0.write(version(1), to: $0.open(0, in: directory)) }
            wait(Limits.sessionTerm + .seconds(8))
            expectVersion(1)
        }
    }

    /// The cell is full, so the kernel has bytes that no chunk server has. `write` fails if the
    /// cell is full already (K52), and else `close` does.
    private func loseOwnWrite() {
        @Sendable func expectingLoss(_ call: () throws -> Void) throws {
            do { try call() } catch FileError.noSpace { reached.insert("write-lost") }
        }
        func write() {
            openHandle(write: true)
            perform(observer) { [self] _ in
                try expectingLoss { try kernel.write(version(1), to: handles[0]) }
            }
        }
        let isBuffered = random.chance(1, of: 2)
        if isBuffered {
            disconnect(observer, from: masters..<world.nodes.count)
            write()
        }
        perform(writer) { [self] program in
            let filler = version(2)
            for number in 2..<200 {
                do { try program.put(number, filler, in: .root) } catch FileError.noSpace { return }
            }
        }
        if isBuffered { world.healNetwork() } else { write() }
        perform(observer) { [self] program in
            try expectingLoss { try kernel.close(handles[0]) }
            program.pause(300_000)
            let cached = try kernel.read(kernel.open(in: directory))
            expect(try cached == program.get(0, in: directory), "stale-pages", "after ENOSPC")
        }
    }

    private func loseSession() {
        disconnect(observer, from: world.nodes.indices)
        wait(Limits.sessionTerm + .seconds(5))
        world.healNetwork()
        wait(.seconds(5))
        let misses = kernel.misses
        expectContent(version(0))
        expect(kernel.misses > misses, "stale-pages", "the pages have outlived their session")
        expectCached(version(0))
    }
}
