// What a client does by itself, one step after the other; the simulator runs it with the masters.

import Base
import ClientPure
import Testing

extension DelegatedTree {
    /// With a directory of its own, and inodes for more.
    fileprivate static func started(_ directory: InodeID) -> DelegatedTree {
        var core = DelegatedTree()
        core.begin(SessionID(rawValue: 7))
        core.granted(Attributes(inode: directory, kind: .directory, mode: 0o755), now: .zero)
        let inodes = (1...Limits.reservedInodes).map { InodeID(rawValue: 100 + UInt64($0)) }
        core.tell(.reserved(Reservation(inodes: inodes, truncation: 0)))
        return core
    }
    /// The masters answer what they are told next.
    fileprivate mutating func tell(_ outcome: Outcome = .done) {
        guard let request = nextRequest() else {
            Issue.record("nothing is told")
            return
        }
        let goesOn = answered(request, outcome)
        #expect(goesOn)
    }
    /// Makes something that the masters do not hear of yet.
    fileprivate mutating func create(
        _ kind: FileKind, _ name: [UInt8], in directory: InodeID
    ) throws -> Attributes {
        let made = change(
            .create(Creation(parent: directory, name: name, kind: kind, mode: 0o755)))
        guard case .created(let attributes, _)? = made else { throw FileError.io }
        return attributes
    }
    /// Creates files before the masters answer, and then answers until no request is left. If the
    /// cell uses journals, the masters replace each reserved inode whose creation they have.
    fileprivate mutating func commitFiles(_ count: Int, in parent: InodeID, isCellOn: Bool) throws {
        for number in 0..<count { _ = try create(.file, Array("\(number)".utf8), in: parent) }
        var replaced: UInt64 = 0
        for _ in 0..<20 {
            guard let request = nextRequest() else { return }
            var outcome = Outcome.done
            if case .reserve = request {
                let inodes = (replaced..<told).map { InodeID(rawValue: 10_000 + $0) }
                outcome = .reserved(Reservation(inodes: isCellOn ? inodes : [], truncation: 0))
                replaced = told
            }
            _ = answered(request, outcome)
        }
        Issue.record("the requests do not end")
    }
    fileprivate mutating func startReturn(_ directories: [InodeID]) {
        recall(directories)
        stopServing(directories)
    }
    fileprivate mutating func change(_ change: Change) -> Outcome? {
        guard case .done(let outcome) = make(change, at: .zero, now: .zero) else { return nil }
        return outcome
    }
}

@Suite struct DelegatedTreeTests {
    private let directory = InodeID(rawValue: 9)
    private let name = Array("inner".utf8)

    @Test("A directory that was removed is not given back before its removal was told")
    func removed() throws {
        var core = DelegatedTree.started(directory)
        let inner = try core.create(.directory, name, in: directory)
        core.tell()
        let removed = core.change(.removeDirectory(parent: directory, name: name))
        #expect(removed == .done)
        let untold = core.unknown([inner.inode])
        #expect(untold == [])
        core.tell()
        let told = core.unknown([inner.inode])
        #expect(told == [inner.inode])
    }

    @Test(
        "A burst of creations is committed although the masters have no more inodes to reserve",
        arguments: [Limits.reservedInodes * 3 / 4, Limits.reservedInodes])
    func burst(count: Int) throws {
        var core = DelegatedTree.started(directory)
        try core.commitFiles(count, in: directory, isCellOn: true)
        #expect(core.untold == 0 && !core.isOff)
        _ = try core.create(.file, name, in: directory)
    }

    @Test("A client stops asking for inodes once the cell has turned journals off")
    func turnedOff() throws {
        var core = DelegatedTree.started(directory)
        try core.commitFiles(Limits.reservedInodes * 3 / 4, in: directory, isCellOn: false)
        #expect(core.untold == 0 && core.isOff)
    }

    @Test("The release of an orphan does not overtake its last change in the journal (K16)")
    func releasedOrphan() throws {
        var core = DelegatedTree.started(directory)
        let file = try core.create(.file, name, in: directory).inode
        core.adopt([file], locks: [])
        _ = core.change(.unlink(parent: directory, name: name, holders: []))
        core.tell()
        let end = FileEnd(inode: file, end: 1, truncation: 0, modified: .zero)
        let extended = core.change(.extend([end]))
        #expect(extended != nil && core.untold == 1)
        // The kernel has forgotten the file before its write was settled.
        core.endAdoption(of: file, isRetained: false)
        var forMasters = core.releaseOrphans([file])
        #expect(!core.knows(file) && forMasters == [])
        core.tell()
        forMasters = core.releaseOrphans([file])
        #expect(forMasters == [file])
    }

