// Leases, locks and snapshots wait for the sets of their own volume, and for no others.

import Base
import FileTree
import Master
import Node
import Testing
import Wire

/// Two volumes of goal 1. Each has a file, and the two files are on different servers.
private final class Neighbours {
    struct File {
        let parent: InodeID
        let name: String
        let inode: InodeID
        let set: SetID
        let server: Int
    }
    let cell: VolumeGroup
    let own: File
    let other: File
    var group: MasterGroup { cell.group }
    private var nonce: UInt64 = 10

    init() throws {
        let cell = try VolumeGroup(goal: 1, reportPause: .milliseconds(400))
        func file(_ name: String, in directory: InodeID) throws -> File {
            let (attributes, set) = try cell.create(name, in: directory)
            let found = try #require(cell.configuration(of: set))
            let server = cell.group.servers.firstIndex { $0.disk == found.primary }
            return File(
                parent: directory, name: name, inode: attributes.inode, set: found.set,
                server: try #require(server))
        }
        let scratch = try cell.create("scratch", in: .root, kind: .directory).attributes.inode
        try #require(cell.change(.volume(.create(scratch))) == .done)
        var settings = VolumeSettings()
        settings.goal = 1
        try #require(cell.change(.volume(.configure(VolumeID(rawValue: 2), settings))) == .done)
        let own = try file("f", in: cell.directory)
        let others = try (0..<16).map { try file("f\($0)", in: scratch) }
        let other = others.first { $0.server != own.server }
        (self.cell, self.own, self.other) = (cell, own, try #require(other))
        #expect(
            cell.change(.operate(.allow(ClientKey(id: 5, name: "guest", squashesRoot: false))))
                == .done)
        connect()
    }

    func connect() {
        for server in group.servers { group.connect(server) }
        group.run(milliseconds: 1_000)
    }

    /// Opens a session with a client key, which gets a write permit for the file.
    @discardableResult func permit(_ file: File) throws -> SessionID {
        (group.keyID, nonce) = (5, nonce + 1)
        defer { group.keyID = 0 }
        let guest = try #require(group.openSession(nonce))
        let chunk = ChunkID(inode: file.inode, index: 0, version: 0)
        guard case .permits(let permits)? = group.query(.session(.permits([chunk])), guest) else {
            throw FileError.io
        }
        try #require(permits.first?.rights.contains(.write) == true)
        return guest
    }

    /// Whether each snapshot of the own volume can be read.
    var readable: [Bool] {
        group.run(milliseconds: 20)
        return cell.snapshots.map { snapshot in
            let query = MetadataQuery.read(
                .layout(own.inode.inSnapshot(snapshot.id), first: 0, count: 1))
            let reply = group.ask(MetadataRequest(session: cell.session, query: query), of: 0)
            return reply != .outcome(.retry)
        }
    }

    /// Whether the first attempt at a snapshot of the own volume succeeds.
    func takesSnapshot() -> Bool {
        let number = RequestNumber(rawValue: 100)
        let request = MetadataRequest(
            session: cell.session, number: number, firstIncomplete: number,
            change: .volume(.snapshot(cell.volume, name: "a", .manual, identity: 1)))
        // The first request only begins the barrier.
        _ = group.ask(request, of: 0)
        group.run(milliseconds: 20)
        return group.ask(request, of: 0) == .outcome(.done)
    }

    func evict(_ session: SessionID) {
        #expect(cell.change(.operate(.evict(session))) == .done)
        group.run(milliseconds: 1_000)
    }
}

@Suite struct FootprintTests {
    @Test(
        "An expired lease waits for a dead disk only if its volume has data there (V23)",
        arguments: [true, false])
    func deadDisk(isOwn: Bool) throws {
        let pair = try Neighbours()
        let holder = try pair.cell.lease()
        pair.group.servers[(isOwn ? pair.own : pair.other).server].isUp = false
        pair.group.run(milliseconds: 3_000)
        pair.evict(holder)
        #expect(pair.takesSnapshot() == !isOwn)
    }

