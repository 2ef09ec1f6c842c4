// Scenario "overlays": the first small writes and reads after a snapshot. Each seed runs one story.
// The observer is a guest in every second round of stories.
//
//  check        what holds
//  round-trips  each operation sends the requests and moves the bytes of its design
//  content      the file has its inherited bytes and all synced writes (V4, V5)
//  frozen       the snapshots never change
//  holes        a punched block is a hole, and takes no space
//  permit       a primary reads no layer for a guest without a permit (S13)
//  no-space     a sync reports a fill that does not fit (C20)

import Base
import Client
import ClientData
import ClientSessions
import Wire

final class OverlaysScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case largeFile, smallFile, twoWriters, faults, lostReply, emptyLayers, gap
        case shortened, clones, permit, fullDisks
    }
    private static let block = Limits.block
    private static let page = Limits.page
    private static let access = OpenOptions(read: true, write: true)
    /// The requests that layers can add to an operation.
    private static let counted: Set = ["read", "write", "volume", "volumeChange", "allocate"]

    private let story: Story
    private let key: UInt64?
    private let volume = VolumeID(rawValue: 1)
    private var root = InodeID.root
    private var inode = InodeID.root
    private var expected: [UInt8] = []
    private var snapshots: [(id: BarrierNumber, content: [UInt8])] = []
    private var writes = 0

    init(seed: UInt64, random: inout SeededRandom) {
        let (round, index) = seed.quotientAndRemainder(dividingBy: UInt64(Story.allCases.count))
        let story = Story.allCases[Int(index)]
        let key: UInt64? = round % 2 == 1 || story == .permit ? 1 : nil
        (self.story, self.key) = (story, key)
        super.init(
            title: story.rawValue, servers: [.largeFile, .clones].contains(story) ? 7 : 3,
            isFull: story == .fullDisks, observerKey: key, random: &random)
    }

    func run() {
        defer { end() }
        for node in world.nodes { world.start(node) }
        wait(.seconds(4))
        perform(writer) { [self] _ in try createVolume() }
        perform(observer) { $0.connect() }
        wait(.seconds(2))
        switch story {
        case .largeFile: overwriteLargeFile()
        case .smallFile: appendToSmallFile()
        case .twoWriters, .faults: shareBlocks()
        case .lostReply: loseReply()
        case .emptyLayers: guessWrongly()
        case .gap: readGap()
        case .shortened: writeBeyondTruncation()
        case .clones: writeToClones()
        case .permit: withholdPermit()
        case .fullDisks: fillDisks()
        }
        wait(.seconds(2))
        for program in [writer, observer] { perform(program) { [self] in try verify($0) } }
        perform(writer) { [self] program in
            for (id, content) in snapshots {
                expect(try program.get(0, in: root.inSnapshot(id)) == content, "frozen", "\(id)")
            }
        }
    }

    // MARK: Steps

    private func submit(_ change: VolumeChange) throws {
        if case .refused(let refusal) = try writer.files.submit(change) { throw refusal }
    }

    private func createVolume() throws {
        writer.connect()
        if let key { try writer.allow(ClientKey(id: key, name: "guest", squashesRoot: false)) }
        root = try writer.makeDirectory(0, in: .root)
        try submit(.create(root))
        while case .volumeDetails(let all, _, _, _) = try writer.files.ask(
            .volumeDetails(after: .none)),
            all.first?.volume.state != .active
        {
            writer.pause(20_000)
        }
    }

    /// Creates the file, and takes a snapshot.
    private func prepare(length: Int) {
        expected = Program.content(0, length: length)
        perform(writer) { [self] program in
            try program.put(0, expected, in: root)
            inode = try program.files.lookup(root, Program.name(0)).inode
        }
        takeSnapshot()
    }

    private func takeSnapshot() {
        perform(writer) { [self] program in
            let number = UInt64(snapshots.count + 1)
            try submit(.snapshot(volume, name: "s\(number)", .manual, identity: number))
            guard case .snapshotDetails(let all) = try program.files.ask(.snapshotDetails(volume)),
                let id = all.last?.id
            else { throw FileError.io }
            snapshots.append((id, expected))
        }
        wait(Self.second)
    }

    /// Opens the file and runs `body`.
    private func use(
        _ program: Program, waits: Bool = true,
        _ body: @escaping @Sendable (OpenFile) throws -> Void
    ) {
        guard world.failure == nil else { return }
        start(program) { [self] program in
            let file = try program.files.open(inode, options: Self.access).0
            defer { program.files.release(file) }
            try body(file)
            try program.files.flush(file)
        }
        if waits { finish(program) }
    }

    /// Writes and syncs one page.
    private func write(at offset: Int, _ file: OpenFile, by program: Program) throws {
        writes += 1
        let bytes = Program.content(writes, length: Self.page)
        expected += [UInt8](repeating: 0, count: max(0, offset + Self.page - expected.count))
        expected.replaceSubrange(offset..<offset + Self.page, with: bytes)
        try program.write(bytes, to: file, at: offset)
        try program.files.sync(file)
    }

    private func readPage(at offset: Int, _ file: OpenFile, by program: Program) throws {
        var bytes = [UInt8](repeating: 0xEE, count: Self.page)
        _ = try bytes.withUnsafeMutableBytes {
            try program.files.read(file, at: UInt64(offset), into: $0, isDirect: true)
        }
        expect(bytes[...] == expected[offset..<offset + Self.page], "content", "page at \(offset)")
    }

    private func verify(_ program: Program) throws {
        expect(try program.get(0, in: root) == expected, "content", "the file differs")
    }

    /// The requests of `body`, and the stored bytes that travel in both directions.
    private func cost(of program: Program, _ body: () throws -> Void) rethrows
        -> (requests: [String: Int], bytes: Int)
    {
        (program.process.sent, program.process.payloadBytes) = ([:], 0)
        try body()
        let requests = program.process.sent.filter { Self.counted.contains($0.key) }
        return (requests, program.process.payloadBytes)
    }
    private func expectCost(
        _ requests: [String: Int], pages: Int = 1, of program: Program, _ body: () throws -> Void
    ) rethrows {
        let found = try cost(of: program, body)
        expect(
            found == (requests, pages * Self.page), "round-trips",
            "\(found.requests.sorted(by: <)), \(found.bytes) bytes; not \(requests.sorted(by: <))")
    }

    // MARK: Round trips

    private func overwriteLargeFile() {
        prepare(length: 7 * Self.block)
        // The changes are the volume's lease and the overlay. A deeper chain needs its block maps.
        for first in [
            ["volumeChange": 2, "write": 1], ["volumeChange": 2, "read": 3, "write": 1],
        ] {
            use(observer) { [self] file in
                try expectCost(first, of: observer) { try write(at: 100, file, by: observer) }
                for offset in [snapshots.count * Self.block, 4 * Self.block, 4 * Self.block + 9] {
                    try expectCost(["write": 1], of: observer) {
                        try write(at: offset, file, by: observer)
                    }
                }
            }
            takeSnapshot()
        }
        use(writer) { [self] file in
            for block in [5, 0, 3] { try readPage(at: block * Self.block + 9, file, by: writer) }
            for block in [6, 1, 4] {
                try expectCost(["read": 1], of: writer) {
                    try readPage(at: block * Self.block + 8 * Self.page, file, by: writer)
                }
            }
        }
    }

    private func appendToSmallFile() {
        prepare(length: 2 * Self.page)
        for _ in 0..<3 {
            for requests in [["volumeChange": 2, "write": 1], ["write": 1]] {
                use(observer) { [self] file in
                    try expectCost(requests, of: observer) {
                        try write(at: expected.count, file, by: observer)
                    }
                }
                wait(Self.second)
            }
            perform(writer) { [self] program in
                try expectCost(["read": 1], pages: expected.count / Self.page, of: program) {
                    try verify(program)
                }
            }
            takeSnapshot()
        }
    }

    /// The overlay of a clone can be on any disk. If the primary lacks the layer, the client reads
    /// the block and sends it with the write.
    private func writeToClones() {
        prepare(length: 2 * Self.block)
        perform(observer) { [self] program in
            let source = inode.inSnapshot(snapshots[0].id)
            let items = (1...6).map { CloneItem(source, .create, root, name: Program.name($0)) }
            _ = try program.files.submit(.clone(items))
            for number in 1...6 {
                // The backups learn of the last commit meanwhile.
                program.sleep(Self.second)
                let clone = try program.files.lookup(root, Program.name(number)).inode
                let file = try program.files.open(clone, options: Self.access).0
                defer { program.files.release(file) }
                let (requests, _) = try cost(of: program) {
                    try program.write([0], to: file, at: number)
                    try program.files.sync(file)
                }
                expect(
                    requests["write"] == 1 && requests["read"] ?? 0 <= 1, "round-trips",
                    "\(requests.sorted(by: <))")
                reached.insert(requests["read"] == nil ? "local-fill" : "sent-fill")
                var content = expected
                content[number] = 0
                expect(try program.read(file) == content, "content", "clone \(number) differs")
            }
        }
    }

    // MARK: Hazards

    /// Both clients write their own pages of the same blocks, at nearly the same time.
    private func shareBlocks() {
        prepare(length: 7 * Self.block)
        let start = world.now + Self.second
        for (number, program) in [writer, observer].enumerated() {
            use(program, waits: false) { [self] file in
                for block in 0..<7 {
                    program.sleep(max(.zero, start + .milliseconds(200) * Int64(block) - world.now))
                    program.pause([10, 300, 20_000][block % 3])
                    try write(at: block * Self.block + number * Self.page, file, by: program)
                }
            }
        }
        wait(Self.second)
        if story == .faults {
            let swarm = Swarm(random: &random, allowed: FaultKind.usual)
            chaos = Chaos(world: world, swarm: swarm, random: &random)
            chaos?.begin(until: world.now + .seconds(2))
        }
        wait(.seconds(2))
        chaos?.calm()
        for program in [writer, observer] { finish(program) }
    }

    /// A repeated write must not replace the later write of another client (C15).
    private func loseReply() {
        prepare(length: 2 * Self.block)
        use(writer, waits: false) { [self] file in
            writer.sleep(Self.second)
            observer.process.losesReply = { _ in false }
            try write(at: 100, file, by: writer)
        }
        wait(.milliseconds(300))
        observer.process.losesReply = { $0.kind == .writeReply }
        use(observer) { [self] file in
            let (requests, _) = try cost(of: observer) { try write(at: 100, file, by: observer) }
            expect(requests["write"] == 2, "round-trips", "the write was not repeated")
        }
        finish(writer)
    }

    /// The only block lies below an empty top layer, and then below an empty frozen layer.
    private func guessWrongly() {
        prepare(length: 4 * Self.page)
        for isFrozen in [false, true] {
            perform(writer) { [self] _ in try submit(.overlay(inode, index: 0, set: .none)) }
            if isFrozen { takeSnapshot() }
            perform(writer) { [self] in try verify($0) }
            use(observer) { [self] in try write(at: isFrozen ? 5_000 : 100, $0, by: observer) }
            takeSnapshot()
        }
    }

    /// Empty pages are zeros if their layer has the block, and inherited if it has not.
    private func readGap() {
        prepare(length: 100)
        use(observer) { [self] in try write(at: 15 * Self.page, $0, by: observer) }
        for _ in 0..<2 {
            use(writer) { [self] file in
                for page in [15, 3, 9, 0, 12, 15] {
                    try readPage(at: page * Self.page, file, by: writer)
                }
            }
            takeSnapshot()
            perform(writer) { [self] _ in try submit(.overlay(inode, index: 0, set: .none)) }
        }
    }

    /// The frozen block has bytes that the file no longer inherits.
    private func writeBeyondTruncation() {
        prepare(length: 2 * Self.block)
        expected.removeLast(Self.block - 1 - random.below(20_000))
        perform(writer) { [self] in try $0.resize(inode, to: expected.count) }
        expected += [UInt8](repeating: 0, count: 2 * Self.block - expected.count)
        perform(writer) { [self] in try $0.resize(inode, to: expected.count) }
        use(observer) { [self] in try write(at: Self.block + 30_000, $0, by: observer) }
        use(observer) { [self] in try punchFirstBlock(of: $0) }
    }

    private func punchFirstBlock(of file: OpenFile) throws {
        let files = observer.files
        expected.replaceSubrange(0..<Self.block, with: repeatElement(0, count: Self.block))
        try files.editor.allocate(file, 0..<UInt64(Self.block), isZeroed: true, keepsSize: true)
        try files.flush(file)
        let data = try files.seek(file, from: 0, toHole: false)
        expect(data == Self.block, "holes", "the data begins at \(data)")
        let stored = files.storedBytes(of: files.attributes(of: file))
        expect(stored < Self.block / 2, "holes", "\(stored) bytes are stored")
    }

    private func withholdPermit() {
        prepare(length: 2 * Self.block)
        observer.process.rewrite = { frame in
            guard let request = try? OverlayWrite(frame),
                case .layer(let length, var read) = request.fill
            else { return frame }
            read.context.permits = []
            return OverlayWrite(request.write, fill: .layer(length: length, read)).frame()
        }
        use(observer) { [self] file in
            let (requests, _) = try cost(of: observer) { try write(at: 100, file, by: observer) }
            expect(requests["read"] == 1, "permit", "the primary has read the layer")
        }
    }

    private func fillDisks() {
        prepare(length: 7 * Self.block)
        use(observer) { [self] file in
            try write(at: 100, file, by: observer)
            let filler = try observer.open(1, in: .root)
            defer { observer.files.release(filler) }
            let bytes = Program.content(1, length: Self.block)
            do {
                for block in 0..<1_000 {
                    try observer.write(bytes, to: filler, at: block * Self.block)
                    try observer.files.sync(filler)
                }
            } catch FileError.noSpace { reached.insert("full") }
            for block in 1..<7 {
                let before = expected
                do {
                    try write(at: block * Self.block, file, by: observer)
                } catch FileError.noSpace {
                    expected = before
                    return
                }
            }
            expect(false, "no-space", "full disks have accepted all fills")
        }
    }
}
