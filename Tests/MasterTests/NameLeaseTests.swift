// Name leases (K27) and registered opens (K13), with requests that are late or resent.

import Base
import Master
import Node
import Testing
import Wire

@Suite struct NameLeaseTests {
    private let group: MasterGroup
    private let sessions: [SessionID]
    private let file: InodeID
    private let term: UInt64

    init() throws {
        (group, sessions, file) = try MasterGroup.withFile()
        term = try group.watch(sessions[1], id: 1_000_009)
    }

    /// Requests the lease of the absent name "2". Returns whether it is granted.
    private func lease(number: UInt64, nextChange: UInt64 = 1) -> Bool {
        let lease = LeaseRequest(
            directory: .root, name: [0x31], number: number, leader: term, names: 0, isWalk: false)
        var request = NameRequest(lease, nextChange: RequestNumber(rawValue: nextChange))
        request.following = [[0x32]]
        return if case .named? = group.query(.resolve(request), sessions[1]) { true } else { false }
    }
    private func create(by session: SessionID, number: UInt64) throws -> Bool {
        let creation = Creation(parent: .root, name: [0x32], kind: .fifo, mode: 0o644)
        let change = RequestNumber(rawValue: number)
        let request = MetadataRequest(
            session: session, number: change, firstIncomplete: change, change: .create(creation))
        group.deliver(
            request.frame(request: 1_000_001), from: .client(ConnectionID(rawValue: 77)),
            to: try #require(group.leader))
        group.run(milliseconds: 20)
        return try #require(group.replies[1_000_001]) != .outcome(.retry)
    }

    @Test("The holder's create needs a recall only if it predates the lease", arguments: [4, 5])
    func ownCreate(number: Int) throws {
        #expect(lease(number: 1, nextChange: 5))
        #expect(try create(by: sessions[1], number: UInt64(number)) == (number == 5))
    }

    @Test("Neither a late return nor a new grant ends a name lease or its recall")
    func lateRequests() throws {
        #expect(lease(number: 2))
        _ = group.query(.unshare([.root], through: 1), sessions[1])
        #expect(try !create(by: sessions[0], number: 2))
        #expect(!lease(number: 3))
        let whole = group.query(.share(.root, number: 4, leader: term), sessions[1])
        #expect(whole == .outcome(.held(.none, .names(of: .root))))
        _ = group.query(.unshare([.root], through: 4), sessions[1])
        #expect(try create(by: sessions[0], number: 2))
    }

    @Test("An open that is resent after a disconnect counts once")
    func resentOpen() throws {
        let (leader, peer) = (try #require(group.leader), Peer.client(ConnectionID(rawValue: 77)))
        _ = group.query(.close(file), sessions[0])
        let request = MetadataRequest(session: sessions[1], query: .open(file))
        group.deliver(request.frame(request: 1_000_001), from: peer, to: leader)
        group.deliver(.disconnected(peer), to: leader)
        for query in [MetadataQuery.open(file), .close(file)] {
            _ = group.query(query, sessions[1])
        }
        let removal = Change.unlink(parent: .root, name: Array("file".utf8), holders: [])
        #expect(group.change(sessions[0], 2, removal) == .done)
        #expect(group.query(.attributes(file), sessions[1]) == .outcome(.failed(.stale)))
    }
}
