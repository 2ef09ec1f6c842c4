// Scenario "lookups": paths through leased directories (K17), and opens by name. Each seed runs
// one story.
//
//  check        what holds
//  queries      an operation sends no more queries than its design needs
//  current      a lookup or a permission check shows every change that was complete before it
//  open-file    an opened file is current, and survives its removal (K13, K20)
//  prompt       a lookup does not wait for a silent writer

import Base
import Client
import ClientData
import ClientSessions
import Master
import Node
import Wire

final class LookupsScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case changedPath, racingChange, delegation
        case open, replacedFile, silentWriter, frequentFlushes
    }
    private static let queries = ["lookup", "lease", "attributes", "open", "openForWriting"]

    private let story: Story
    private var (top, inner) = (InodeID.root, InodeID.root)
    private var handles: [OpenFile] = []

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        super.init(title: story.rawValue, clients: 3, random: &random) { $0.grantPause = .zero }
    }

    func run() {
        // This client has no journal, so its directories are shared from the start.
        let other = libraryClient(2)
        defer {
            end()
            other.process.end()
        }
        begin(connectingAfter: .seconds(2))
        perform(other) { [self] program in
            program.connect()
            top = try program.makeDirectory(0, in: .root)
            inner = try program.makeDirectory(1, in: top)
            try program.put(2, in: top)
        }
        switch story {
        case .changedPath:
            openFromLease(other)
            changePath(other)
        case .racingChange: raceWithGrants(other)
        case .delegation: delegateLeasedDirectory()
        case .open: openBesideWriter(other)
        case .replacedFile: openReplacedFiles(other)
        case .frequentFlushes: renewBetweenFlushes(other)
        case .silentWriter: openBesideSilentWriter()
        }
    }

    private func expectQueries(_ count: Int, of program: Program, _ body: () throws -> Void)
        rethrows
    {
        program.process.sent = [:]
        try body()
        let sent = program.process.sent.filter { Self.queries.contains($0.key) }
        expect(sent.values.reduce(0, +) == count, "queries", "\(sent.sorted(by: <)), not \(count)")
    }
    private func isolate(_ program: Program, _ isIsolated: Bool) {
        let place = world.nodes.count + program.process.number
        for node in 0..<masters {
            world.block(place, node, isIsolated)
            world.block(node, place, isIsolated)
        }
    }
    /// Gives the observer leases of `top` and its subdirectory `inner`, which has this number.
    private func leasePath(_ number: Int = 1) {
        perform(observer) { [self] program in
            // After its own change, a client makes a few lookups before it requests a lease.
            for _ in 0..<8 {
                _ = try program.traverse(number, in: top)
                _ = try program.traverse(0, in: inner)
            }
        }
    }

    // MARK: Leases

    /// The leader hears of a lasting open once, and not again when the lease ends.
    private func openFromLease(_ other: Program) {
        leasePath()
        observer.process.sent = [:]
        perform(observer) { [self] program in
            let inode = try program.files.lookup(top, Program.name(2)).inode
            handles.append(try program.files.open(inode, options: OpenOptions(read: true)).0)
        }
        wait(Self.second)
        perform(other) { [self] in try $0.makeEmptyFile(77, in: top) }
        let opens = observer.process.sent["open"] ?? 0
        expect(opens == 1, "queries", "one open has sent \(opens) requests")
        perform(observer) { [self] in $0.files.release(handles.removeLast()) }
    }

    private func renewBetweenFlushes(_ other: Program) {
        leasePath()
        perform(observer) { [self] in handles.append(try $0.openByName(2, in: top)) }
        for _ in 0..<30 {
            perform(other) { [self] in $0.files.release(try $0.openByName(2, in: top)) }
            perform(observer) { [self] program in
                try expectQueries(0, of: program) { _ = try program.mode(of: inner) }
            }
            wait(.milliseconds(100))
        }
    }

    private func changePath(_ other: Program) {
        for step in 0..<4 {
            let (number, fault) = (10 * (step + 1), random.below(4))
            perform(other) { [self] in inner = try $0.makeDirectory(number, in: top) }
            leasePath(number)
            if fault == 1 {
                isolate(observer, true)
                reached.insert("silent-holder")
            }
            for node in world.nodes
            where fault == 2 && (node.core as? MasterCore)?.isLeading == true {
                world.crash(node, power: false)
                world.start(node)
                reached.insert("leader-restarted")
            }
            perform(fault == 3 ? observer : other) { [self] program in
                let name = Program.name(number)
                switch step {
                case 0: try program.setMode(0o700, of: inner)
                case 1: try program.files.rename(top, name, .root, name, flags: [])
                case 2: try program.files.removeDirectory(top, name)
                default: try program.setMode(0o700, of: top)
                }
            }
            start(observer) { [self] program in
                let isCurrent =
                    switch step {
                    case 0: try program.mode(of: inner) == 0o700
                    case 1, 2: try program.traverse(number, in: top) == nil
                    default: try program.mode(of: top) == 0o700
                    }
                expect(isCurrent, "current", "change \(step) is invisible after fault \(fault)")
            }
            waitRandomly(upTo: 50)
            isolate(observer, false)
            finish(observer)
            wait(.seconds(6))
        }
    }

    private func raceWithGrants(_ other: Program) {
        for number in 10..<30 {
            perform(other) { [self] in inner = try $0.makeDirectory(number, in: .root) }
            start(other) { [self] in try $0.setMode(0o700, of: inner) }
            perform(observer) { program in
                program.pause(500)
                _ = try program.traverse(number, in: .root)
            }
            finish(other)
            perform(observer) { [self] in
                expect(try $0.mode(of: inner) == 0o700, "current", "a grant has passed a change")
            }
        }
    }

    private func delegateLeasedDirectory() {
        leasePath()
        perform(writer) { [self] program in
            for number in 0..<10 { try program.makeEmptyFile(2 * number, in: inner) }
            expect(
                program.files.isDelegated(inner), "queries", "a lease prevents a delegation")
        }
        for mode in [0o700, 0o750] as [UInt16] {
            perform(writer) { [self] in try $0.setMode(mode, of: inner) }
            perform(observer) { [self] program in
                _ = try program.traverse(1, in: top)
                expect(
                    try program.mode(of: inner) == mode, "current", "a local change is invisible")
            }
        }
    }

    // MARK: Opens

    private func leaveBufferedWrite() {
        perform(writer) { [self] program in
            handles.append(try program.openByName(2, in: top))
            try program.write([0], to: handles[0])
        }
    }

    private func openBesideWriter(_ other: Program) {
        leaveBufferedWrite()
        perform(observer) { [self] in try $0.forgoLease(of: top) }
        let expected = [0] + Program.content(2).dropFirst()
        perform(observer) { [self] program in
            try expectQueries(2, of: program) { handles.append(try program.openByName(2, in: top)) }
            expect(try program.read(handles[1]) == expected, "open-file", "a write is not flushed")
        }
        perform(writer) { [self] in $0.files.release(handles[0]) }
        // The leader forgets the lookup meanwhile.
        wait(.seconds(3))
        perform(other) { [self] in try $0.files.unlink(top, Program.name(2)) }
        wait(Self.second)
        perform(observer) { [self] in
            expect(try $0.read(handles[1]) == expected, "open-file", "the removed file is gone")
        }
    }

    private func openReplacedFiles(_ other: Program) {
        for round in 1...20 as ClosedRange<UInt8> {
            perform(other) { [self] in try $0.put(3, [round], in: top) }
            start(other) { [self] in
                try $0.files.rename(top, Program.name(3), top, Program.name(2), flags: [])
            }
            perform(observer) { [self] program in
                program.pause(500)
                let file = try program.openByName(2, in: top)
                defer { program.files.release(file) }
                let found = try program.read(file)
                expect(
                    round == 1 || [[round - 1], [round]].contains(found), "open-file", "\(found)")
            }
            finish(other)
        }
    }

    private func openBesideSilentWriter() {
        leaveBufferedWrite()
        isolate(writer, true)
        perform(observer) { [self] program in
            let (start, options) = (world.now, OpenOptions(write: true))
            let found = try program.files.lookup(top, Program.name(2))
            expect(world.now - start < Self.second, "prompt", "\(world.now - start)")
            _ = try program.files.open(found.inode, options: options)
            expect(world.now - start >= Limits.shareTerm, "open-file", "the open has not waited")
        }
    }
}

// The requests of a kernel that walks a path.
extension PromisesProgram {
    fileprivate func traverse(_ number: Int, in directory: InodeID) throws -> Attributes? {
        do {
            return try files.lookupName(directory, Self.name(number)).attributes
        } catch FileError.notFound {
            return nil
        }
    }
    fileprivate func mode(of directory: InodeID) throws -> UInt16 {
        try files.attributes(directory).mode
    }
    fileprivate func openByName(_ number: Int, in directory: InodeID) throws -> OpenFile {
        let found = try files.lookup(directory, Self.name(number))
        return try files.open(found.inode, options: OpenOptions(read: true, write: true)).0
    }
    fileprivate func setMode(_ mode: UInt16, of inode: InodeID) throws {
        var changes = AttributeChanges()
        changes.mode = mode
        _ = try files.setAttributes(inode, changes, size: nil)
    }
    /// After its own change, a client does not request the lease of the whole directory.
    fileprivate func forgoLease(of directory: InodeID) throws {
        try makeEmptyFile(1_000 + random.below(1 << 40), in: directory)
    }
}
