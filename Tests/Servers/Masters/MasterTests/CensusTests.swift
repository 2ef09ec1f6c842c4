// The leader's totals, selections and faults equal those that are computed from the whole map.

import Base
import Master
import Placement
import Supervisor
import Testing
import Wire

extension MasterGroup {
    private func reply(to query: CellQuery) throws -> CellReply {
        guard case .cell(let reply)? = self.query(.admin(.cell(query))) else {
            return try #require(nil as CellReply?, "no reply to \(query)")
        }
        return reply
    }

    fileprivate func wholeMap() -> [SetStatus] {
        var sets: [SetStatus] = []
        while case .map(let page)? = query(.admin(.map(after: sets.last?.id ?? .none))) {
            sets += page.sets
            if page.isLast { break }
        }
        return sets
    }

    /// The identifiers of the selected sets, and the number of requests.
    fileprivate func select(_ selection: SetSelection) throws -> (ids: [SetID], requests: Int) {
        var (ids, requests, cursor) = ([SetID](), 0, SetID?(.none as SetID))
        while let last = cursor,
            case .sets(let page, let next) = try reply(to: .sets(selection, after: last))
        {
            (ids, requests, cursor) = (ids + page.map(\.id), requests + 1, next)
        }
        return (ids, requests)
    }

    /// Compares every query with the map, and returns the conditions of all sets.
    @discardableResult
    fileprivate func checkCensus(
        sourceLocation: SourceLocation = #_sourceLocation
    ) throws -> SetConditions {
        let (map, status) = (wholeMap(), try #require(self.status()))
        let view = ClusterView(
            servers: status.servers.map {
                .init($0.id, at: $0.address, rack: $0.rack, isUp: $0.isUp, isDraining: false)
            },
            disks: status.servers.flatMap { server in
                server.disks.map { .init($0, of: server.id, .ssd) }
            },
            sets: [])
        let check = CellCheck(goal: Redundancy(stored: status.goal), in: view)
        let summary = SetSummary(of: map, goal: Redundancy(stored: status.goal))
        #expect(try reply(to: .summary) == .summary(summary), sourceLocation: sourceLocation)
        let irregular = map.filter(check.isIrregular).map(\.id)
        #expect(try select(.irregular).ids == irregular, sourceLocation: sourceLocation)
        for disk in view.disks.map(\.id) {
            let sets = map.filter { $0.configuration.members.contains(disk) || $0.task?.to == disk }
            #expect(try select(.disk(disk)).ids == sets.map(\.id), sourceLocation: sourceLocation)
        }
        let expected = map.compactMap(check.fault)
        guard case .faults(let faults, next: nil) = try reply(to: .faults(after: .none)) else {
            return try #require(nil as SetConditions?, "the faults fit into one page")
        }
        #expect(faults.map(\.set) == expected.map(\.set), sourceLocation: sourceLocation)
        #expect(
            faults.map(\.conditions) == expected.map(\.conditions), sourceLocation: sourceLocation)
        return SetConditions(rawValue: faults.reduce(0) { $0 | $1.conditions })
    }

    fileprivate func store(_ bytes: UInt64) {
        for index in servers.indices {
            for set in servers[index].sets.keys {
                servers[index].sets[set]?.prepared = RecordNumber(rawValue: 5)
                servers[index].sets[set]?.stored = bytes
            }
        }
        run(milliseconds: 300)
    }
    fileprivate var operations: CellOperations? {
        if case .operations(let operations)? = query(.admin(.operations)) {
            operations
        } else {
            nil
        }
    }
}

@Suite struct CensusTests {
    @Test("The census follows writes, a failure, the repair, stray replicas and a new leader")
    func lifeCycle() throws {
        let group = MasterGroup(masters: 1, servers: 5, repairDelay: .seconds(6))
        group.run(milliseconds: 11_000)
        group.store(1 << 20)
        #expect(try group.checkCensus().isEmpty && group.select(.irregular).ids.isEmpty)
        group.store(3 << 20)
        try group.checkCensus()

        let affected = try group.select(.disk(group.servers[0].disk)).ids
        group.servers[0].isUp = false
        group.run(milliseconds: 4_000)
        #expect(try group.checkCensus() == .underReplicated)
        #expect(try !affected.isEmpty && group.select(.irregular).ids == affected)
        let waiting = try #require(group.operations)
        #expect(waiting.repairBytes == UInt64(affected.count) * 3 << 20)
        #expect((1...6).contains(waiting.repairWait))

        group.run(milliseconds: 10_000)
        #expect(try group.checkCensus().isEmpty)
        #expect(group.operations?.repairBytes == 0 && group.operations?.repairWait == 0)
        group.servers[0].isUp = true
        group.run(milliseconds: 1_000)
        #expect(try group.checkCensus().isEmpty && group.select(.irregular).ids == affected)

        group.crash(0)
        group.start(0)
        group.run(milliseconds: 3_000)
        try group.checkCensus()
        for index in group.servers.indices { group.servers[index].isUp = false }
        group.run(milliseconds: 3_000)
        #expect(try group.checkCensus().isSuperset(of: [.unavailable, .notServing]))
    }

