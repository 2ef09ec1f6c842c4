// Requests that wait at the leader (K23), and the pauses of contended directories.

import Base
import FileTree
import Master
import Node
import Testing
import Wire

extension MasterGroup {
    /// Sends an extended request. Its reply arrives under `id`.
    fileprivate func send(
        _ change: Change, _ session: SessionID, _ number: UInt64, id: UInt64
    ) throws {
        let number = RequestNumber(rawValue: number)
        let request = MetadataRequest(
            session: session, number: number, firstIncomplete: number, change: change)
        deliver(
            request.frame(request: 1_000_000 + id),
            from: .client(ConnectionID(rawValue: session.rawValue + 1)), to: try #require(leader))
        run(milliseconds: 10)
    }
    fileprivate func outcome(_ id: UInt64) -> Outcome? { replies[1_000_000 + id]?.plainOutcome }
    /// Creates a directory that is delegated to the session.
    fileprivate func makeDelegated(_ session: SessionID, _ number: UInt64) throws -> InodeID {
        let creation = Creation(
            parent: .root, name: Array("own".utf8), kind: .directory, mode: 0o755, isHeld: true)
        guard case .created(let made, _)? = change(session, number, .create(creation)) else {
            throw FileError.io
        }
        return made.inode
    }
}

@Suite struct ParkingTests {
    private func creation(in directory: InodeID) -> Change {
        .create(Creation(parent: directory, name: Array("x".utf8), kind: .fifo, mode: 0o644))
    }

    @Test("A parked change waits for a bounded time, and is executed once after the release")
    func parking() throws {
        let (group, sessions, _) = try MasterGroup.withFile()
        let directory = try group.makeDelegated(sessions[0], 2)
        try group.send(creation(in: directory), sessions[1], 1, id: 1)
        group.run(milliseconds: 400)
        #expect(group.outcome(1) == nil)
        group.run(milliseconds: 150)
        #expect(group.outcome(1) == .retry)
        for id in [2, 3] as [UInt64] {
            try group.send(creation(in: directory), sessions[1], 1, id: id)
        }
        try group.send(.unlock([.names(of: directory)]), sessions[0], 3, id: 4)
        group.run(milliseconds: 10)
        #expect(group.outcome(2)?.isSuccess == true && group.outcome(2) == group.outcome(3))
    }

    @Test("A reader that renews its lease at once delays no request", arguments: [false, true])
    func newLease(isDelegation: Bool) throws {
        let (group, sessions, _) = try MasterGroup.withFile()
        let directory = try group.makeDelegated(sessions[0], 2)
        try group.send(.unlock([.names(of: directory)]), sessions[0], 3, id: 2)
        let leader = try group.watch(sessions[1], id: 1_000_009)
        func share(_ number: UInt64) -> MetadataQuery {
            .lease(directory, number: number, leader: leader)
        }
        _ = group.query(share(1), sessions[1])
        let change = isDelegation ? .delegate([directory], names: 10) : creation(in: directory)
        try group.send(change, sessions[0], 4, id: 1)
        group.run(milliseconds: 200)
        #expect(group.outcome(1) == nil)
        for (id, query) in [.session(.unshare([directory], through: 1)), share(2)].enumerated() {
            let request = MetadataRequest(session: sessions[1], query: query)
            group.deliver(
                request.frame(request: 1_000_003 + UInt64(id)),
                from: .client(ConnectionID(rawValue: 9)), to: try #require(group.leader))
        }
        group.run(milliseconds: 20)
        // A delegation is optional, so it yields to the reader.
        let refusal = Outcome.held(.none, .names(of: isDelegation ? .root : directory))
        #expect(group.outcome(isDelegation ? 1 : 4) == refusal)
        if !isDelegation { #expect(group.outcome(1)?.isSuccess == true) }
    }

    @Test("A withdrawn change is never executed")
    func withdrawal() throws {
        let (group, sessions, _) = try MasterGroup.withFile()
        let directory = try group.makeDelegated(sessions[0], 2)
        try group.send(creation(in: directory), sessions[1], 1, id: 1)
        #expect(
            group.query(.session(.withdraw(RequestNumber(rawValue: 1))), sessions[1])
                == .outcome(.done))
        try group.send(.unlock([.names(of: directory)]), sessions[0], 3, id: 2)
        #expect(group.outcome(1) == .failed(.interrupted))
        let lookup = MetadataQuery.read(.lookup(parent: directory, name: Array("x".utf8)))
        #expect(group.query(lookup, sessions[1]) == .outcome(.failed(.notFound)))
    }

    @Test("A lock passes to its waiters in order, in the entry that releases it")
    func handOver() throws {
        let (group, sessions, file) = try MasterGroup.withFile()
        let lock = FileLock(inode: file, flavour: .flock, owner: 7)
        for (id, session) in sessions.enumerated() {
            try group.send(.lock(lock, waits: true), session, 2, id: UInt64(id))
        }
        let leader = try #require(group.leader)
        let before = try #require(group.cores[leader]?.applied.rawValue)
        #expect(group.outcome(0)?.isSuccess == true && group.outcome(1) == nil)
        try group.send(.unlock([lock]), sessions[0], 3, id: 3)
        #expect(group.outcome(1)?.isSuccess == true && group.outcome(2) == nil)
        #expect(group.cores[leader]?.applied.rawValue == before + 1)
    }

    @Test("A waiter that would deadlock is refused")
    func deadlock() throws {
        let (group, sessions, file) = try MasterGroup.withFile()
        let locks = [0, 1].map {
            FileLock(inode: file, flavour: .posix, owner: 7, first: $0, last: $0)
        }
        for index in 0..<2 { try group.send(.lock(locks[index]), sessions[index], 2, id: 9) }
        try group.send(.lock(locks[1], waits: true), sessions[0], 3, id: 1)
        try group.send(.lock(locks[0], waits: true), sessions[1], 3, id: 2)
        #expect(group.outcome(1) == nil && group.outcome(2) == .failed(.deadlock))
    }

    @Test("A directory is delegated again after one recall, but not right after a second")
    func pauses() throws {
        let (group, sessions, _) = try MasterGroup.withFile()
        let directory = try group.makeDelegated(sessions[0], 2)
        let wish = Change.delegate([directory], names: 10)
        func takeAway(from holder: Int, _ number: UInt64) throws {
            try group.send(creation(in: directory), sessions[2], number, id: 1)
            try group.send(.unlock([.names(of: directory)]), sessions[holder], number, id: 2)
        }
        try takeAway(from: 0, 3)
        #expect(group.change(sessions[1], 4, wish) == .delegated([directory]))
        try takeAway(from: 1, 5)
        #expect(group.change(sessions[1], 6, wish) != .delegated([directory]))
        group.run(milliseconds: 150)
        #expect(group.change(sessions[1], 7, wish) == .delegated([directory]))
    }
}
