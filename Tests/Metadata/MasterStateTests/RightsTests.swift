// Directories that a session has for itself (K1): who may do what, and that a client's part of the
// namespace becomes what the masters have.

import Base
import FileTree
import MasterState
import Testing

private struct Unmade: Error { var outcome: Outcome }

extension Cell {
    /// A cell that uses journals.
    static func withJournals() -> Cell {
        var cell = Cell()
        cell.expect(.done, .operate(.useJournals(true)))
        return cell
    }
    mutating func reserve(_ count: UInt32) -> Reservation {
        guard case .reserved(let reservation) = change(.reserve(count)) else {
            Issue.record("nothing is reserved")
            return Reservation(inodes: [], truncation: 0)
        }
        return reservation
    }
    /// A directory that the cell's session has for itself.
    mutating func held(_ name: String) throws -> Attributes {
        let creation = Creation(
            parent: .root, name: [UInt8](name: name), kind: .directory, mode: 0o755, isHeld: true)
        let outcome = change(.create(creation))
        guard case .created(let attributes, _) = outcome else { throw Unmade(outcome: outcome) }
        return attributes
    }
    fileprivate func entry(_ change: Change, _ nanoseconds: Int64 = 5_000) -> JournalEntry {
        JournalEntry(time: Timestamp(nanoseconds: nanoseconds), change: change)
    }
}

@Suite struct RightsTests {
    @Test("What the masters change after a journal whose clock was ahead is newer all the same")
    func clocks() throws {
        var cell = Cell.withJournals()
        let own = try cell.held("own")
        let file = cell.create("file", in: own.inode)
        let ahead = (cell.now + .seconds(10)).nanoseconds
        let end = FileEnd(
            inode: file, end: 9_000, truncation: 0, modified: Timestamp(nanoseconds: ahead))
        #expect(cell.change(.journal([cell.entry(.extend([end]), ahead)])) == .done)
        let before = try #require(cell.attributes(file))
        cell.succeeds(.truncate(file, size: 10))
        let after = try #require(cell.attributes(file))
        #expect(after.changed > before.changed && after.modified > before.modified)
        #expect(after.changed - cell.now <= .seconds(11))
        cell.expectEqualTwins()
    }

