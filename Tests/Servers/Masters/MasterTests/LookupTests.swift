// What the leader knows of open files (K13), after a resent request and after an election.

import Base
import FileTree
import Master
import Node
import Testing
import Wire

@Suite struct LookupTests {
    private let group: MasterGroup
    private let sessions: [SessionID]
    private let file: InodeID

    init() throws {
        (group, sessions, file) = try MasterGroup.withFile()
        _ = try group.watch(sessions[1], id: 1_000_009)
    }

    @Test(
        "A new leader freezes no staged file while a silent session may write to it (V34)",
        arguments: [false, true])
    func silentWriter(changesLeader: Bool) throws {
        #expect(group.change(sessions[0], 2, .volume(.create(.root))) == .done)
        if changesLeader { group.crash(try #require(group.leader)) }
        let publisher = try #require(group.openSession(4))
        group.run(milliseconds: 3_000)
        let staged = try #require(group.create(publisher, 1, "staged")).inode
        func hasWritableChunk() throws -> Bool {
            let reply = group.query(.read(.layout(staged, first: 0, count: 1)), publisher)
            guard case .layout(let layout)? = reply?.plainOutcome else { throw FileError.io }
            return !layout.chunks.isEmpty
        }
        #expect(try hasWritableChunk())
        let publication = Publication(
            parent: .root, user: 0, group: 0, name: [112], attribute: Array("user.tag".utf8),
            size: 100, freezes: true, staged: NamePlace(parent: .root, name: Array("staged".utf8)))
        let end = FileEnd(inode: staged, end: 100, truncation: 0, modified: .zero)
        let outcome = group.change(publisher, 2, .publish(Publishing(publication, file: end)))
        #expect(outcome?.isSuccess == true)
        #expect(try hasWritableChunk() == changesLeader)
    }

    @Test("An open that is resent after a disconnect counts once")
    func resentOpen() throws {
        let (leader, peer) = (try #require(group.leader), Peer.client(ConnectionID(rawValue: 77)))
        _ = group.query(.session(.close(file)), sessions[0])
        let request = MetadataRequest(session: sessions[1], query: .session(.open(file)))
        group.deliver(request.frame(request: 1_000_001), from: peer, to: leader)
        group.deliver(.disconnected(peer), to: leader)
        for query in [MetadataQuery.session(.open(file)), .session(.close(file))] {
            _ = group.query(query, sessions[1])
        }
        let removal = Change.unlink(parent: .root, name: Array("file".utf8), holders: [])
        #expect(group.change(sessions[0], 2, removal) == .done)
        #expect(group.query(.read(.attributes(file)), sessions[1]) == .outcome(.failed(.stale)))
    }
}
