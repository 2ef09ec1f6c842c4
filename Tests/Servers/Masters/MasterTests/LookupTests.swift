// Registered opens (K13) that are resent.

import Base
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