    @Test("Others neither change what a session has for itself, nor what is in it")
    func foreign() throws {
        var cell = Cell.withJournals()
        let own = try cell.held("own")
        let file = cell.create("file", in: own.inode)
        let holder = cell.session
        let other = cell.open(nonce: 2)
        cell.session = other
        let changes: [Change] = [
            .create(
                Creation(parent: own.inode, name: [UInt8](name: "b"), kind: .file, mode: 0)),
            .unlink(parent: own.inode, name: [UInt8](name: "file")),
            .truncate(file, size: 1), .setAttributes(own.inode, AttributeChanges()),
            .extend([FileEnd(inode: file, end: 1, truncation: 0, modified: .zero)]),
            .link(file, parent: .root, name: [UInt8](name: "link")),
            .removeDirectory(parent: .root, name: [UInt8](name: "own")),
            .rename(
                parent: .root, name: [UInt8](name: "own"), newParent: .root,
                newName: [UInt8](name: "mine"), flags: []),
        ]
        for change in changes { #expect(cell.change(change) == .retry, "\(change)") }
        #expect(cell.metadata.tree.foreignDelegation(over: [file], of: other)?.holder == holder)
        #expect(cell.metadata.tree.foreignDelegation(over: [file], of: holder) == nil)
        cell.session = holder
        #expect(cell.change(.unlock([.names(of: own.inode)])) == .done)
        cell.session = other
        #expect(cell.change(changes[0]) != .retry)
        cell.expectEqualTwins()
    }

    @Test("A client that is evicted has nothing any more, and its session is known to be over")
    func evicted() throws {
        var cell = Cell.withJournals()
        _ = try cell.held("own")
        let evicted = cell.session
        #expect(cell.metadata.clients(after: .none).map(\.directories) == [1])
        cell.session = cell.open(nonce: 2)
        cell.expect(.done, .operate(.evict(evicted)))
        #expect(cell.metadata.sessions.fences.contains(evicted))
        #expect(cell.metadata.clients(after: .none).map(\.session) == [cell.session])
        cell.expect(
            .refused(Refusal(.unknownClient, evicted.rawValue)), .operate(.evict(evicted)))
    }

    @Test("What a dead session had goes to others when no write of it can come any more")
    func dead() throws {
        var cell = Cell.withJournals()
        let own = try cell.held("own")
        let reservation = cell.reserve(3)
        #expect(reservation.inodes.count == 3)
        let dead = cell.session
        cell.session = cell.open(nonce: 2)
        cell.now = cell.now + Limits.sessionTerm * 2
        _ = cell.change(.renewSession)
        cell.expect(.done, .tick)
        #expect(!cell.metadata.sessions.contains(dead))
        let creation = Creation(
            parent: own.inode, name: [UInt8](name: "new"), kind: .file, mode: 0o644)
        #expect(cell.change(.create(creation)) == .retry)
        cell.expect(.done, .confirmFences(cell.metadata.sessions.fenceVersion))
        guard case .created(let attributes, _) = cell.change(.create(creation)) else {
            Issue.record("not made")
            return
        }
        // Their slots are used again, under other ids.
        #expect(!reservation.inodes.contains(attributes.inode))
        #expect(reservation.inodes.map(\.slot).contains(attributes.inode.slot))
        cell.expectEqualTwins()
    }

    @Test("What a dead client wrote to more than it told is nobody's before its end is found")
    func openEnds() throws {
        var cell = Cell.withJournals()
        let own = try cell.held("own")
        let other = try cell.held("other")
        let file = cell.create("file", in: own.inode)
        let told = cell.create("told", in: own.inode)
        cell.succeeds(.allocate(file, first: 0, sets: [cell.sets[1]]))
        func end(_ inode: InodeID, _ size: UInt64) -> JournalEntry {
            let end = FileEnd(inode: inode, end: size, truncation: 0, modified: .zero)
            return cell.entry(.extend([end]))
        }
        let entries = [
            end(file, 100), cell.entry(.lock(.end(of: file))),
            // What was written to it makes it newer, not longer.
            end(told, 5), cell.entry(.lock(.end(of: told, isLonger: false))),
        ]
        #expect(cell.change(.journal(entries)) == .done)
        let dead = cell.session
        cell.session = cell.open(nonce: 2)
        cell.expect(.done, .operate(.evict(dead)))
        let version = cell.metadata.sessions.fenceVersion
        func owed() -> [CutOrder] {
            cell.metadata.owedEnds(through: version, limit: 10) { _ in true }
        }
        #expect(cell.metadata.owedEnds(through: version - 1, limit: 10) { _ in true } == [])
        let known = try #require(owed().first)
        #expect(owed().count == 1 && known.from == 100 && known.set == cell.sets[1])
        let before = try #require(cell.attributes(told))
        cell.expect(.done, .confirmFences(version))
        let after = try #require(cell.attributes(told))
        #expect(after.size == 5 && after.modified > before.modified)
        #expect(cell.metadata.owedFence == nil)
        cell.succeeds(.setAttributes(other.inode, AttributeChanges()))
        #expect(cell.change(.truncate(file, size: 0)) == .retry)
        cell.expectEqualTwins()

        // An answer to another question changes nothing.
        var found = known
        (found.truncation, found.from) = (1, 900)
        cell.expect(.done, .confirmEnds([found]))
        #expect(owed() == [known])
        found.truncation = 0
        cell.expect(.done, .confirmEnds([found, found]))
        #expect(owed() == [] && cell.attributes(file)?.size == 900)
        #expect(cell.metadata.owedFence == version)
        cell.expect(.done, .confirmFences(version))
        cell.succeeds(.truncate(file, size: 0))
        cell.expectEqualTwins()
    }

    @Test("A client that tells where a file ends, or gives it back, leaves nothing to be found")
    func closedEnds() throws {
        var cell = Cell.withJournals()
        let own = try cell.held("own")
        let files = ["a", "b"].map { cell.create($0, in: own.inode) }
        for file in files { cell.succeeds(.allocate(file, first: 0, sets: [cell.sets[1]])) }
        let entries = [true, false].flatMap { isLonger in
            files.map { cell.entry(.lock(.end(of: $0, isLonger: isLonger))) }
        }
        #expect(cell.change(.journal(entries)) == .done)
        // What was asked for last is less.
        #expect(cell.metadata.tree.isEndOpen(files[0], by: cell.session, isLonger: true))
        let end = FileEnd(inode: files[0], end: 7, truncation: 0, modified: .zero)
        #expect(cell.change(.journal([cell.entry(.extend([end]))])) == .done)
        #expect(!cell.metadata.tree.isEndOpen(files[0], by: cell.session))
        #expect(cell.metadata.tree.isEndOpen(files[1], by: cell.session))
        // Users did not ask for it.
        #expect(cell.metadata.clients(after: .none).map(\.locks) == [0])
        cell.succeeds(.unlock([.names(of: own.inode)]))
        #expect(!cell.metadata.tree.isEndOpen(files[1], by: cell.session))
        cell.expectEqualTwins()
    }

    @Test(
        "A journal is carried out up to what is refused, which ends its session",
        arguments: [Release.previous, .current])
    func refused(release: Release) throws {
        var cell = Cell.withJournals()
        cell.expect(.done, .raise(format: release.format))
        let own = try cell.held("own")
        let other = cell.create("other", .directory)
        func make(_ name: String, in parent: InodeID) -> Change {
            .create(Creation(parent: parent, name: [UInt8](name: name), kind: .fifo, mode: 0))
        }
        let entries = [
            cell.entry(make("a", in: own.inode)), cell.entry(make("b", in: other)),
            cell.entry(make("c", in: own.inode)),
        ]
        #expect(cell.change(.journal(entries)) == .sessionDead)
        #expect(!cell.metadata.sessions.contains(cell.session))
        #expect(cell.names(own.inode) == ["a"])
        #expect(cell.names(other) == [])
        let cause = "entry 2 of a journal batch was refused, errno 1"
        #expect(cell.metadata.events.all.last?.remark == (release.rules.isUpgraded ? cause : ""))
        cell.expectEqualTwins()
    }

    @Test("A directory that was there already comes with all that it and its files have")
    func content() throws {
        var cell = Cell.withJournals()
        let directory = cell.create("old", .directory, mode: 0o755)
        let file = cell.create("file", in: directory)
        let value = [UInt8](name: "value")
        for inode in [directory, file] {
            let outcome = cell.change(
                .setExtendedAttribute(
                    inode, name: [UInt8](name: "user.a"), value: value, flags: []))
            #expect(outcome == .done)
        }
        let target = [UInt8](name: "there")
        _ = cell.change(
            .create(
                Creation(
                    parent: directory, name: [UInt8](name: "link"), kind: .symlink, mode: 0o777,
                    target: target)))
        let content = try cell.metadata.tree.content(of: directory, after: 0)
        #expect(content.atEnd && content.names.count == 2)

        var part = FileTree.partial
        part.take(try cell.metadata.tree.attributes(of: directory), content, for: cell.session)
        for inode in [directory, file] {
            #expect(try part.extendedAttribute(inode, [UInt8](name: "user.a")) == value)
            #expect(try part.attributes(of: inode) == cell.metadata.tree.attributes(of: inode))
            #expect(part.isHeld(inode, by: cell.session))
        }
        let link = try part.lookup(directory, [UInt8](name: "link")).inode
        #expect(try part.readLink(link) == target)
        part.forget(directory, of: cell.session)
        #expect(!part.knows(file) && !part.knows(directory))
    }

    @Test("Without journals in the cell nothing is reserved, and who has a directory keeps it")
    func off() throws {
        var cell = Cell.withJournals()
        let own = try cell.held("own")
        cell.expect(.done, .operate(.useJournals(false)))
        #expect(cell.reserve(5).inodes.isEmpty)
        #expect(cell.change(.lock(.names(of: own.inode))) == .failed(.notPermitted))
        #expect(cell.metadata.tree.isHeld(own.inode, by: cell.session))
    }

    @Test("The home of a file is where all its names are, also after a checkpoint")
    func homes() throws {
        var cell = Cell()
        let (one, two) = (cell.create("one", .directory), cell.create("two", .directory))
        let file = cell.create("file", in: one)
        func link(_ name: String, _ parent: InodeID) -> Change {
            .link(file, parent: parent, name: [UInt8](name: name))
        }
        func expectHome(_ home: InodeID?, location: SourceLocation = #_sourceLocation) throws {
            #expect(cell.metadata.tree.home(of: file) == home, sourceLocation: location)
            let copy = try decode(encode(cell.metadata))
            #expect(copy.tree.home(of: file) == home, sourceLocation: location)
        }
        try expectHome(one)
        cell.succeeds(link("second", one))
        try expectHome(one)
        cell.succeeds(link("third", two))
        try expectHome(nil)
        #expect(cell.unlink("second", in: one) == .done)
        #expect(cell.unlink("file", in: one) == .done)
        try expectHome(two)
        #expect(cell.rename("third", "moved", from: two, to: one) == .done)
        try expectHome(one)
    }
}

/// Random changes that a client makes by itself, and then tells.
private struct Journey {
    var random: SeededRandom
    var cell = Cell.withJournals()
    var part: FileTree
    var directories: [InodeID]
    var files: [InodeID] = []
    var entries: [JournalEntry] = []
    var time: Int64 = 10_000

