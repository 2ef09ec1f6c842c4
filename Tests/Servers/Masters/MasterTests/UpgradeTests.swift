// The upgrade switch, and the logs of formats before the previous release (decision 0031).

import Base
import Master
import MasterState
import Node
import Testing
import Wire

/// A key that only the current release can store.
private let newKey = ClientKey(
    id: 5, name: "app", owner: ClientKey.Owner(user: 1, group: 2, umask: 0o022))

extension MasterGroup {
    /// A cell with sets on its first three servers. All chunk servers are upgraded, and no master.
    fileprivate static func previous() throws -> MasterGroup {
        let versions = Array(repeating: Release.previous.version, count: 3)
        let group = MasterGroup(masters: 3, servers: 3, versions: versions)
        try #require(group.run { $0.servers.allSatisfy { !$0.sets.isEmpty } })
        for server in group.servers { group.connect(server) }
        return group
    }

    /// Restarts masters with the current release. The given chunk servers connect to them again.
    fileprivate func upgrade(masters: Range<Int>, connecting connected: Range<Int>) {
        for index in masters { upgrade(index) }
        for index in connected { connect(servers[index]) }
    }

    fileprivate var format: UInt16? {
        if case .format(let format)? = query(.read(.format)) { format } else { nil }
    }

    fileprivate var olderReleases: [OlderRelease]? {
        guard case .cell(.hosts(let hosts))? = query(.admin(.cell(.hosts))) else { return nil }
        return hosts.releases
    }

    /// Checks that the cell stays at the previous release, and names the server that it waits for.
    fileprivate func expectWait(for role: PeerRole, _ node: UInt64, isConnected: Bool) throws {
        run(milliseconds: 3_000)
        let awaited = OlderRelease(
            role: role, node: node, version: Release.previous.version,
            origin: isConnected ? "" : "not connected")
        #expect(format == Release.previous.format && olderReleases == [awaited])
        let session = try #require(openSession(1))
        #expect(change(session, 1, .operate(.allow(newKey))) == .failed(.notSupported))
        #expect(change(session, 2, .operate(.allow(ClientKey(id: 6, name: "plain")))) == .done)
    }

    fileprivate func expectSwitch() throws {
        #expect(run { $0.format == Release.current.format })
        #expect(olderReleases == [])
        let session = try #require(openSession(2))
        #expect(change(session, 1, .operate(.allow(newKey))) == .done)
        #expect(halts.isEmpty)
    }
}

@Suite struct UpgradeTests {
    @Test("The switch waits for an old master, and for an absent one", arguments: [true, false])
    func master(isConnected: Bool) throws {
        let group = try MasterGroup.previous()
        if !isConnected { group.crash(2) }
        group.upgrade(masters: 0..<2, connecting: 0..<3)
        try group.expectWait(for: .master, 3, isConnected: isConnected)
        group.upgrade(masters: 2..<3, connecting: 0..<3)
        try group.expectSwitch()
    }

    @Test(
        "The switch waits for an old chunk server, and for an absent one with sets",
        arguments: [true, false])
    func chunkServer(isConnected: Bool) throws {
        let group = try MasterGroup.previous()
        group.upgrade(masters: 0..<3, connecting: 0..<2)
        if isConnected { group.connect(group.servers[2], as: .previous) }
        try group.expectWait(for: .chunkServer, 3, isConnected: isConnected)
        group.connect(group.servers[2])
        try group.expectSwitch()
    }

    @Test("A chunk server without sets delays the switch only while it may be running")
    func emptyChunkServer() throws {
        let group = MasterGroup(masters: 1, servers: 1)
        let server = group.servers[0]
        group.servers[0].isUp = false
        try group.start(onLogOfFormat: Release.previous.format, [server.registration])
        group.connect(server, as: .previous)
        try group.expectWait(for: .chunkServer, 1, isConnected: true)
        // The server needs a second to find the restarted master.
        group.upgrade(0)
        #expect(group.run { $0.leader != nil })
        group.run(milliseconds: 1_000)
        #expect(group.format == Release.previous.format)
        try group.expectSwitch()
    }

    @Test("A new cell starts with the current format and with journals, even without one master")
    func newCell() throws {
        let group = MasterGroup(masters: 3)
        // The first election needs every master (M18), so each one only loses a connection.
        for index in 0..<3 {
            let other = MasterID(rawValue: index == 2 ? 1 : 3)
            group.deliver(.disconnected(.master(other)), to: index)
        }
        #expect(group.format == Release.current.format)
        let opened = group.change(.none, 0, .openSession(nonce: 1, label: "test"))
        guard case .session(let session, _)? = opened else { throw FileError.io }
        let directory = Creation(
            parent: .root, name: [100], kind: .directory, mode: 0o755, isHeld: true)
        guard case .created(let made, _)? = group.change(session, 1, .create(directory)) else {
            throw FileError.io
        }
        let obstacle = group.query(.read(.obstacle(to: .names(of: made.inode))))
        #expect(obstacle == .outcome(.held(session, .names(of: made.inode))))
    }

    @Test("An older log is raised before any client is served", arguments: UInt16(0)...4)
    func olderLog(format: UInt16) throws {
        let group = MasterGroup(masters: 1, servers: 1)
        let server = group.servers[0]
        group.servers[0].isUp = false
        let set = Command.Action.createSet(members: [server.disk], primary: server.disk)
        try group.start(onLogOfFormat: format, [server.registration, set])
        // The disk completes one round of operations between two requests.
        let request = MetadataRequest(session: .none, query: .read(.format))
        for number in 1_000..<2_000 as Range<UInt64> {
            for hangs in [false, true] { group.hang(0, hangs) }
            group.deliver(request.frame(request: number), from: .client(.init(rawValue: 1)), to: 0)
            group.run(milliseconds: 1)
        }
        group.hang(0, false)
        let answers = group.replies.values.filter {
            if case .notLeader = $0 { false } else { true }
        }
        #expect(Set(answers) == [.outcome(.retry), .format(Release.previous.format)])
        group.connect(server)
        try group.expectSwitch()
    }
}
