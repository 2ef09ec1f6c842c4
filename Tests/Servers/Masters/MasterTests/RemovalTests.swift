// Servers that go for good, and the space of their copies: what the leader refuses, what it does by
// itself, and what it says of those that are down.

import Base
import Master
import Node
import Testing
import Wire

extension MasterGroup {
    fileprivate var map: [SetStatus] {
        guard case .map(let map) = query(.admin(.map(after: SetID(rawValue: 0)))) else { return [] }
        return map.sets
    }
    fileprivate var operations: CellOperations? {
        guard case .operations(let status) = query(.admin(.operations)) else { return nil }
        return status
    }
    fileprivate func server(_ index: Int) -> ServerStatus? {
        status()?.servers.first { $0.id == servers[index].id }
    }
    fileprivate func operate(
        _ session: SessionID, _ number: UInt64, _ operation: Operation
    ) -> Refusal.Cause? {
        switch change(session, number, .operate(operation)) {
        case .done: return nil
        case .refused(let refusal): return refusal.cause
        case let other:
            Issue.record("\(operation): \(String(describing: other))")
            return nil
        }
    }
    /// Files in every set, and their bytes on every member.
    fileprivate static func withFiles(
        servers: Int, masters: Int = 1, repairDelay: Interval = .seconds(20),
        adjust: @escaping (inout MasterConfiguration) -> Void = { _ in }
    ) throws -> (MasterGroup, SessionID) {
        let group = MasterGroup(
            masters: masters, servers: servers, repairDelay: repairDelay, adjust: adjust)
        group.run(milliseconds: 12_000)
        let session = try #require(group.openSession(1))
        for number in 1...60 as ClosedRange<UInt64> {
            _ = try #require(group.create(session, number, "file\(number)"))
        }
        for server in group.servers.indices {
            for set in group.servers[server].sets.keys {
                group.servers[server].sets[set]?.prepared = RecordNumber(rawValue: 5)
                group.servers[server].sets[set]?.stored = 1 << 20
            }
        }
        group.run(milliseconds: 500)
        return (group, session)
    }
}

@Suite struct RemovalTests {
    @Test("A server that only reboots is not removed: sets lack what it has; --force does it")
    func reboot() throws {
        let (group, session) = try MasterGroup.withFiles(servers: 4)
        let gone = group.servers[1].id
        group.servers[1].isUp = false
        group.run(milliseconds: 5_000)
        // No set has a member there any more, but all of them lack a copy.
        #expect(group.map.allSatisfy { !$0.configuration.members.contains(group.servers[1].disk) })
        #expect(group.server(1)?.neededBy != nil)
        #expect(group.operate(session, 100, .removeServer(gone)) == .mayBeNeeded)
        let gentle = Operation.together([.removeServer(gone)], isForced: false)
        #expect(group.operate(session, 101, gentle) == .mayBeNeeded)
        #expect(group.server(1) != nil)

        // Its copies are made elsewhere: now it can go.
        group.run(milliseconds: 30_000)
        #expect(group.server(1)?.neededBy == nil)
        let later = try #require(group.openSession(2))
        #expect(group.operate(later, 1, gentle) == nil)
        #expect(group.server(1) == nil)

        let (other, user) = try MasterGroup.withFiles(servers: 4)
        other.servers[1].isUp = false
        other.run(milliseconds: 5_000)
        let forced = Operation.together([.removeServer(other.servers[1].id)], isForced: true)
        #expect(other.operate(user, 100, forced) == nil)
        #expect(other.server(1) == nil)
    }