    init(seed: UInt64) throws {
        random = SeededRandom(seed: seed)
        let own = try cell.held("own")
        part = FileTree.partial
        part.take(own, for: cell.session)
        part.take(cell.reserve(4_000), for: cell.session)
        directories = [own.inode]
    }

    private mutating func pick(_ inodes: [InodeID]) -> InodeID {
        inodes.isEmpty ? directories[0] : inodes[random.below(inodes.count)]
    }
    private mutating func name() -> [UInt8] { [UInt8](name: "n\(random.below(9))") }

    private mutating func change() -> Change {
        switch random.below(13) {
        case 0...3:
            let kind = [FileKind.file, .file, .directory, .symlink, .fifo][random.below(5)]
            return .create(
                Creation(
                    parent: pick(directories), name: name(), kind: kind,
                    mode: [0o644, 0o2775][random.below(2)], user: 7, group: 8,
                    target: kind == .symlink ? name() : [],
                    set: kind == .file ? cell.sets[random.below(3)] : nil,
                    isHeld: kind == .directory, inode: part.delegations.reservations.next))
        case 4: return .link(pick(files), parent: pick(directories), name: name())
        case 5:
            return .unlink(
                parent: pick(directories), name: name(),
                holders: random.chance(1, of: 3) ? [cell.session] : [])
        case 6: return .removeDirectory(parent: pick(directories), name: name())
        case 7, 8:
            return .rename(
                parent: pick(directories), name: name(), newParent: pick(directories),
                newName: name(), flags: [[], [], .exchange][random.below(3)])
        case 9:
            var changes = AttributeChanges()
            changes.mode = UInt16(random.below(0o10000))
            changes.modified = random.chance(1, of: 2) ? .now : .at(Timestamp(nanoseconds: 77))
            return .setAttributes(pick(files + directories), changes)
        case 10:
            let file = pick(files)
            let size = random.chance(1, of: 3) ? 0 : UInt64(random.below(1 << 20))
            let truncation = (try? part.layout(file, first: 0, count: 0).truncation) ?? 0
            return random.chance(1, of: 3)
                ? .truncate(file, size: size)
                : .extend([
                    FileEnd(
                        inode: file, end: size, truncation: truncation,
                        modified: Timestamp(nanoseconds: time))
                ])
        case 11: return .allocate(pick(files), first: 0, sets: [cell.sets[random.below(3)]])
        default:
            return random.chance(1, of: 3)
                ? .removeExtendedAttribute(pick(files), name: name())
                : .setExtendedAttribute(pick(files), name: name(), value: name(), flags: [])
        }
    }