    @Test("Entries wait for the data that they depend on, and its loss ends the session (K63)")
    func dependencies() throws {
        var core = DelegatedTree.started(directory)
        let files = try [[1], [2]].map { try core.create(.file, $0, in: directory).inode }
        for (file, name) in zip(files, [[3], [4]] as [[UInt8]]) {
            let isBegun = core.beginDependency(on: file)
            #expect(isBegun)
            _ = try core.create(.file, name, in: directory)
        }
        core.tell()
        var next = core.nextRequest()
        #expect(core.told == 2 && next == nil && Set(core.unconfirmed).isSuperset(of: files))
        core.endDependency(on: files[1], isStored: false)
        next = core.nextRequest()
        #expect(next == nil)
        core.endDependency(on: files[0], isStored: true)
        core.tell()
        guard case .journal(let entries)? = core.nextRequest() else { throw FileError.io }
        #expect(core.told == 3 && entries.map(\.change) == [.closeSession])
    }

    @Test("A descent by another client returns the idle directories below it together")
    func descent() throws {
        var core = DelegatedTree.started(directory)
        let tops = try [[1], [2], [3]].map { try core.create(.directory, $0, in: directory).inode }
        let leaves = try tops.map { try core.create(.directory, name, in: $0).inode }
        let now = Instant.zero + .seconds(1)
        core.recall([directory], now: now)
        #expect(core.recalledDirectories == [directory])
        _ = core.lookup(leaves[2], name, now: now + .milliseconds(1))
        core.recall([tops[0]], now: now + .milliseconds(2))
        #expect(core.recalledDirectories == [directory, tops[0], leaves[0]])
        core.recall([tops[1]], now: now + .milliseconds(3))
        #expect(core.recalledDirectories == [directory] + tops + leaves[..<2])
    }

    @Test("A write-through keeps the delegation, unless a call uses it meanwhile (K64)")
    func writeThrough() throws {
        var core = DelegatedTree.started(directory)
        let file = try core.create(.file, name, in: directory).inode
        core.tell()
        let move = Change.rename(
            parent: directory, name: name, newParent: .root, newName: name, flags: [], holders: [])
        var home = core.beginWriteThrough(move, closed: nil, now: .zero)
        #expect(home == nil, "the file may be open")
        home = core.beginWriteThrough(move, closed: file, now: .zero)
        #expect(home == directory)
        var (disturbed, unanswered) = (core, core)
        let early = disturbed.lookup(directory, name, now: .zero)
        let after = Attributes(inode: directory, kind: .directory, mode: 0o755)
        disturbed.endWriteThrough(move, in: directory, .done, directory: after)
        unanswered.endWriteThrough(move, in: directory, nil, directory: nil)
        #expect(early == nil && !disturbed.serves(directory) && !unanswered.serves(directory))
        core.endWriteThrough(move, in: directory, .done, directory: after)
        let found = core.lookup(directory, name, now: .zero)
        #expect(found == .failure(.notFound) && !core.knows(file))
        #expect(core.kernelTTL(in: directory, now: .zero + .seconds(10)) == nil)
    }

    @Test("A truncation that would thaw a file is left to the masters (V3)")
    func thaw() throws {
        var core = DelegatedTree.started(directory)
        var home = Attributes(inode: InodeID(rawValue: 10), kind: .directory, mode: 0o755)
        home.volume = VolumeID(rawValue: 1)
        core.granted(home, now: .zero)
        func make(_ change: Change, after barrier: UInt32) -> Outcome? {
            let terms = LeaseTerms(barrier: BarrierNumber(rawValue: barrier), sets: nil)
            let made = core.make(change, at: .zero, now: .zero, terms: terms)
            return if case .done(let outcome) = made { outcome } else { nil }
        }
        let creation = Creation(parent: home.inode, name: name, kind: .file, mode: 0o644)
        guard case .created(let file, _)? = make(.create(creation), after: 1) else {
            throw FileError.io
        }
        #expect(make(.truncate(file.inode, size: 0), after: 1) != nil)
        #expect(make(.truncate(file.inode, size: 0), after: 2) == nil)
    }

