// Scenario "sharing": two real clients use the same files. Each seed runs one story.
//
//  check          what holds
//  round-trips    each operation sends exactly the requests of its design
//  prompt         a conflict is resolved by events, without a timeout or a retry (K23)
//  kernel-lease   no client changes what another kernel may still cache (K11)
//  unused-grant   a delegation that came with a batch is returned within a second
//  open-file      a batch or a lease does not hide an open file from the leader (K13)
//  closed-file    a closed file is visible at once, and survives its client's crash (K22)
//  lock           a lock has one holder, and none if its waiter was interrupted (K8)
//  large          a directory that is not cached whole has the masters' names

import Base
import Client
import ClientData
import ClientKernel
import ClientSessions
import Master
import Node
import Platform
import Wire

final class SharingScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case singleFiles, walk, mutualRecall, kernelLease, unusedGrant, openFiles, closedFile
        case handOver, interruptedLock, counter, largeDirectory, leasedTree, stalledWrite
        case reusedOwner, hiddenWrite
    }
    /// Requests that run on timers, or that nobody waits for.
    private static let background: Set = [
        "wanted", "report", "masters", "renewSession", "reserve", "close", "unshare",
        "releaseOrphans",
    ]
    /// Well below `Limits.requestPark`, and above the delays of the network and the disks.
    private static let promptly = Interval.milliseconds(350)

    private let story: Story
    private var directories: [InodeID] = []
    private var handles: [OpenFile] = []
    private var mark = Instant.zero
    private var retries = 0

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        super.init(title: story.rawValue, random: &random)
    }

    func run() {
        defer { end() }
        // Sessions that are older than the leadership would delay delegations (K13).
        begin(connectingAfter: .seconds(2))
        switch story {
        case .singleFiles: useSingleFiles()
        case .walk: walkAndRemove()
        case .leasedTree: removeLeasedTree()
        case .mutualRecall: recallEachOther()
        case .kernelLease: changeCachedDirectory()
        case .unusedGrant: dieWithBatch()
        case .openFiles: removeOpenFiles()
        case .closedFile: readClosedFiles()
        case .stalledWrite: lookUpStalledFile()
        case .handOver: handOverLock()
        case .interruptedLock: interruptWaiter()
        case .reusedOwner: reuseOwner()
        case .hiddenWrite: readBehindOwnCommit()
        case .counter: countUnderLock()
        case .largeDirectory: changeLargeDirectory()
        }
    }

    override func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        if (try? MetadataReply(frame)) == .outcome(.retry) { retries += 1 }
    }

    /// Checks the requests that `body` sends, and that none of them waits for a timer. A request
    /// that is `ignoring` may occur, depending on the timing.
    private func expectRequests(
        _ expected: [String: Int], ignoring: Set<String> = [], of program: Program,
        _ body: () throws -> Void
    ) rethrows {
        program.process.sent = [:]
        try expectPrompt(body)
        let sent = program.process.sent.filter { !Self.background.union(ignoring).contains($0.key) }
        expect(
            sent == expected, "round-trips", "\(sent.sorted(by: <)), not \(expected.sorted(by: <))")
    }
    private func expectPrompt(_ body: () throws -> Void) rethrows {
        let (start, before) = (world.now, retries)
        try body()
        expect(retries == before, "prompt", "the leader has asked for a retry")
        expect(world.now - start < Self.promptly, "prompt", "\(world.now - start)")
    }

    /// The writer makes a directory with two levels of three subdirectories. Each has two files.
    private func makeTree() {
        perform(writer) { [self] program in
            directories = [try program.makeDirectory(0, in: .root)]
            for index in 0..<4 {
                for number in 10..<13 {
                    directories.append(try program.makeDirectory(number, in: directories[index]))
                }
            }
            for directory in directories {
                for number in 0..<2 { try program.put(number, in: directory) }
            }
            try program.files.syncAll()
        }
    }

    // MARK: Round trips

    private func useSingleFiles() {
        perform(writer) { [self] program in
            try expectRequests(["create": 1, "write": 1], of: program) {
                try program.put(0, in: .root)
            }
            let parent = program.files.attributesAfterChange(of: .root, maxAge: Self.second)
            expect(parent?.size == 1, "round-trips", "the create has not returned the parent")
        }
        wait(Self.second)
        perform(observer) { [self] program in
            // An open that outlasts a poll interval is announced.
            try expectRequests(["lease": 1, "read": 1], ignoring: ["open"], of: program) {
                let found = try program.get(0, in: .root)
                expect(found == Program.content(0), "closed-file", "the content differs")
                expect(try program.get(1, in: .root) == nil, "closed-file", "a missing file exists")
            }
            let inode = try program.files.lookup(.root, Program.name(0)).inode
            // The announcement of the overwrite (K50) precedes the delegation of the file.
            try expectRequests(["openForWriting": 1, "write": 1, "lock": 2], of: program) {
                let file = try program.files.open(inode, options: OpenOptions(write: true)).0
                defer { program.files.release(file) }
                _ = try program.files.capability(inode)
                try program.write([1], to: file)
                try program.files.close(file, by: 0)
            }
        }
    }

    private func walkAndRemove() {
        makeTree()
        perform(observer) { [self] program in
            try expectRequests(["lease": 2], of: program) {
                let count = try program.walk(directories[0]) { _, _ in }
                expect(count == 38, "round-trips", "the walk has found \(count) entries")
            }
            try expectRequests(["unlink": 1, "delegate": 1], ignoring: ["journal"], of: program) {
                try program.removeContent(of: directories[0])
            }
        }
        perform(writer) { [self] program in
            try expectPrompt {
                expect(
                    try program.walk(directories[0]) { _, _ in } == 0, "errors", "names are left")
                try program.files.removeDirectory(.root, Program.name(0))
            }
        }
    }

    private func removeLeasedTree() {
        makeTree()
        perform(observer) { [self] in try $0.walk(directories[0]) { _, _ in } }
        // The observer can finish before the writer learns that its delegations have ended.
        wait(Self.promptly)
        perform(writer) { [self] program in
            try expectRequests(["lease": 2, "delegate": 1], ignoring: ["journal"], of: program) {
                try program.removeContent(of: directories[0])
            }
        }
    }

    // MARK: Recalls

    private func recallEachOther() {
        for (number, program) in [writer, observer].enumerated() {
            perform(program) { [self] in directories.append(try $0.makeDirectory(number, in: .root))
            }
        }
        for (number, program) in [writer, observer].enumerated() {
            start(program) { [self] program in
                try program.put(number, in: directories[number])
                try expectPrompt { try program.put(2, in: directories[1 - number]) }
            }
        }
        finish(writer)
        finish(observer)
    }

    private func changeCachedDirectory() {
        perform(writer) { [self] in directories = [try $0.makeDirectory(0, in: .root)] }
        wait(.seconds(9))
        perform(writer) { [self] program in
            program.process.kernelCache.withCacheTTL(directories[0]) { ttl in
                expect(ttl == Limits.kernelTTL, "kernel-lease", "the TTL is \(ttl as Any)")
                mark = world.now + Limits.kernelTTL
            }
        }
        perform(observer) { [self] program in
            try expectPrompt { _ = try program.get(0, in: directories[0]) }
        }
        if random.chance(1, of: 3) {
            // A mount does not wait for its own kernel.
            return perform(writer) { [self] program in
                try expectPrompt { try program.files.removeDirectory(.root, Program.name(0)) }
            }
        }
        if random.chance(1, of: 2) { restartLeader() }
        perform(observer) { [self] program in
            _ = try program.makeDirectory(1, in: directories[0])
            expect(world.now >= mark, "kernel-lease", "changed \(mark - world.now) too early")
        }
    }

    // MARK: Batches

    private func dieWithBatch() {
        makeTree()
        perform(observer) { [self] program in
            try program.walk(directories[0]) { _, _ in }
            for number in 0..<2 { try program.files.unlink(directories[1], Program.name(number)) }
            expect(directories.allSatisfy(program.files.isDelegated), "round-trips", "no batch")
        }
        wait(Self.second + Self.promptly)
        observer.process.die()
        perform(writer) { [self] program in
            let start = world.now
            _ = try program.get(0, in: directories[12])
            expect(world.now - start < Self.second, "unused-grant", "\(world.now - start)")
        }
    }

    private func removeOpenFiles() {
        makeTree()
        perform(observer) { [self] in try $0.walk(directories[0]) { _, _ in } }
        perform(writer) { [self] program in
            let inode = try program.files.lookup(directories[12], Program.name(1)).inode
            handles = [try program.files.open(inode, options: OpenOptions(read: true)).0]
        }
        // The lease of the open file's directory may be held, or returned as idle.
        if random.chance(1, of: 2) { wait(.seconds(7)) }
        perform(observer) { [self] program in
            if random.chance(1, of: 2) {
                try program.files.unlink(directories[12], Program.name(1))
            }
            try program.removeContent(of: directories[0])
            try program.files.syncAll()
        }
        wait(Self.second)
        perform(writer) { [self] program in
            let found = try? program.read(handles[0])
            expect(found == Program.content(1), "open-file", "its content is gone")
        }
    }

    // MARK: Delegated files

    private func readClosedFiles() {
        perform(writer) { try $0.put(0, in: .root) }
        perform(observer) { [self] in try expectListedSize(of: 0, $0) }
        let new = Program.content(2, length: Program.content(0).count)
        perform(writer) { program in
            try program.put(0, new, in: .root)
            try program.put(1, in: .root)
        }
        let dies = random.chance(1, of: 2)
        if dies { writer.process.die() }
        wait(.milliseconds(dies || random.chance(1, of: 2) ? 0 : 1_100))
        perform(observer) { [self] program in
            let start = world.now
            try expectListedSize(of: 1, program)
            expect(try program.get(1, in: .root) == Program.content(1), "closed-file", "a new file")
            expect(try program.get(0, in: .root) == new, "closed-file", "an overwritten file")
            expect(dies || world.now - start < Self.promptly, "prompt", "\(world.now - start)")
        }
    }

    private func expectListedSize(of number: Int, _ program: Program) throws {
        let sizes = try program.list(.root).filter { $0.name == Program.name(number) }.map {
            try $0.attributes?.size ?? program.files.attributes($0.inode).size
        }
        expect(sizes == [UInt64(Program.content(number).count)], "closed-file", "listed: \(sizes)")
    }

    private func lookUpStalledFile() {
        let servers = world.nodes.suffix(Self.servers - 1)
        perform(writer) { [self] program in
            handles = [try program.open(0, in: .root)]
            try program.write([1], to: handles[0])
            try program.files.close(handles[0], by: 0)
        }
        // After the wait, the stalled close acquires a delegation that write-back cannot end.
        if random.chance(2, of: 3) { wait(Self.second) }
        for server in servers { world.crash(server, power: false) }
        start(writer) { [self] program in
            try program.write([2, 3], to: handles[0])
            try program.files.close(handles[0], by: 0)
        }
        wait(.milliseconds(50))
        perform(observer) { [self] program in
            try expectPrompt {
                let size = try program.files.lookup(.root, Program.name(0)).size
                expect(size == 1, "closed-file", "\(size) bytes during a stalled write")
            }
        }
        for server in servers { world.start(server) }
        finish(writer)
    }

    // MARK: Locks

    private func range(_ first: UInt64, through last: UInt64? = nil) -> FileLock {
        FileLock(
            inode: handles[0].inode, flavour: .posix, owner: 1, first: first, last: last ?? first)
    }
    /// Whether the other client has locked a byte.
    private func isHeld(_ byte: UInt64, _ program: Program, _ file: OpenFile) throws -> Bool {
        try program.files.obstacle(to: range(byte), through: file, Cancellation()) != nil
    }
    /// Both clients open a file, and the writer locks its first byte.
    private func lockFile() {
        for program in [writer, observer] {
            perform(program) { [self] in handles.append(try $0.open(0, in: .root)) }
        }
        perform(writer) { [self] in try $0.lock(range(0), handles[0]) }
    }

    private func handOverLock() {
        lockFile()
        start(observer) { [self] program in
            try expectRequests(["lock": 1], of: program) { try program.lock(range(0), handles[1]) }
        }
        wait(.milliseconds(100))
        expect(!observer.isIdle, "lock", "both clients hold the lock")
        perform(writer) { [self] in try $0.files.unlock(range(0), Cancellation()) }
        finish(observer)
    }

    private func interruptWaiter() {
        lockFile()
        let cancellation = Cancellation()
        start(observer) { [self] program in
            // The owner must keep another range, whichever of its handles has locked that.
            let other = random.chance(1, of: 2) ? handles[1] : try program.open(0, in: .root)
            try program.lock(range(1), other)
            do {
                try program.lock(range(0), handles[1], cancellation)
                reached.insert("granted-despite-interrupt")
            } catch FileError.interrupted {
                reached.insert("interrupted")
            }
        }
        wait(.milliseconds(150))
        cancellation.cancel()
        waitRandomly(upTo: 250)
        perform(writer) { [self] in try $0.files.unlock(range(0), Cancellation()) }
        finish(observer)
        perform(writer) { [self] program in
            let held = try isHeld(0, program, handles[0])
            expect(held != reached.contains("interrupted"), "lock", "held: \(held)")
        }
        wait(.seconds(8))
        perform(writer) { [self] in
            expect(try isHeld(1, $0, handles[0]), "lock", "the interrupt has ended another lock")
        }
    }

    /// The writer's closed handle has bytes 0 to 2. Before its release, a new handle with the same
    /// owner requests bytes 2 to 4. The observer may hold byte 4 until byte 2 is free.
    private func reuseOwner() {
        lockFile()
        let waits = random.chance(1, of: 2)
        perform(writer) { [self] program in
            try program.lock(range(0, through: 2), handles[0])
            handles.append(try program.open(0, in: .root))
        }
        if waits {
            perform(observer) { [self] in try $0.lock(range(4), handles[1]) }
            start(observer) { [self] program in
                while try isHeld(2, program, handles[1]) { program.pause(20_000) }
                try program.files.unlock(range(4), Cancellation())
            }
        }
        start(writer) { [self] program in
            program.pause(2_000)
            try program.lock(range(2, through: 4), handles[2])
        }
        start(writer) { [self] program in
            program.pause(4_000)
            program.files.release(handles[0])
        }
        finish(writer)
        finish(observer)
        perform(observer) { [self] program in
            let held = try (0..<6).filter { try isHeld($0, program, handles[1]) }
            expect(held == [2, 3, 4], "lock", "the writer holds the bytes \(held)")
        }
    }

    /// The writer's commit follows the observer's, so its reply shows no change by another client.
    private func readBehindOwnCommit() {
        lockFile()
        let far = Limits.block + random.below(100)
        let before = Program.content(0, length: 2 * Limits.block)
        perform(writer) { [self] program in
            try program.write(before, to: handles[0])
            try program.files.syncAll()
            expect(try program.read(handles[0]) == before, "lock", "the content differs")
        }
        perform(observer) { [self] program in
            try program.lock(range(1), handles[1])
            try program.write([0], to: handles[1], at: far)
        }
        perform(writer) { [self] in try $0.write([0], to: handles[0]) }
        perform(observer) { [self] in try $0.files.unlock(range(1), Cancellation()) }
        perform(writer) { [self] program in
            try program.files.unlock(range(0), Cancellation())
            try program.lock(range(1), handles[0])
            expect(try program.read(handles[0])[far] == 0, "lock", "the holder reads old data")
        }
    }

    private func countUnderLock() {
        lockFile()
        perform(writer) { [self] program in
            try program.put(1, [0], in: .root)
            try program.files.unlock(range(0), Cancellation())
        }
        for (program, handle) in zip([writer, observer], handles) {
            start(program) { [self] program in
                for _ in 0..<20 {
                    try program.lock(range(0), handle)
                    let count = try program.get(1, in: .root)?.first ?? 100
                    try program.put(1, [count + 1], in: .root)
                    try program.files.unlock(range(0), Cancellation())
                }
            }
        }
        waitRandomly(upTo: 200)
        if random.chance(1, of: 2) { restartLeader() }
        finish(writer)
        finish(observer)
        perform(writer) { [self] program in
            let count = try program.get(1, in: .root)
            expect(count == [40], "lock", "the counter is \(count as Any)")
        }
    }

    // MARK: Large directories

    private func changeLargeDirectory() {
        let old = Limits.heldNames + 100
        perform(writer) { [self] program in
            directories = [try program.makeDirectory(0, in: .root)]
            for number in 0..<old { try program.makeEmptyFile(number, in: directories[0]) }
        }
        perform(observer) { [self] program in
            let directory = directories[0]
            for number in old..<old + 20 { try program.makeEmptyFile(number, in: directory) }
            try expectRequests([:], ignoring: ["journal"], of: program) {
                for number in old + 20..<old + 100 {
                    try program.makeEmptyFile(number, in: directory)
                }
            }
            try expectRequests(["entries": 2], ignoring: ["journal"], of: program) {
                for number in 0..<100 { try program.files.unlink(directory, Program.name(number)) }
            }
            let isMade = (try? program.makeEmptyFile(5_000, in: directory)) != nil
            expect(!isMade, "large", "an existing name was created again")
            try program.makeEmptyFile(0, in: directory)
            try program.files.rename(
                directory, Program.name(6_000), directory, Program.name(7_000), flags: [])
            expect(program.files.isDelegated(directory), "large", "the delegation was returned")
            expect(try program.list(directory).count == old, "large", "the listing is incomplete")
            try program.files.syncAll()
        }
        perform(writer) { [self] program in
            let size = try program.files.attributes(directories[0]).size
            expect(size == old, "large", "\(size) names")
        }
    }
}
