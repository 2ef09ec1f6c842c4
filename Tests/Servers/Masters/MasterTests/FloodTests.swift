// A quiet tenant beside one that fills the leader's queues (S16).

import Base
import FileTree
import Master
import Node
import Testing
import Wire

/// A leader with a quiet client, and a client key with many sessions.
private struct Flood {
    private static let firstID: UInt64 = 1_000_000
    let group = MasterGroup(masters: 1, servers: 3)
    let owner: SessionID
    private let quiet: SessionID
    private var flooders: [SessionID] = []

    init() throws {
        let group = group
        group.run(milliseconds: 11_000)
        let owner = try #require(group.openSession(1))
        self.owner = owner
        quiet = try #require(group.openSession(2))
        let key = ClientKey(id: 5, name: "flood")
        #expect(group.change(owner, 1, .operate(.allow(key))) == .done)
        group.keyID = 5
        for nonce in 10..<74 as Range<UInt64> {
            flooders.append(try #require(group.openSession(nonce)))
        }
        group.keyID = 0
    }

    /// Delivers the flood and then the quiet client's request in one turn. Returns the outcomes;
    /// nil stands for a request that still waits.
    func run(count: Int, _ request: (SessionID, Int) -> MetadataRequest)
        -> (flood: [Outcome?], quiet: Outcome?)
    {
        for index in 0...count {
            let session = index == count ? quiet : flooders[index % flooders.count]
            let connection = ConnectionID(rawValue: 1_000 + session.rawValue)
            if index < flooders.count { group.deliver(.clientKey(connection, key: 5), to: 0) }
            let frame = request(session, index).frame(request: Self.firstID + UInt64(index))
            group.deliver(frame, from: .client(connection), to: 0)
        }
        group.run(milliseconds: 20)
        let outcomes = (0...count).map { index -> Outcome? in
            guard let reply = group.replies[Self.firstID + UInt64(index)] else { return nil }
            guard case .outcome(let outcome) = reply else { return .done }
            return outcome
        }
        return (Array(outcomes.dropLast()), outcomes[count])
    }

    func makeDirectory(isDelegated: Bool) throws -> InodeID {
        let creation = Creation(
            parent: .root, name: [65], kind: .directory, mode: 0o777, isHeld: isDelegated)
        guard case .created(let made, _)? = group.change(owner, 2, .create(creation)) else {
            throw FileError.io
        }
        return made.inode
    }
}

@Suite struct FloodTests {
    private func request(_ change: Change, _ session: SessionID, _ index: Int) -> MetadataRequest {
        let number = RequestNumber(rawValue: UInt64(index) + 1)
        return MetadataRequest(
            session: session, number: number, firstIncomplete: number, change: change)
    }
    private func creation(_ name: Int, in directory: InodeID) -> Change {
        .create(Creation(parent: directory, name: Array("\(name)".utf8), kind: .fifo, mode: 0o644))
    }

    @Test("A change is admitted beside a flood, and waits for only one of its changes")
    func changes() throws {
        let cell = try Flood()
        let directory = try cell.makeDirectory(isDelegated: false)
        // Only the first creation of a name succeeds, and all but the first request use one name.
        let (flood, quiet) = cell.run(count: 8_200) {
            request(creation(min($1, 1), in: directory), $0, $1)
        }
        #expect(quiet?.isSuccess == true && flood[0]?.isSuccess == true)
        #expect(flood[1] == .failed(.exists) && flood[5_000] == .failed(.exists))
        #expect(flood[6_000] == .failed(.busy))
    }

    @Test("A tenant that has filled its share of the queue can still renew its sessions (M24)")
    func renewals() throws {
        let cell = try Flood()
        let directory = try cell.makeDirectory(isDelegated: false)
        let (flood, _) = cell.run(count: 6_400) {
            request($1 < 6_336 ? creation(0, in: directory) : .renewSession, $0, $1)
        }
        #expect(flood[6_335] == .failed(.busy))
        #expect(flood[6_336...].allSatisfy { if case .orphans? = $0 { true } else { false } })
    }

    @Test("A query is admitted beside a flood, and the next turn has room again")
    func queries() throws {
        let cell = try Flood()
        for count in [8_200, 100] {
            let (flood, quiet) = cell.run(count: count) { session, _ in
                MetadataRequest(session: session, query: .read(.lookup(parent: .root, name: [66])))
            }
            #expect(quiet != nil && quiet != .failed(.busy))
            #expect(flood.contains(.failed(.busy)) == (count > 100))
        }
    }

    @Test("Deferred requests keep their client key after their connection has closed")
    func deferredRequests() throws {
        let group = MasterGroup(masters: 1, servers: 3) { $0.queriesPerTurn = 1 }
        group.run(milliseconds: 11_000)
        let owner = try #require(group.openSession(1))
        #expect(group.change(owner, 1, .operate(.allow(ClientKey(id: 5, name: "flood")))) == .done)
        let (connection, numbers) = (ConnectionID(rawValue: 1_000), 1_000..<1_100 as Range<UInt64>)
        group.deliver(.clientKey(connection, key: 5), to: 0)
        group.run(milliseconds: 1)
        for number in numbers {
            let request = MetadataRequest(session: .none, query: .admin(.operations))
            group.deliver(request.frame(request: number), from: .client(connection), to: 0)
        }
        group.deliver(.disconnected(.client(connection)), to: 0)
        group.run(milliseconds: 200)
        #expect(Set(numbers.compactMap { group.replies[$0] }) == [.outcome(.failed(.notPermitted))])
    }

    @Test("A request is parked beside a flood of parked requests")
    func parking() throws {
        let cell = try Flood()
        let directory = try cell.makeDirectory(isDelegated: true)
        let (flood, quiet) = cell.run(count: 4_100) { session, _ in
            MetadataRequest(session: session, query: .read(.lookup(parent: directory, name: [66])))
        }
        #expect(quiet == nil && flood[2_000] == nil && flood[3_000] == .retry)
    }
}
