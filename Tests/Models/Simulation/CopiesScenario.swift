// Scenario "copies": `copy_file_range` shares the chunks of live files, beside their writers (V34).
//
//  check      what holds
//  fresh      a copy has every write whose file was closed before the copy began
//  frozen     a copy never changes, whatever is written to its source afterwards
//  requests   the copy of a closed file sends no data
//  space      once everything is removed, no set has a chunk

import Base
import Client
import ClientData
import ClientSessions
import Wire

final class CopiesScenario: GatewayScenario, Scenario, @unchecked Sendable {
    private enum Story: CaseIterable {
        case race, closed, openWriter, permit, lostWriter
    }
    private static let stories = Story.allCases + [.race, .race, .race]
    /// Smaller files are not shared. Only the first bytes are written.
    private static let size = 1 << 20
    private static let length = 5_000

    private let story: Story
    /// The content of each copy, as its maker has read it.
    private var copies: [(directory: InodeID, number: Int, content: [UInt8])] = []
    private var lastNumber = 100
    /// The last version of each source whose writer has closed it.
    private var closed: [Int: Int] = [:]
    private var handle: OpenFile?

    init(seed: UInt64, random: inout SeededRandom) {
        story = Self.stories[Int(seed % UInt64(Self.stories.count))]
        super.init(title: "\(story)", isVolume: random.chance(3, of: 4), random: &random)
    }

    func run() {
        defer { end() }
        prepare()
        switch story {
        case .race: race()
        case .closed: copyClosedFiles()
        case .openWriter: copyBesideOpenFile()
        case .permit: reuseWritePermit()
        case .lostWriter: deliverLateWrite()
        }
        perform(admin) { [self] program in
            for (directory, number, content) in copies {
                let found = try program.get(number, in: directory)
                expect(found == content, "frozen", "copy \(number) has changed")
                try program.files.unlink(directory, Program.name(number))
            }
        }
        expectNoLeak()
    }

    // MARK: Calls

    private static func content(_ version: Int) -> [UInt8] {
        Array(repeating: UInt8(version), count: length)
    }

    private func open(_ number: Int, in directory: InodeID, by program: Program) throws -> OpenFile
    {
        try program.files.create(
            directory, Program.name(number), mode: 0o666, user: 7, group: 7, exclusive: false,
            options: OpenOptions(read: true, write: true)
        ).0
    }

    private func write(
        _ version: Int, to number: Int, in directory: InodeID, by program: Program,
        whileOpen: () -> Void = {}
    ) throws {
        let file = try open(number, in: directory, by: program)
        defer { program.files.release(file) }
        whileOpen()
        try program.write(Self.content(version), to: file)
        if version == 1 { try program.resize(file.inode, to: Self.size) }
        try program.files.close(file, by: 0)
        closed[number] = version
    }

    /// Returns whether the copy has sent no data.
    @discardableResult private func copy(
        _ number: Int, in directory: InodeID, to place: InodeID, by program: Program
    ) throws -> Bool {
        let (least, files) = (closed[number] ?? 0, program.files)
        let inode = try files.lookup(directory, Program.name(number)).inode
        let source = try files.open(inode, options: OpenOptions(read: true)).0
        defer { files.release(source) }
        lastNumber += 1
        let name = lastNumber
        let target = try open(name, in: place, by: program)
        defer { files.release(target) }
        var done: UInt64 = 0
        while case let count = try files.editor.copy(
            source, from: done, to: target, at: done, count: .max), count > 0
        {
            done += count
        }
        try files.sync(target)
        let content = try program.read(target)
        expect(done == Self.size, "fresh", "the copy has \(done) bytes")
        expect(Int(content[0]) >= least, "fresh", "version \(content[0]) after \(least)")
        copies.append((place, name, content))
        guard case .chain(let chain) = try files.ask(.chain(target.inode, index: 0)) else {
            throw FileError.io
        }
        let isShared = chain.top == nil && chain.frozen.first?.chunk.inode == inode
        reached.insert(isShared ? "shared" : "copied")
        return isShared
    }

    private func makeDirectory(by program: Program) -> InodeID {
        nonisolated(unsafe) var made = root
        perform(program) { [self] in
            made = try $0.files.makeNode(
                root, Program.name(0), kind: .directory, mode: 0o777, user: 7, group: 7, device: 0
            ).inode
        }
        return made
    }

    // MARK: Stories