    mutating func step() {
        time += 1 + Int64(random.below(3))
        let entry = JournalEntry(time: Timestamp(nanoseconds: time), change: change())
        guard part.mayExecute(entry.change, by: cell.session) else { return }
        let outcome = part.execute(entry, by: cell.session)
        guard outcome.isSuccess else { return }
        entries.append(entry)
        if case .created(let attributes, _) = outcome {
            if attributes.kind == .directory {
                directories.append(attributes.inode)
            } else {
                files.append(attributes.inode)
            }
        }
    }
    mutating func tell() {
        cell.now = Timestamp(nanoseconds: max(cell.now.nanoseconds, time))
        guard !entries.isEmpty else { return }
        #expect(cell.change(.journal(entries)) == .done)
        entries = []
    }

    func compare() throws {
        for inode in directories + files {
            let theirs = cell.attributes(inode)
            #expect((try? part.attributes(of: inode)) == theirs)
            guard let theirs else { continue }
            #expect(
                try part.extendedAttributes(inode) == cell.metadata.tree.extendedAttributes(inode))
            #expect((try? part.readLink(inode)) == (try? cell.metadata.tree.readLink(inode)))
            #expect(
                try part.layout(inode, first: 0, count: 1)
                    == cell.metadata.tree.layout(inode, first: 0, count: 1))
            guard theirs.kind == .directory else { continue }
            let mine = try part.readDirectory(
                inode, after: 0, limit: 1_000, withAttributes: true)
            let known = try cell.metadata.tree.readDirectory(
                inode, after: 0, limit: 1_000, withAttributes: true)
            #expect(mine.entries == known.entries)
        }
    }
}

@Test(
    "What a client did by itself is what the masters make of its journal, to the last attribute",
    arguments: 1...12 as ClosedRange<UInt64>)
func journeys(seed: UInt64) throws {
    var journey = try Journey(seed: seed)
    for _ in 0..<12 {
        for _ in 0..<60 { journey.step() }
        journey.tell()
        try journey.compare()
    }
    #expect(journey.files.count > 20)
    journey.cell.expectEqualTwins()
    let copy = try decode(encode(journey.cell.metadata))
    #expect(copy.digest() == journey.cell.metadata.digest())
}
