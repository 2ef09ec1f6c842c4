// Directories that clients read from copies of their own: who waits for whom (K17).

import Base
import MasterState
import Node
import Testing
import Wire

@Suite struct DirectoryLeasesTests {
    private static func making(
        _ name: String, _ session: SessionID, _ number: UInt64
    ) -> MetadataRequest {
        let creation = Creation(
            parent: .root, name: Array(name.utf8), kind: .directory, mode: 0o755)
        return MetadataRequest(
            session: session, number: RequestNumber(rawValue: number),
            firstIncomplete: RequestNumber(rawValue: number), change: .create(creation))
    }
    private static func isGranted(_ reply: MetadataReply?) -> Bool {
        if case .granted? = reply { true } else { false }
    }
    private static func isMade(_ reply: MetadataReply?) -> Bool {
        if case .created? = reply?.plainOutcome { true } else { false }
    }

    @Test("A change waits for copies of what it touches, as long as somebody relies on them")
    func waiting() throws {
        let (group, sessions, _) = try MasterGroup.withFile()
        let leader = try group.watch(sessions[1], id: 1_000_001)
        let share = MetadataQuery.lease(.root, number: 1, leader: leader)
        #expect(Self.isGranted(group.query(share, sessions[1])))
        let first = Self.making("first", sessions[0], 2)
        let place = try #require(group.leader)
        #expect(group.ask(first, of: place) == .outcome(.retry))
        group.run(milliseconds: 10)
        #expect(group.replies[1_000_001] == .wanted([], shared: [.root], leader: leader))
        // An older copy that is given back is not the one that is in the way.
        #expect(
            group.query(.session(.unshare([.root], through: 0)), sessions[1]) == .outcome(.done))
        #expect(group.ask(first, of: place) == .outcome(.retry))
        #expect(
            group.query(.session(.unshare([.root], through: 1)), sessions[1]) == .outcome(.done))
        #expect(Self.isMade(group.ask(first, of: place)))

        // One recall does not pause the leases.
        let again = MetadataQuery.lease(.root, number: 2, leader: leader)
        #expect(Self.isGranted(group.query(again, sessions[1])))
        // The copy of a client that is silent counts until its term is over.
        let second = Self.making("second", sessions[0], 3)
        #expect(group.ask(second, of: place) == .outcome(.retry))
        let third = MetadataQuery.lease(.root, number: 3, leader: leader)
        #expect(group.query(third, sessions[1]) == .outcome(.held(.none, .names(of: .root))))
        group.run(milliseconds: 2_200)
        #expect(Self.isMade(group.ask(second, of: place)))
        let watch = MetadataRequest(
            session: sessions[1], query: .session(.wanted(Backlog(), leader: leader)))
        #expect(group.ask(watch) == .wanted([], shared: [.root], leader: leader))
    }

    @Test("A new leader changes nothing until all have heard of it, or rely on no copy any more")
    func leaders() throws {
        for isSilent in [false, true] {
            let (group, sessions, _) = try MasterGroup.withFile()
            let old = try #require(group.leader)
            group.crash(old)
            #expect(group.run { $0.leader != nil && $0.leader != old })
            let place = try #require(group.leader)
            let change = Self.making("new", sessions[0], 2)
            group.deliver(
                change.frame(request: 1_000_009), from: .client(ConnectionID(rawValue: 9)),
                to: place)
            _ = try group.watch(sessions[0], id: 1_000_001)
            _ = try group.watch(sessions[2], id: 1_000_003)
            group.run(milliseconds: 300)
            #expect(group.replies[1_000_009] == nil)
            if isSilent {
                group.run(milliseconds: 2_200)
            } else {
                _ = try group.watch(sessions[1], id: 1_000_002)
                group.run(milliseconds: 50)
            }
            #expect(Self.isMade(group.replies[1_000_009]))
        }
    }
}
