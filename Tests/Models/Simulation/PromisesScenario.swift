// Scenario "promises": two real clients check the guarantees of GUARANTEES.md. Each seed runs
// one story with random timing. Only the story `faults` disturbs the servers, because the time
// bounds assume a working cell. In a third of the seeds, the writer has no write-back (K46).
//
//  check          guarantee
//  silent-loss    a closed file is intact, or the next sync fails (K6)
//  false-loss     no loss is reported for synced files
//  no-space       a full cell fails `write` or `close`, and never drops a closed file (K18)
//  crash-order    after a client crash, the old content or its replacement exists (K19)
//  early-name     after a client crash, a renamed or linked file is complete or absent (K42, K63)
//  crash-age      a client crash loses no file that was closed more than a second earlier
//  stale-tail     a gap in a file reads as zeros, even after a writer crashed (K21)
//  cache-age      an open file shows another client's write within a second (K2)
//  write-order    buffered writes do not overwrite what a later open or truncation wrote (K20)
//  set-time       an mtime that was set outlasts the commit of earlier writes (K45)
//  replaced       opening a file that is being replaced gives one whole version (K13)
//  durable        a crash loses no change that preceded a sync, or whose call has waited (K46)
//  one-round      a small file's data does not wait for the commit of its name (K47)
//  silence        a silent client loses nothing that no other client has needed (K48)
//  long-wait      a client waits for a silent one only until the end of its term (K48)
//  unsaved        a closed file of a lost session is intact, or saved under a new name (K49)
//  old-mtime      a crash leaves no new content under the old mtime (K50)
//  second-host    only one client has the lock of a mapped database (K51)
//  errors         no other call fails
//  liveness       writes finish although the client cannot reach one chunk server (C22)

import Base
import Client
import ClientData
import ClientSessions
import LogStore
import Node
import Platform
import Wire

