// The replicated policy: seeding, upgrades, master options, clock jumps and the leader's events.

import Base
import Master
import MasterState
import Node
import Testing
import Wire

extension MasterGroup {
    fileprivate func lead(with index: Int) throws {
        run(milliseconds: 500)
        if leader != index {
            _ = query(.admin(.order(.transfer(MasterID(rawValue: UInt16(index + 1))))))
        }
        try #require(run { $0.leader == index })
        run(milliseconds: 500)
    }
    fileprivate func events(_ kinds: CellEvent.Kind...) -> [CellEvent] {
        guard case .events(let events) = query(.admin(.events(after: 0))) else { return [] }
        return events.filter { kinds.contains($0.kind) }
    }
    fileprivate var memberCounts: Set<Int> {
        guard case .map(let map) = query(.admin(.map(after: SetID(rawValue: 0)))) else { return [] }
        return Set(map.sets.map(\.configuration.members.count))
    }
    fileprivate var keyNames: [String] {
        guard case .cell(.keys(let keys)) = query(.firstKeyPage) else { return [] }
        return keys.map(\.name)
    }
    /// A cell of log format 2, which has no policy, with one set of `goal` replicas. Its master now
    /// has the option --goal 1. With `isHostDown`, the last server has left the set. Unless the log
    /// `showsEviction`, it tells only what a later checkpoint would.
    fileprivate static func withoutPolicy(goal: Int, isHostDown: Bool, showsEviction: Bool) throws
        -> MasterGroup
    {
        let group = MasterGroup(masters: 1, servers: 3, goal: 1)
        let members = group.servers.prefix(goal).map(\.disk)
        var set = SetConfiguration(
            set: SetID(rawValue: 1), epoch: Epoch(rawValue: 1), primary: members[0],
            members: members, minMembers: UInt8(min(2, goal)))
        for index in 0..<goal {
            group.servers[index].sets[set.set] = SetReport(
                set: set.set, disk: members[index], epoch: set.epoch,
                prepared: RecordNumber(rawValue: 5), hasRot: false, isServing: index == 0,
                stored: 0, chunks: 0)
            group.servers[index].sets[set.set]?.members = members
        }
        var log = group.servers.map(\.registration)
        let first = isHostDown && !showsEviction ? members.dropLast() : members
        log.append(.createSet(members: first, primary: set.primary, minMembers: set.minMembers))
        if isHostDown {
            group.servers[2].isUp = false
            (set.epoch, set.members) = (Epoch(rawValue: 2), members.dropLast())
            log.append(.changeEpoch(set, incarnations: [1, 1].map(Incarnation.init(rawValue:))))
            for index in 0..<2 {
                group.servers[index].sets[set.set]?.epoch = set.epoch
                group.servers[index].sets[set.set]?.members = set.members
            }
        }
        try group.start(onLogOfFormat: 2, log)
        return group
    }
    /// Creates a key that expires after so many seconds.
    fileprivate func allow(_ name: String, seconds: Int64) throws {
        let session = try #require(openSession(1))
        run(milliseconds: 500)
        let until = Timestamp(nanoseconds: now.nanoseconds) + .seconds(seconds)
        let key = ClientKey(id: 7, name: name, until: until)
        try #require(change(session, 1, .operate(.allow(key))) == .done)
    }
}

@Suite struct PolicyTests {
    @Test("A leader with another --goal keeps the cell's goal and warns", arguments: [1, 5])
    func failover(flag: Int) throws {
        let group = MasterGroup(masters: 3, servers: 3)
        try group.lead(with: 0)
        group.adjust = {
            $0.goal = flag
            $0.explicitOptions = [.goal, .trashHours]
        }
        group.upgrade(1)
        try group.lead(with: 1)
        #expect(group.status()?.goal == 3 && group.memberCounts == [3])
        let warnings = group.logLines.filter { $0.hasPrefix("warning") }
        #expect(warnings.count == 1 && warnings.first?.contains("--goal \(flag)") == true)
    }

    @Test("The operator's goal survives checkpoints and a restart of all masters")
    func setGoal() throws {
        let group = MasterGroup(masters: 3, servers: 3, checkpointEntries: 2)
        let session = try #require(group.openSession(1))
        group.run(milliseconds: 1_000)
        let refusal = Outcome.refused(Refusal(.badSetting, 0))
        #expect(group.change(session, 1, .operate(.setGoal(0))) == refusal)
        #expect(group.change(session, 2, .operate(.setGoal(10))) == refusal)
        #expect(group.change(session, 3, .operate(.setTrashHours(.max))) == refusal)
        #expect(group.change(session, 4, .operate(.setGoal(2))) == .done)
        group.run(milliseconds: 5_000)
        for index in 0..<3 { group.upgrade(index) }
        group.run(milliseconds: 3_000)
        #expect(group.status()?.goal == 2)
        #expect(group.events(.setting).map(\.subject) == [3, 2])
    }

    @Test(
        "An upgrade with a low --goal keeps every replica, even if a host is down meanwhile",
        arguments: [(1, false), (2, false), (3, false), (3, true)])
    func upgrade(goal: Int, isHostDown: Bool) throws {
        let group = try MasterGroup.withoutPolicy(
            goal: goal, isHostDown: isHostDown, showsEviction: false)
        try #require(group.run { !$0.events(.setting).isEmpty })
        #expect(group.status()?.goal == UInt8(isHostDown ? 2 : goal))
        group.servers[2].isUp = true
        group.run(milliseconds: 3_000)
        #expect(group.status()?.goal == UInt8(goal) && group.memberCounts == [goal])
        #expect(group.events(.setting).last?.subject == UInt64(goal))
        #expect(group.servers.allSatisfy { $0.discards.isEmpty })
    }