    @Test("A new leader, which never heard of the server, does not let it go either")
    func newLeader() throws {
        let (group, session) = try MasterGroup.withFiles(servers: 4, masters: 3)
        group.servers[1].isUp = false
        group.run(milliseconds: 5_000)
        group.crash(try #require(group.leader))
        try #require(group.run { $0.leader != nil })
        group.run(milliseconds: 4_000)
        let remove = Operation.removeServer(group.servers[1].id)
        #expect(group.operate(session, 100, remove) == .mayBeNeeded)
        let status = try #require(group.server(1))
        // It knows since when all the same: the log says when the server's disk left its sets.
        #expect(!status.isSilentLonger && (8...14).contains(status.silence))
    }

    @Test("A stray replica is needed as soon as a member is down, even before the set's review")
    func beforeReview() throws {
        let (group, _) = try MasterGroup.withFiles(servers: 4, repairDelay: .seconds(2)) {
            $0.smallCellDisks = 0
        }
        group.servers[1].isUp = false
        group.run(milliseconds: 20_000)
        try #require(group.server(1)?.neededBy == nil)
        let session = try #require(group.openSession(2))
        group.servers[2].isUp = false
        group.deliver(.disconnected(.server(group.servers[2].id)), to: 0)
        #expect(group.operate(session, 1, .removeServer(group.servers[1].id)) == .mayBeNeeded)
    }

    @Test("Two servers that hold the last copies of something go neither together nor alone")
    func two() throws {
        let (group, session) = try MasterGroup.withFiles(servers: 5)
        for index in 1...2 { group.servers[index].isUp = false }
        group.run(milliseconds: 5_000)
        let gone = group.servers[1...2].map { Operation.removeServer($0.id) }
        #expect(group.operate(session, 100, .together(gone, isForced: false)) == .mayBeNeeded)
        #expect(group.operate(session, 101, gone[0]) == .mayBeNeeded)
    }

    @Test("A lost server is forgotten when another has its place and its copies are elsewhere")
    func replaced() throws {
        let (group, _) = try MasterGroup.withFiles(servers: 3, repairDelay: .seconds(5))
        var new = FakeServer(id: ServerID(rawValue: 9))
        new.place = group.servers[1].id
        let old = group.servers[1].id
        group.servers[1] = new
        group.run(milliseconds: 4_000)
        let both = try #require(group.status()).servers
        #expect(both.contains { $0.id == old } && both.contains { $0.id == new.id })
        group.run(milliseconds: 25_000)
        let left = try #require(group.status()).servers.map(\.id)
        #expect(!left.contains(old) && left.contains(new.id))
        #expect(group.map.allSatisfy { $0.configuration.members.count == 3 })
    }

    @Test("A server that is down and has no successor stays known")
    func kept() throws {
        let (group, _) = try MasterGroup.withFiles(servers: 4, repairDelay: .seconds(5))
        group.servers[1].isUp = false
        group.run(milliseconds: 30_000)
        let status = try #require(group.server(1))
        #expect(status.neededBy == nil && !status.isSilentLonger)
        #expect((29...31).contains(status.silence))
    }
    @Test("A removed server is told so")
    func removed() throws {
        let group = MasterGroup(masters: 1, servers: 4)
        group.run(milliseconds: 8_000)
        let session = try #require(group.openSession(1))
        group.servers[3].isUp = false
        group.run(milliseconds: 4_000)
        let gone = Operation.together([.removeServer(group.servers[3].id)], isForced: true)
        #expect(group.change(session, 1, .operate(gone)) == .done)
        #expect(group.servers.allSatisfy { !$0.isRemoved })
        group.servers[3].isUp = true
        group.run(milliseconds: 1_000)
        #expect(group.servers.map(\.isRemoved) == [false, false, false, true])
    }
}

@Suite struct TogetherTests {
    @Test("Several operations are carried out all, or none")
    func drain() throws {
        let (group, session) = try MasterGroup.withFiles(servers: 4)
        func drain(_ indices: [Int], _ isDraining: Bool = true) -> Operation {
            .together(
                indices.map { .drain(group.servers[$0].id, isDraining: isDraining) },
                isForced: false)
        }
        #expect(group.operate(session, 100, drain([0, 1])) == .tooFewDisks)
        #expect(group.operations?.draining == [])
        #expect(group.operate(session, 101, drain([0])) == nil)
        #expect(group.operations?.draining == [group.servers[0].id])
        let unknown = Operation.drain(ServerID(rawValue: 77), isDraining: false)
        let undrain = Operation.drain(group.servers[0].id, isDraining: false)
        let mixed = Operation.together([undrain, unknown], isForced: false)
        #expect(group.operate(session, 102, mixed) == .unknownServer)
        #expect(group.operations?.draining == [group.servers[0].id])
        #expect(group.operate(session, 103, drain([0], false)) == nil)
        #expect(group.operations?.draining == [])
    }
}

@Suite struct EmptyTrashTests {
    /// Sets whose member on the server left by a failure, and is back with what it had.
    private func withTrash() throws -> (MasterGroup, SessionID) {
        let (group, session) = try MasterGroup.withFiles(servers: 4, repairDelay: .seconds(3))
        group.servers[1].isUp = false
        group.run(milliseconds: 15_000)
        group.servers[1].isUp = true
        group.run(milliseconds: 3_000)
        try #require(!strays(group).isEmpty && group.servers[1].discards.isEmpty)
        return (group, session)
    }
    private func strays(_ group: MasterGroup) -> [SetID] {
        let disk = group.servers[1].disk
        return group.map.filter { set in
            !set.configuration.members.contains(disk)
                && set.copies.contains { $0.disk == disk && $0.stored > 0 }
        }.map(\.id)
    }

    @Test("Former copies are kept, and emptied when an operator says so")
    func empty() throws {
        let (group, session) = try withTrash()
        #expect(group.operate(session, 100, .emptyTrash) == nil)
        group.run(milliseconds: 2_000)
        #expect(strays(group).isEmpty && !group.servers[1].discards.isEmpty)
    }

    @Test("What a drained server had is emptied at once, also where a member left by a failure")
    func drained() throws {
        let (group, session) = try withTrash()
        let drain = Operation.drain(group.servers[1].id, isDraining: true)
        #expect(group.operate(session, 100, drain) == nil)
        group.run(milliseconds: 10_000)
        #expect(strays(group).isEmpty)
    }
}

@Suite struct PatienceTests {
    @Test("Sets that were made with too few members get the others when there is a place")
    func small() throws {
        let group = MasterGroup(masters: 1, servers: 3)
        group.servers[2].isUp = false
        group.run(milliseconds: 8_000)
        let small = group.map.filter { $0.configuration.members.count == 2 }.map(\.id)
        try #require(!small.isEmpty)
        group.servers[2].isUp = true
        // Nobody left them: there is no disk to wait for.
        group.run(milliseconds: 5_000)
        #expect(group.map.allSatisfy { $0.configuration.members.count == 3 })
    }

    @Test("Sets say how long they have not served, and copies how long they wait")
    func idle() throws {
        let (group, _) = try MasterGroup.withFiles(servers: 3)
        #expect(group.map.allSatisfy { $0.isServing && $0.idle == 0 })
        #expect(try #require(group.operations).leading > 10)
        // Two of three are down: nothing can be written until one is back.
        for index in 1...2 { group.servers[index].isUp = false }
        group.run(milliseconds: 8_000)
        #expect(group.map.allSatisfy { !$0.isServing && (5...8).contains($0.idle) })
        group.servers[1].isUp = true
        group.run(milliseconds: 5_000)
        #expect(group.map.allSatisfy { $0.isServing && $0.idle == 0 })
        let wait = try #require(group.operations).repairWait
        #expect((10...20).contains(wait))
        for set in group.map {
            guard case .absent(let seconds)? = set.task?.waits else {
                Issue.record("\(String(describing: set.task))")
                continue
            }
            #expect(seconds <= wait)
        }
    }
}