    @Test(
        "Sets on one host become misplaced when another host appears, although they do not change")
    func misplaced() throws {
        let group = MasterGroup(masters: 1, servers: 4)
        for index in 0..<3 { group.servers[index].machine = "shared" }
        // The leader's moves must not finish during the comparison.
        for index in 0..<3 { group.servers[index].finishesFills = false }
        group.servers[3].isUp = false
        group.run(milliseconds: 11_000)
        #expect(try group.checkCensus().isEmpty && group.select(.irregular).ids.isEmpty)
        group.servers[3].isUp = true
        #expect(group.run { $0.status()?.servers.count(where: \.isUp) == 4 })
        group.run(milliseconds: 1_000)
        #expect(try group.checkCensus().contains(.misplaced))
    }

    @Test("A full member leaves the set that a writer waits for, and no other set (C41)")
    func fullMemberMoves() throws {
        let group = MasterGroup(masters: 1, servers: 4)
        group.run(milliseconds: 11_000)
        group.store(1 << 20)
        let disk = group.servers[0].disk
        func onDisk() -> [SetID] {
            group.wholeMap().filter { $0.configuration.members.contains(disk) }.map(\.id)
        }
        let sets = onDisk()
        try #require(sets.count > 1)
        group.servers[0].refusesData = true
        group.run(milliseconds: 2_000)
        let reply = group.query(.read(.volume(.spaceWaitIn(sets[0]))))
        #expect(reply == .volume(.spaceWait(seconds: 300)))
        group.run(milliseconds: 3_000)
        #expect(onDisk().filter(sets.contains) == Array(sets.dropFirst()))
        // The refusal may precede the move, so the writer must try again.
        #expect(group.query(.read(.volume(.spaceWaitIn(sets[0])))) == reply)
        #expect(group.wholeMap().allSatisfy { $0.configuration.members.count == 3 })
    }

    @Test("A replica that fills each disk does not go round, so its writer gets an answer (C41)")
    func fullMemberStops() throws {
        let group = MasterGroup(masters: 1, servers: 4)
        group.run(milliseconds: 11_000)
        group.store(1 << 20)
        let set = try #require(group.wholeMap().first).id
        var answers: [MetadataReply?] = []
        for _ in 0..<4 {
            let members = group.wholeMap().first { $0.id == set }?.configuration.members ?? []
            for index in group.servers.indices {
                group.servers[index].refusesData = members.contains(group.servers[index].disk)
            }
            group.run(milliseconds: 1_500)
            answers.append(group.query(.read(.volume(.spaceWaitIn(set)))))
            group.run(milliseconds: 3_000)
        }
        #expect(answers == [300, 0, 0, 0].map { .volume(.spaceWait(seconds: $0)) })
    }

    @Test("The leader moves a misplaced replica to a new host by itself, and only one (C33)")
    func misplacedReplicaMoves() throws {
        let group = MasterGroup(masters: 1, servers: 4)
        for index in 0..<3 { group.servers[index].machine = "shared" }
        group.servers[3].isUp = false
        group.run(milliseconds: 11_000)
        group.store(1 << 20)
        let (sets, disk) = (Set(group.wholeMap().map(\.id)), group.servers[3].disk)
        func configurations() -> [SetConfiguration] {
            group.wholeMap().map(\.configuration).filter { sets.contains($0.set) }
        }
        try #require(!sets.isEmpty)
        group.servers[3].isUp = true
        let haveMoved = group.run { _ in
            configurations().allSatisfy { $0.members.count == 3 && $0.members.contains(disk) }
        }
        #expect(haveMoved)
        let members = configurations().map(\.members)
        group.run(milliseconds: 3_000)
        #expect(configurations().map(\.members) == members)
    }

    @Test("Named sets arrive in one request, without unknown ones or duplicates")
    func named() throws {
        let group = MasterGroup(masters: 1, servers: 3)
        group.run(milliseconds: 3_000)
        let ids = group.wholeMap().map(\.id)
        let found = try group.select(.named([ids[1], SetID(rawValue: .max), ids[0], ids[1]]))
        #expect(found.ids == [ids[0], ids[1]] && found.requests == 1)
        #expect(
            group.query(.admin(.map(after: SetID(rawValue: .max))))
                == .map(SetMap(sets: [], isLast: true)))
    }
}