    @Test("An upgrade recovers the goal from the log if the missing host never returns")
    func upgradeWithoutHost() throws {
        let group = try MasterGroup.withoutPolicy(goal: 3, isHostDown: true, showsEviction: true)
        try #require(group.run { !$0.events(.setting).isEmpty })
        #expect(group.status()?.goal == 3)
    }

    @Test("A master with another --owner has the same root directory as the others")
    func rootOwner() throws {
        let group = MasterGroup(masters: 3)
        try group.lead(with: 0)
        group.adjust = { $0.rootUser = 1_000 }
        group.upgrade(1)
        try group.lead(with: 1)
        #expect(Set(group.cores.map { $0?.stateDigest }).count == 1)
    }

    @Test("A new leader whose clock is ahead neither shortens nor extends the life of a key")
    func clockJump() throws {
        let group = MasterGroup(masters: 3)
        try group.lead(with: 0)
        try group.allow("batch", seconds: 15)
        group.run(milliseconds: 3_000)
        group.wallErrors[1] = .seconds(86_400)
        try group.lead(with: 1)
        try group.lead(with: 2)
        group.run(milliseconds: 5_000)
        #expect(group.keyNames == ["batch"] && group.events(.clockJump).count == 1)
        group.run(milliseconds: 7_000)
        #expect(group.keyNames.isEmpty)
    }

    @Test("A key keeps its remaining time when the date is corrected")
    func correctedDate() throws {
        let group = MasterGroup(masters: 1)
        try group.allow("batch", seconds: 15)
        for seconds in [7_200, 3_600] as [Int64] {
            group.wallErrors[0] = .seconds(seconds)
            group.run(milliseconds: 4_000)
        }
        #expect(group.keyNames == ["batch"] && group.events(.dateCorrected).count == 2)
        group.run(milliseconds: 9_000)
        #expect(group.keyNames.isEmpty)
    }

    @Test("A cell with volumes records a clock jump, so that deleted files do not expire early")
    func clockJumpWithVolumes() throws {
        let group = MasterGroup(masters: 3)
        try group.lead(with: 0)
        let session = try #require(group.openSession(77))
        #expect(group.change(session, 1, .volume(.create(.root))) == .done)
        group.run(milliseconds: 3_000)
        group.wallErrors[1] = .seconds(86_400)
        try group.lead(with: 1)
        group.run(milliseconds: 500)
        #expect(group.events(.clockJump).count == 1)
    }

    @Test("A key expires while the cell is down, and can be renewed until it is revoked")
    func renewal() throws {
        let group = MasterGroup(masters: 1, checkpointEntries: 2)
        try group.allow("batch", seconds: 15)
        group.run(milliseconds: 3_000)
        group.crash(0)
        group.run(milliseconds: 20_000)
        group.start(0)
        group.run(milliseconds: 6_000)
        group.upgrade(0)
        #expect(group.keyNames.isEmpty && group.events(.keyExpired).count == 1)
        let session = try #require(group.openSession(2))
        let renewal = Change.operate(.renewKey("batch", seconds: 1))
        #expect(group.change(session, 1, renewal) == .done && group.keyNames == ["batch"])
        try #require(group.run { $0.keyNames.isEmpty })
        #expect(group.change(session, 2, .operate(.revoke("batch"))) == .done)
        #expect(group.change(session, 3, renewal) == .refused(Refusal(.unknownKey, 0)))
    }

    @Test("A master's failure and return are one event each, whichever master leads")
    func masterEvents() throws {
        let group = MasterGroup(masters: 3)
        try #require(group.openSession(1) != nil)
        try group.lead(with: 0)
        group.crash(2)
        group.run(milliseconds: 3_000)
        try group.lead(with: 1)
        group.run(milliseconds: 3_000)
        group.start(2)
        group.run(milliseconds: 1_000)
        let events = group.events(.masterDown, .masterUp, .noQuorum, .quorumRestored)
        #expect(events.map(\.kind) == [.masterDown, .masterUp])
        #expect(events.allSatisfy { $0.subject == 3 })
    }

    @Test("An outage is recorded with its duration", arguments: [[1, 2], [0, 1], [0, 1, 2]])
    func outage(stopped: [Int]) throws {
        let group = MasterGroup(masters: 3)
        try #require(group.openSession(1) != nil)
        try group.lead(with: 0)
        for index in stopped { group.crash(index) }
        group.run(milliseconds: 10_000)
        for index in stopped { group.start(index) }
        group.run(milliseconds: 4_000)
        let events = group.events(.noQuorum, .quorumRestored)
        #expect(events.count == 1 && events.allSatisfy { (9...14).contains($0.subject) })
    }

    @Test("A key rotation starts with the first server that has two keys and ends with the last")
    func rotation() throws {
        let group = MasterGroup(masters: 1, servers: 3)
        try group.lead(with: 0)
        func show(keys: [UInt8], peers: Set<Peer>) -> [CellEvent.Kind] {
            var seen = NodeSurroundings(space: DiskSpace(free: 1 << 40), connections: .init())
            seen.keys = keys.compactMap { CellKey(bytes: [UInt8](repeating: $0, count: 32)) }
            seen.rotatingPeers = peers
            group.deliver(.surroundings(seen), to: 0)
            group.run(milliseconds: 6_000)
            return group.events(.rotationStarted, .rotationFinished).map(\.kind)
        }
        #expect(show(keys: [2, 1], peers: []) == [.rotationStarted])
        #expect(show(keys: [2], peers: [.server(group.servers[1].id)]) == [.rotationStarted])
        #expect(show(keys: [2], peers: []) == [.rotationStarted, .rotationFinished])
    }
}