    @Test("What the masters say of an inode has what was done here and not told")
    func amended() throws {
        var core = DelegatedTree.started(directory)
        var said = Attributes(inode: directory, kind: .directory, mode: 0o755)
        var changes = AttributeChanges()
        changes.mode = 0o700
        _ = core.change(.setAttributes(directory, changes))
        #expect(core.amended(said)?.mode == 0o700)
        // It goes back: the masters have to be told first.
        core.startReturn([directory])
        #expect(core.amended(said) == nil)
        core.tell()
        said.mode = 0o700
        #expect(core.amended(said) == said)
    }

    @Test("An open file without a name learns from the masters, and they of it before it has none")
    func openFiles() throws {
        var core = DelegatedTree.started(directory)
        let creation = Creation(
            parent: directory, name: name, kind: .file, mode: 0o644, isOpen: true)
        guard case .created(var file, _)? = core.change(.create(creation)) else {
            Issue.record("not made here")
            return
        }
        let move = Change.rename(
            parent: .root, name: name, newParent: directory, newName: name, flags: [])
        #expect(core.openFiles(touchedBy: move) == [file.inode])
        _ = core.change(.unlink(parent: directory, name: name))
        let closed = [core.close(file.inode), core.close(file.inode)]
        #expect(closed == [true, nil])
        file.links = 0
        let layout = Layout(inode: file.inode, truncation: 3, cuts: [], chunks: [], sets: [])
        core.open(file.inode, learning: file, layout)
        let end = FileEnd(inode: file.inode, end: 5, truncation: 3, modified: .zero)
        guard case .extended(let outcomes)? = core.change(.extend([end], numbers: [])),
            case .done? = outcomes.first
        else {
            Issue.record("the truncation is not known here")
            return
        }
        let isGone = core.closeFile(file.inode)
        #expect(isGone)
    }

    @Test("Only of files that were made here may there be more than the masters are told")
    func openEnds() throws {
        var core = DelegatedTree.started(directory)
        let own = try core.create(.file, name, in: directory).inode
        let old = Attributes(inode: InodeID(rawValue: 11), kind: .file, mode: 0o644)
        let entry = DirectoryEntry(
            cookie: 3, name: name, inode: old.inode, kind: .file, attributes: old)
        core.granted(
            Attributes(inode: InodeID(rawValue: 10), kind: .directory, mode: 0o755),
            DirectoryContent(
                names: [KnownName(entry: entry, layout: nil, target: [], extended: [])],
                atEnd: true, nextCookie: 4, extended: []), now: .zero)
        _ = core.change(.lock(.end(of: own)))
        #expect(core.isEndOpen(of: own, isLonger: true) && core.lastChange(of: own) == core.made)
        #expect(core.change(.lock(.end(of: old.inode))) == nil)
        _ = core.change(.lock(.end(of: old.inode, isLonger: false)))
        #expect(core.isEndOpen(of: old.inode, isLonger: false))
        #expect(!core.isEndOpen(of: old.inode, isLonger: true))
        // With a second name in another directory nobody will have it for himself.
        let other = Array("other".utf8)
        func move(to directory: InodeID) -> Change {
            .rename(
                parent: self.directory, name: name, newParent: directory, newName: other,
                flags: [])
        }
        #expect(core.needingContent(for: move(to: InodeID(rawValue: 10))) == [])
        _ = core.change(.link(own, parent: directory, name: Array("link".utf8)))
        #expect(core.needingContent(for: move(to: directory)) == [])
        #expect(core.needingContent(for: move(to: InodeID(rawValue: 10))) == [own])
        core.move([own])
        #expect(!core.isEndOpen(of: own, isLonger: false))
        #expect(core.change(.lock(.end(of: own))) == nil)
        core.moved([own])
        #expect(core.isEndOpen(of: own, isLonger: true))
        // Who tells the masters where it ends closes it.
        let end = FileEnd(inode: own, end: 5, truncation: 0, modified: .zero)
        _ = core.change(.extend([end], numbers: []))
        #expect(!core.isEndOpen(of: own, isLonger: false))
    }