final class PromisesScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case fullCell, lostSession, crash, staleTail, openFile, twoWriters, replace, brokenLink
        case faults, newNames, durable, silence, takeover, overwrite, lateData
    }

    private let story: Story
    private var handles: [OpenFile] = []
    private(set) var directory = InodeID.root
    /// When `close` succeeded for each file that must still exist.
    var closed: [Int: Instant] = [:]
    /// The first file of a chain in which each file replaces the one before.
    private let chainStart = 1_000_000
    private var chainLength = 0

    init(random: inout SeededRandom) {
        story = Story.allCases[random.below(Story.allCases.count)]
        super.init(title: story.rawValue, isFull: story == .fullCell, random: &random)
    }

    func run() {
        defer { end() }
        writer.files.writesBack = random.chance(2, of: 3)
        reached.insert(writer.files.writesBack ? "writeback" : "nowriteback")
        begin()
        perform(writer) { [self] in
            guard story == .fullCell || random.chance(3, of: 4) else { return }
            directory = try $0.files.makeNode(
                .root, Array("d".utf8), kind: .directory, mode: 0o755, user: 0, group: 0, device: 0
            ).inode
        }
        switch story {
        case .fullCell: fillCell()
        case .lostSession: loseSession()
        case .crash: crashWriter()
        case .newNames: crashWhileNaming()
        case .lateData: publishWithLateData()
        case .faults: writeUnderFaults()
        case .staleTail: lengthenAfterCrash()
        case .openFile: watchOpenFile()
        case .twoWriters:
            overwriteBufferedWrite()
            setTimesDuringCommits()
        case .replace: openWhileReplaced()
        case .brokenLink: writeAroundBrokenLink()
        case .durable: crashAfterDurableChanges()
        case .silence: fallSilent()
        case .takeover: takeOverFromSilentWriter()
        case .overwrite:
            shareMappedDatabase()
            crashWhileOverwriting()
        }
    }

    func disconnectWriter(from nodes: some Sequence<Int>) {
        for node in nodes {
            world.block(world.nodes.count, node, true)
            world.block(node, world.nodes.count, true)
        }
    }

    func put(_ number: Int) throws {
        try writer.put(number, in: directory)
        closed[number] = world.now
    }

    /// Checks through the other client that the files closed before `time` are intact.
    func audit(_ check: String, closedBefore time: Instant) {
        perform(observer) { [self] program in
            for number in closed.filter({ $0.value <= time }).keys.sorted() {
                let found = try program.get(number, in: directory)
                expect(
                    found == Program.content(number), check,
                    "file \(number) has \(found?.count ?? -1) bytes")
            }
        }
    }

    /// Sets the mtimes of closed files, while a second thread commits their writes.
    private func setTimesDuringCommits() {
        perform(writer) { [self] program in
            let home = try program.makeDirectory(chainStart, in: .root)
            let time = Timestamp.zero + .seconds(1)
            var window = 1
            for number in 0..<60 {
                try program.put(number, [1], in: home)
                let file = try program.files.lookup(home, Program.name(number)).inode
                let (start, delay) = (world.now, Interval(nanoseconds: Int64(random.below(window))))
                let results = inParallel([true, false], threads: 2) { isSync in
                    Result {
                        if isSync { return try program.files.syncAll() }
                        program.sleep(delay)
                        var changes = AttributeChanges()
                        changes.modified = .at(time)
                        _ = try program.files.setAttributes(file, changes, size: nil)
                    }
                }
                for result in results { try result.get() }
                window = Int((world.now - start).nanoseconds)
                let found = try program.files.attributes(file).modified
                expect(found == time, "set-time", "file \(number) has the mtime \(found)")
            }
        }
    }

    // MARK: Durability

    private func fillCell() {
        perform(writer) { [self] program in
            var refusals = 0
            for number in 0..<2_000 where refusals < 10 {
                do { try put(number) } catch FileError.noSpace { refusals += 1 }
                program.pause(5_000)
            }
            expect(refusals > 0, "no-space", "no call reported the full cell")
            try replaceDespiteFailedClose(program)
            try writeAsShell(program)
        }
        audit("no-space", closedBefore: world.now)
    }

    /// A shell ignores the error of `close` in `echo new >draft && mv draft file`.
    private func replaceDespiteFailedClose(_ program: Program) throws {
        let (files, draft) = (program.files, -1)
        guard let target = closed.keys.min() else { return }
        let file = try program.open(draft, in: directory)
        let isWritten = (try? program.write(Program.content(7), to: file)) != nil
        let isClosed = (try? files.close(file, by: 0)) != nil
        files.release(file)
        guard isWritten, !isClosed else { return }
        reached.insert("close-refused")
        expect(files.lossSummary?.contains("file-") == true, "silent-loss", "no path is named")
        // If the rename succeeds, the audit finds an empty file.
        _ = try? files.rename(
            directory, Program.name(draft), directory, Program.name(target), flags: [])
    }

    /// A mount's `write` fails on a full cell, so that `close` has nothing to report (K52).
    private func writeAsShell(_ program: Program) throws {
        for number in -6 ... -2 {
            let file = try program.open(number, in: directory)
            defer { program.files.release(file) }
            try program.write(Program.content(7), to: file)
            guard (try? program.files.storeIfNearlyFull(file, at: 0)) != nil else {
                reached.insert("write-refused")
                continue
            }
            expect((try? program.files.close(file, by: 0)) != nil, "no-space", "only close failed")
        }
    }

    private func loseSession() {
        let isSynced = random.chance(1, of: 3)
        start(writer) { [self] program in
            for number in 0..<40 {
                if isSynced {
                    let file = try program.open(number, in: directory)
                    try program.write(Program.content(number), to: file)
                    try program.files.sync(file)
                    program.files.release(file)
                    closed[number] = world.now
                } else {
                    // A call that fails has reported the loss of its own file.
                    try? put(number)
                }
                program.pause(20_000)
            }
        }
        if isSynced { finish(writer) }
        waitRandomly(upTo: isSynced ? 500 : 1_500)
        disconnectWriter(from: world.nodes.indices)
        wait(Limits.sessionTerm + .seconds(3))
        perform(observer) { [self] in _ = try $0.list(directory) }
        wait(.seconds(2))
        world.healNetwork()
        finish(writer)
        wait(.seconds(5))
        auditAfterSync(isSynced: isSynced)
    }

    private func auditAfterSync(isSynced: Bool) {
        perform(writer) { [self] program in
            let isNamed = !isSynced && program.files.lossSummary?.contains("file-") == true
            do throws(FileError) {
                return try program.files.syncAll()
            } catch {
                // The sync repeats an error from `close`; all other files must be intact.
                if error == .noSpace || isNamed, program.files.lossSummary == nil { return }
            }
            reached.insert("loss-reported")
            closed = [:]
            expect(!isSynced, "false-loss", program.files.lossSummary ?? "sync failed")
            expect(
                program.files.lossSummary?.contains("file-") == true, "silent-loss",
                "no path is named")
            try program.files.syncAll()
        }
        audit("silent-loss", closedBefore: world.now)
    }

    private func writeUnderFaults() {
        beginChain()
        start(writer) { [self] program in
            var isChainIntact = true
            for number in 0..<100 {
                // A call that fails has reported the loss of its own file.
                try? put(number)
                if isChainIntact, random.chance(1, of: 8) {
                    isChainIntact = (try? extendChain()) != nil
                }
                program.pause(30_000)
            }
        }
        chaos = Chaos(
            world: world, swarm: Swarm(random: &random, allowed: FaultKind.allCases),
            random: &random)
        chaos?.begin(until: world.now + .seconds(3))
        waitRandomly(upTo: 3_000)
        if random.chance(1, of: 2) { writer.process.die() }
        chaos?.calm()
        finish(writer)
        if !writer.process.isDead { auditAfterSync(isSynced: false) }
        auditChain()
    }

    private func beginChain() {
        perform(writer) { [self] in
            try $0.put(chainStart, in: directory)
            try $0.files.syncAll()
        }
    }

    private func crashWriter() {
        beginChain()
        // A destructive change flushes all closed files, which would hide a late write-back.
        let replaces = random.chance(2, of: 3)
        start(writer) { [self] program in
            for number in 0... {
                if replaces, random.chance(1, of: 3) { try extendChain() } else { try put(number) }
                program.pause(40_000)
            }
        }
        wait(Self.second)
        waitRandomly(upTo: 2_000)
        writer.process.die()
        audit("crash-age", closedBefore: world.now + Self.second * -1)
        auditChain()
    }

    /// The writer completes each file in a new directory, and then gives it its final name: by a
    /// link as git does, by a rename as rsync does, or by a rename of that directory.
    private func crashWhileNaming() {
        let (draft, way) = (Program.name(-1), random.below(4))
        nonisolated(unsafe) var count = 0
        start(writer) { [self] program in
            while true {
                count += 1
                let (name, folder) = (Program.name(count), way == 3 ? -count : count)
                let parent = try program.makeDirectory(folder, in: directory)
                try program.put(way == 3 ? count : -1, Program.content(count), in: parent)
                switch way {
                case 0:
                    let file = try program.files.lookup(parent, draft).inode
                    _ = try program.files.link(file, parent, name)
                case 1: try program.files.rename(parent, draft, parent, name, flags: [])
                case 2:
                    try program.files.rename(
                        parent, draft, program.makeDirectory(0, in: parent), name, flags: [])
                default:
                    try program.files.rename(
                        directory, Program.name(folder), directory, name, flags: [])
                }
                program.pause(40_000)
            }
        }
        wait(Self.second)
        waitRandomly(upTo: 1_000)
        writer.process.die()
        perform(observer) { [self] program in
            for number in 1...count {
                do {
                    var parent = try program.files.lookup(directory, Program.name(number)).inode
                    if way == 2 { parent = try program.files.lookup(parent, Program.name(0)).inode }
                    guard let found = try program.get(number, in: parent) else { continue }
                    expect(found == Program.content(number), "early-name", "file \(number)")
                    reached.insert("named-\(way)")
                } catch FileError.notFound {}
            }
        }
    }

    private func auditChain() {
        perform(observer) { [self] program in
            let survives = try (chainStart...chainStart + chainLength).contains {
                try program.get($0, in: directory) == Program.content($0)
            }
            expect(survives, "crash-order", "none of \(chainLength + 1) versions is intact")
        }
    }

    /// Writes a new version under a new name and then destroys the old one, as gzip does.
    private func extendChain() throws {
        let old = chainStart + chainLength
        chainLength += 1
        if random.chance(1, of: 4) { return try destroyThroughOpenFile(old) }
        try writer.put(old + 1, in: directory)
        switch random.below(4) {
        case 0: try writer.files.unlink(directory, Program.name(old))
        case 1: try writer.resize(writer.files.lookup(directory, Program.name(old)).inode, to: 0)
        case 2: try writer.put(old, [UInt8](repeating: 0, count: Limits.block), in: directory)
        default:
            try writer.put(-old, [], in: directory)
            try writer.files.rename(
                directory, Program.name(-old), directory, Program.name(old), flags: [])
        }
    }

    /// The same through a descriptor that has overwritten the old version before.
    private func destroyThroughOpenFile(_ old: Int) throws {
        let file = try writer.open(old, in: directory)
        defer { writer.files.release(file) }
        try writer.write([Program.content(old)[0]], to: file)
        try writer.put(old + 1, in: directory)
        if random.chance(1, of: 2) {
            try writer.files.editor.allocate(file, 0..<1, isZeroed: true, keepsSize: true)
        } else {
            try writer.write([0], to: file)
        }
        try writer.files.sync(file)
    }

    private func lengthenAfterCrash() {
        perform(writer) { [self] program in
            let file = try program.open(0, in: directory)
            try program.write(Program.content(0, length: random.below(2) * 1_000), to: file)
            try program.files.syncAll()
            try program.write(Program.content(0, length: 4 * Limits.block), to: file)
        }
        waitRandomly(upTo: 250)
        writer.process.die()
        if random.chance(1, of: 2) { wait(Limits.sessionTerm + .seconds(3)) }
        perform(observer) { [self] program in
            let before = try program.files.lookup(directory, Program.name(0))
            let end = 5 * Limits.block
            let way = random.below(4)
            if way == 0 { try program.resize(before.inode, to: end) }
            let file = try program.open(0, in: directory)
            if way == 1 { try program.resize(file.inode, to: end) }
            if way == 2 { try program.write([0], to: file, at: end - 1) }
            if way == 3 {
                try program.files.editor.allocate(
                    file, 0..<UInt64(end), isZeroed: false, keepsSize: false)
            }
            let size = Int(before.size)
            let expected =
                Program.content(0, length: size) + [UInt8](repeating: 0, count: end - size)
            expect(try program.read(file) == expected, "stale-tail", "way \(way), \(size) bytes")
        }
    }

    // MARK: Coherence

    private func openOnBoth() {
        for program in [writer, observer] {
            perform(program) { [self] in handles.append(try $0.open(0, in: directory)) }
        }
    }

    private func watchOpenFile() {
        let length = 2 * Limits.block
        perform(writer) { [self] in try $0.put(0, Program.content(0, length: length), in: directory)
        }
        openOnBoth()
        perform(observer) { [self] in _ = try $0.read(handles[1]) }
        for round in 1...4 {
            let size = length + (round - 1) * 100
            perform(writer) { [self] program in
                try program.write(Program.content(round, length: size), to: handles[0])
                if random.chance(2, of: 3) { try program.files.sync(handles[0]) }
            }
            perform(observer) { [self] program in
                // An own change must not hide the other client's.
                if random.chance(1, of: 2) {
                    try program.write([0], to: handles[1], at: length - 1)
                    try program.files.sync(handles[1])
                }
                program.sleep(Self.second)
                if random.chance(1, of: 2) {
                    let end = try program.files.seek(handles[1], from: 0, toHole: true)
                    expect(end == size, "cache-age", "the file ends at \(end), not \(size)")
                }
                let found = try program.read(handles[1])
                expect(
                    found.count == size
                        && found.starts(with: Program.content(round, length: length - 1)),
                    "cache-age", "round \(round) is not visible")
            }
        }
    }

    private func overwriteBufferedWrite() {
        openOnBoth()
        if random.chance(1, of: 3) {
            for node in world.nodes[..<masters] { world.crash(node, power: false) }
            for node in world.nodes[..<masters] { world.start(node) }
            wait(.seconds(3))
        }
        for round in 1...4 {
            let truncates = random.chance(1, of: 2)
            let new = Program.content(round, length: truncates ? 10 : 100)
            perform(writer) { [self] in
                try $0.write(Program.content(0, length: 100), to: handles[0])
            }
            perform(observer) { [self] program in
                guard truncates else { return try program.put(0, new, in: directory) }
                try program.resize(handles[1].inode, to: 0)
                try program.write(new, to: handles[1])
                try program.files.sync(handles[1])
            }
            perform(writer) { [self] program in
                try program.files.close(handles[0], by: 0)
                expect(try program.get(0, in: directory) == new, "write-order", "round \(round)")
            }
        }
        appendAfterBufferedWrite()
    }

    private func appendAfterBufferedWrite() {
        let (written, appended) = (Program.content(5, length: 200), Program.content(6, length: 10))
        perform(writer) { [self] in try $0.write(written, to: handles[0]) }
        perform(observer) { [self] program in
            let options = OpenOptions(read: false, write: true, append: true)
            let file = try program.files.open(handles[1].inode, options: options).0
            defer { program.files.release(file) }
            try program.write(appended, to: file)
            try program.files.sync(file)
        }
        perform(writer) { [self] program in
            try program.files.close(handles[0], by: 0)
            expect(try program.get(0, in: directory) == written + appended, "write-order", "append")
        }
    }

    private func openWhileReplaced() {
        // The root is never delegated.
        directory = .root
        perform(writer) { [self] _ in try put(0) }
        for thread in 1...2 {
            start(writer) { program in
                while !program.isStopping {
                    try program.put(thread, Program.content(0), in: .root)
                    try program.files.rename(
                        .root, Program.name(thread), .root, Program.name(0), flags: [])
                }
            }
        }
        perform(observer) { [self] program in
            // A lookup from a lease can be stale once; the kernel then repeats the path walk.
            var wasStale = false
            for _ in 0..<30 {
                do {
                    let found = try program.get(0, in: .root, delay: .milliseconds(10))
                    expect(found == Program.content(0), "replaced", "a partial version")
                    wasStale = false
                } catch FileError.stale {
                    expect(!wasStale, "replaced", "two opens in a row were stale")
                    wasStale = true
                }
            }
        }
    }

    private func writeAroundBrokenLink() {
        perform(writer) { [self] _ in try put(0) }
        disconnectWriter(from: [masters + random.below(Self.servers)])
        perform(writer) { [self] program in
            for number in 0..<60 {
                try put(number)
                try program.files.syncAll()
            }
        }
        audit("silent-loss", closedBefore: world.now)
    }
}