    /// Each source is overwritten a few times, because only its first version can be shared.
    private func race() {
        let author = [writer, gateways[1]][random.below(2)]
        let directory = random.chance(1, of: 2) ? makeDirectory(by: author) : root
        start(author) { [self] program in
            for number in 1...20 where !program.isStopping {
                for version in 1...3 {
                    try write(version, to: number, in: directory, by: program) {
                        if program.random.chance(1, of: 2) { program.pause(20_000) }
                    }
                    program.pause([2_000, 60_000][program.random.below(2)])
                }
            }
        }
        for copier in [writer, observer, gateways[0]] {
            start(copier) { [self] program in
                for _ in 0..<12 where !program.isStopping {
                    program.pause(80_000)
                    guard let number = closed.keys.max() else { continue }
                    let place = program.random.chance(1, of: 2) ? root : .root
                    try copy(number, in: directory, to: place, by: program)
                }
            }
        }
        if random.chance(1, of: 2) { beginFaults(for: .seconds(2)) }
        wait(.seconds(2))
        chaos?.calm()
        let programs = [writer, observer] + gateways
        for program in programs { program.isStopping = true }
        programs.forEach(finish)
    }

    private func copyClosedFiles() {
        let directory = random.chance(1, of: 2) ? makeDirectory(by: writer) : root
        let pairs = [
            (writer, writer), (writer, observer), (gateways[1], writer), (writer, gateways[1]),
        ]
        for (number, (author, copier)) in zip(1..., pairs) {
            perform(author) { [self] in try write(1, to: number, in: directory, by: $0) }
            perform(copier) { [self] program in
                let place = program === gateways[1] ? root : .root
                let isShared = try copy(number, in: directory, to: place, by: program)
                expect(isShared, "requests", "file \(number) was copied")
            }
            perform(author) { [self] in try write(2, to: number, in: directory, by: $0) }
        }
    }

    /// The maker of a copy can have the source open for writing, but nobody else.
    private func copyBesideOpenFile() {
        let directory = random.chance(1, of: 2) ? makeDirectory(by: writer) : root
        perform(writer) { [self] program in
            try write(1, to: 1, in: directory, by: program)
            handle = try open(1, in: directory, by: program)
        }
        for (version, copier) in [(2, observer), (3, writer)] {
            perform(copier) { [self] program in
                let isShared = try copy(1, in: directory, to: root, by: program)
                expect(isShared == (copier === writer), "requests", "sharing is \(isShared)")
            }
            perform(writer) { [self] program in
                guard let handle else { return }
                try program.write(Self.content(version), to: handle)
                try program.files.sync(handle)
                expect(try program.read(handle)[0] == version, "fresh", "a write is lost")
                if version == 3 { program.files.release(handle) }
            }
        }
    }

    private func send(_ frame: Frame?, from program: Program) {
        guard let frame else { return expect(false, "errors", "no write was sent") }
        for server in masters..<world.nodes.count {
            world.send(frame, fromClient: program.process.place, to: server)
        }
        wait(Self.second)
    }

    /// A modified client repeats an old write as a new one.
    private func reuseWritePermit() {
        let author = gateways[1]
        guard key != nil else { return }
        nonisolated(unsafe) var first: WriteRequest?
        author.process.rewrite = { frame in
            first = first ?? (try? WriteRequest(frame))
            return frame
        }
        func forge(_ sequence: UInt64) {
            first?.sequence = RequestNumber(rawValue: sequence)
            send(first?.frame(), from: author)
        }
        perform(author) { [self] program in
            for version in 1...2 { try write(version, to: 1, in: root, by: program) }
        }
        if random.chance(1, of: 4) {
            // Until the file is cloned, its permit is valid.
            forge(1_000)
            return perform(observer) { [self] in
                expect(try $0.get(1, in: root)?.first == 1, "errors", "the write is not forged")
            }
        }
        perform(observer) { [self] program in
            expect(try copy(1, in: root, to: root, by: program), "requests", "the file was copied")
        }
        forge(1_000)
        reached.insert("forged")
    }

    /// A write of a dead client arrives after the copy.
    private func deliverLateWrite() {
        let author = gateways[0]
        nonisolated(unsafe) var late: Frame?
        perform(author) { [self] in try write(1, to: 1, in: root, by: $0) }
        author.process.losesRequest = { frame in
            if frame.kind == .writeRequest { late = frame }
            return frame.kind == .writeRequest
        }
        start(author) { [self] in try write(2, to: 1, in: root, by: $0) }
        wait(.milliseconds(300))
        author.process.die()
        let isExpired = random.chance(1, of: 2)
        wait(isExpired ? Limits.sessionTerm + .seconds(10) : Self.second)
        perform(observer) { [self] program in
            let isShared = try copy(1, in: root, to: root, by: program)
            expect(isShared == isExpired, "requests", "sharing is \(isShared)")
        }
        send(late, from: author)
    }
}