    @Test("What the masters moved stays here when the directory that it was in goes back")
    func moved() throws {
        var core = DelegatedTree.started(directory)
        let other = Attributes(inode: InodeID(rawValue: 10), kind: .directory, mode: 0o755)
        var names: [KnownName] = []
        for (index, kind) in [FileKind.file, .directory].enumerated() {
            let name = Array("\(index)".utf8)
            let made = try core.create(kind, name, in: directory)
            let entry = DirectoryEntry(
                cookie: UInt64(index + 3), name: name, inode: made.inode, kind: kind,
                attributes: made)
            names.append(KnownName(entry: entry, layout: nil, target: [], extended: []))
        }
        core.tell()
        core.startReturn([directory, names[1].entry.inode])
        let content = DirectoryContent(names: names, atEnd: true, nextCookie: 5, extended: [])
        core.granted(other, content, now: .zero)
        core.gave([names[1].entry.inode, directory], now: .zero)
        let found = names.map { core.lookup(other.inode, $0.entry.name, now: .zero) }
        #expect(try found[0]?.get().inode == names[0].entry.inode)
        // The directory is somebody else's by now, its name is not.
        #expect(found[1] == nil)
    }

    @Test("A renamed name keeps its TTL in its new directory, also after that is returned (K11)")
    func movedTTL() throws {
        var core = DelegatedTree.started(directory)
        let inner = try core.create(.directory, [1], in: directory).inode
        _ = try core.create(.file, name, in: directory)
        #expect(core.enter(directory) == directory)
        core.leave(directory, now: .zero, ttl: .seconds(1))
        func move(from old: InodeID, to new: InodeID) -> Change {
            .rename(parent: old, name: name, newParent: new, newName: name, flags: [])
        }
        #expect(core.change(move(from: directory, to: inner)) == .done)
        core.startReturn([inner])
        core.gave([inner], now: .zero)
        let end = core.cacheEnd(ofNamesMovedBy: move(from: inner, to: .root), now: .zero)
        #expect(end >= .zero + .seconds(1))
        #expect(core.cacheEnd(ofNamesMovedBy: move(from: inner, to: inner), now: .zero) == .zero)
    }

    @Test("A name may lead nowhere in a directory that leaves, as the masters moved its file")
    func movedAway() throws {
        var core = DelegatedTree.started(directory)
        let made = try core.create(.file, name, in: directory)
        core.tell()
        core.startReturn([directory])
        let other = Attributes(inode: InodeID(rawValue: 10), kind: .directory, mode: 0o755)
        let entry = DirectoryEntry(
            cookie: 3, name: name, inode: made.inode, kind: .file, attributes: made)
        let moved = KnownName(entry: entry, layout: nil, target: [], extended: [])
        core.granted(
            other, DirectoryContent(names: [moved], atEnd: true, nextCookie: 4, extended: []),
            now: .zero)
        core.startReturn([other.inode])
        core.gave([other.inode], now: .zero)
        let move = Change.rename(
            parent: directory, name: name, newParent: .root, newName: name, flags: [])
        #expect(core.needingContent(for: move) == [made.inode])
        guard case .masters = core.make(move, at: .zero, now: .zero) else {
            Issue.record("changed in a directory that leaves")
            return
        }
    }

    @Test("A directory is moved here only where it is known that it does not come below itself")
    func moves() throws {
        var core = DelegatedTree.started(directory)
        let other = Attributes(inode: InodeID(rawValue: 10), kind: .directory, mode: 0o755)
        core.granted(other, now: .zero)
        _ = try core.create(.directory, name, in: directory)
        let near = try core.create(.directory, Array("near".utf8), in: directory)
        func move(to parent: InodeID) -> Change {
            .rename(parent: directory, name: name, newParent: parent, newName: name, flags: [])
        }
        // It may be below what is moved, as far as anybody here knows.
        let far = core.change(move(to: other.inode))
        #expect(far == nil)
        let moved = core.change(move(to: near.inode))
        #expect(moved == .done)
    }

    @Test("An idle directory is recalled after a minute, an unused extra one within a second")
    func idle() {
        var core = DelegatedTree.started(directory)
        let empty = DirectoryContent(names: [], atEnd: true, nextCookie: 3, extended: [])
        let extras = [InodeID(rawValue: 10), InodeID(rawValue: 11)]
        for inode in extras {
            let attributes = Attributes(inode: inode, kind: .directory, mode: 0o755)
            core.granted(attributes, empty, isExtra: true, now: .zero)
        }
        _ = core.lookup(extras[1], name, now: .zero)
        core.recallIdle(now: .zero + .seconds(1))
        #expect(core.recalledDirectories == [extras[0]])
        core.recallIdle(now: .zero + .seconds(60))
        #expect(core.recalledDirectories == [directory] + extras)
    }