    @Test(
        "A stalled set of the same primary delays only its own volumes (V23)",
        arguments: [true, false])
    func stalledSet(isOwn: Bool) throws {
        let pair = try Neighbours()
        let holder = try pair.cell.lease()
        pair.group.servers[pair.own.server].stalled = [(isOwn ? pair.own : pair.other).set]
        pair.evict(holder)
        #expect(pair.takesSnapshot() == !isOwn)
    }

    @Test(
        "A lock waits for a stopped primary only if its holder could write there (V25)",
        arguments: [true, false])
    func lock(isOwn: Bool) throws {
        let pair = try Neighbours()
        let holder = try pair.cell.lease()
        let lock = Change.lock(FileLock(inode: pair.own.inode, flavour: .flock, owner: 1))
        guard case .opened? = pair.group.change(holder, 2, lock) else { throw FileError.io }
        pair.group.servers[(isOwn ? pair.own : pair.other).server].isUp = false
        pair.evict(holder)
        let isGranted = if case .opened? = pair.cell.change(lock) { true } else { false }
        #expect(isGranted == !isOwn)
    }

    @Test(
        "A snapshot is readable once the sets with its write permits confirm it (V24)",
        arguments: [true, false])
    func reader(isOwn: Bool) throws {
        let pair = try Neighbours()
        try pair.permit(pair.own)
        try pair.permit(pair.other)
        pair.group.servers[(isOwn ? pair.own : pair.other).server].sendsReceipts = false
        #expect(pair.cell.snapshot("a") == .done)
        #expect(pair.cell.snapshot("b") == .done)
        #expect(pair.readable == [!isOwn, !isOwn])
        pair.cell.setReceipts(true)
        pair.group.run(milliseconds: 1_000)
        #expect(pair.readable == [true, true])
    }

    @Test("A barrier notifies only its own primaries, and none for an unchanged volume (V24)")
    func messages() throws {
        let pair = try Neighbours()
        let writer = try pair.permit(pair.own)
        try pair.permit(pair.other)
        // No report, and so no reply to one, falls into the rest of the test.
        pair.group.reportPause = .milliseconds(1_500)
        pair.group.run(milliseconds: 500)
        var notices: [ServerID: [[SessionID]]] = [:]
        pair.group.observeNotices = { notices[$0, default: []].append($1.sessions) }
        for name in ["changed", "unchanged"] {
            #expect(pair.cell.snapshot(name) == .done)
            pair.group.run(milliseconds: 100)
            #expect(notices == [pair.group.servers[pair.own.server].id: [[writer]]])
        }
        #expect(pair.readable == [true, true])
    }

    @Test("A barrier voids the permits that a file got in its previous volume (V24)")
    func movedFile() throws {
        let pair = try Neighbours()
        try pair.permit(pair.other)
        let name = Array(pair.other.name.utf8)
        _ = pair.cell.change(.unlink(parent: pair.other.parent, name: name, holders: []))
        let key = DeletedKey(volume: VolumeID(rawValue: 2), number: 1)
        let outcome = pair.cell.change(
            .volume(.undelete(key, parent: pair.cell.directory, name: name)))
        try #require(outcome?.isSuccess == true, "\(String(describing: outcome))")
        pair.group.servers[pair.other.server].sendsReceipts = false
        #expect(pair.cell.snapshot("a") == .done)
        #expect(pair.readable == [false])
    }

    @Test("A new leader waits until the permits of its predecessor are void (V24)")
    func newLeader() throws {
        let pair = try Neighbours()
        try pair.permit(pair.own)
        pair.group.servers[pair.own.server].sendsReceipts = false
        pair.group.crash(0)
        pair.group.start(0)
        pair.connect()
        #expect(pair.cell.snapshot("a") == .done)
        pair.group.run(milliseconds: 500)
        #expect(pair.readable == [false])
        pair.cell.setReceipts(true)
        pair.group.run(milliseconds: 1_000)
        #expect(pair.readable == [true])
    }
}