    @Test("The kernel TTL is an eighth of a delegation's age, from a tick to a second")
    func kernelTTL() {
        var core = DelegatedTree.started(directory)
        let ttls = [70, 800, 60_000].map {
            core.kernelTTL(in: directory, now: .zero + .milliseconds($0))
        }
        #expect(ttls == [nil, .milliseconds(100), .seconds(1)])
        core.recall([directory])
        #expect(core.kernelTTL(in: directory, now: .zero + .seconds(9)) == nil)
    }

    @Test("Eviction keeps files in use, and an evicted name is never created again")
    func eviction() throws {
        var core = DelegatedTree.started(directory)
        let names = (0..<4).map { Array("\($0)".utf8) }
        let files = try names.map { try core.create(.file, $0, in: directory) }
        core.tell()
        #expect(core.oversized(atMost: 4) == directory && core.oversized(atMost: 5) == nil)
        core.beginMovingEntries()
        _ = core.openFile(files[1].inode, now: .zero)
        _ = core.closeFile(files[1].inode)
        core.evict(from: directory, open: [files[2].inode])
        #expect(names.map { core.lacks($0, in: directory) } == [true, false, false, true])
        #expect((try? core.create(.file, names[0], in: directory)) == nil)
        _ = try core.create(.file, name, in: directory)
        #expect(try core.attributes(of: directory, now: .zero)?.get().size == 5)
        let listing = core.readDirectory(
            directory, after: 0, limit: 9, withAttributes: false, now: .zero)
        #expect(listing == nil)

        // The page of a load is older than the removal of one of its entries.
        let page = zip(names, files).map { name, file in
            let entry = DirectoryEntry(
                cookie: 3, name: name, inode: file.inode, kind: .file, attributes: file)
            return KnownName(entry: entry, layout: nil, target: [], extended: [])
        }
        core.beginMovingEntries()
        _ = core.change(.unlink(parent: directory, name: names[1]))
        core.load(
            DirectoryContent(names: page, atEnd: true, nextCookie: 8, extended: []), for: names[0],
            into: directory, open: [files[3].inode])
        let found = names.map { core.lookup(directory, $0, now: .zero) }
        #expect(found == [.success(files[0]), .failure(.notFound), .success(files[2]), nil])
    }

    @Test("Everything goes back when a client knows too much")
    func crowded() {
        var core = DelegatedTree.started(directory)
        core.recallIdle(now: .zero, atMost: 1)
        #expect(core.counts.leaving == 0)
        let creation = Creation(parent: directory, name: name, kind: .file, mode: 0o644)
        let made = core.change(.create(creation))
        #expect(made != nil)
        core.recallIdle(now: .zero, atMost: 1)
        #expect(core.counts.leaving == 1)
    }

    @Test("An existing directory is served with its content")
    func older() {
        var core = DelegatedTree.started(directory)
        let other = Attributes(inode: InodeID(rawValue: 50), kind: .directory, mode: 0o755)
        let file = Attributes(inode: InodeID(rawValue: 51), kind: .file, mode: 0o644, links: 1)
        let entry = DirectoryEntry(
            cookie: 7, name: name, inode: file.inode, kind: .file, attributes: file)
        let known = KnownName(entry: entry, layout: nil, target: [], extended: [])
        let content = DirectoryContent(names: [known], atEnd: true, nextCookie: 8, extended: [])
        core.granted(other, content, now: .zero)
        let found = core.lookup(other.inode, name, now: .zero)
        #expect(found == .success(file))
        // Others may have written to it before.
        #expect(core.serves(file.inode) && !core.isAlone(file.inode))
    }

    @Test("A directory leaves when no call uses it, and tells how long the kernel caches it")
    func leaving() {
        var core = DelegatedTree.started(directory)
        let creation = Creation(parent: directory, name: name, kind: .file, mode: 0o644)
        let home = core.enter(directory)
        core.recall([directory])
        let made = core.change(.create(creation))
        core.stopServing([directory])
        #expect(made != nil && home == directory && !core.serves(directory))
        let refused = core.change(.create(creation))
        #expect(refused == nil && core.leaving.isEmpty)
        core.leave(directory, now: .zero, ttl: .seconds(1))
        #expect(core.leaving.map(\.cachedUntil) == [.zero + .milliseconds(1_010)])
    }
}
