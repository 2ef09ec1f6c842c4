// What the leader does about the cell as a whole: maintenance, disks that differ.

import Base
import Master
import Testing
import Wire

extension MasterGroup {
    fileprivate func facts() -> CellFacts? {
        guard case .facts(let facts) = query(.admin(.facts)) else { return nil }
        return facts
    }
    fileprivate func operate(
        _ session: SessionID, _ number: UInt64, _ operation: Operation
    ) -> Outcome? { change(session, number, .operate(operation)) }
    fileprivate func members(_ set: SetID) -> [DiskID] {
        guard case .map(let map) = query(.admin(.map(after: SetID(rawValue: 0)))) else { return [] }
        return map.sets.first { $0.id == set }?.configuration.members ?? []
    }
    fileprivate func give(_ set: SetID, stored: UInt64) {
        for index in servers.indices {
            servers[index].sets[set]?.prepared = RecordNumber(rawValue: 5)
            servers[index].sets[set]?.stored = stored
        }
    }
}

@Suite struct FactsTests {

    @Test("No copy is made for a server in maintenance until that is over")
    func maintenance() throws {
        let group = MasterGroup(masters: 1, servers: 4, repairDelay: .seconds(1))
        group.run(milliseconds: 11_000)
        let set = try #require(group.servers[0].views.values.min { $0.set < $1.set })
        group.give(set.set, stored: 1 << 20)
        group.run(milliseconds: 500)
        let session = try #require(group.openSession(1))
        let away = try #require(group.servers.firstIndex { $0.disk == set.backups[0] })
        #expect(group.operate(session, 1, .rest(group.servers[away].id, seconds: 20)) == .done)
        group.servers[away].isUp = false
        group.run(milliseconds: 12_000)
        let left = set.members.filter { $0 != group.servers[away].disk }
        #expect(group.members(set.set) == left)
        let isRepaired = group.run { group in group.members(set.set).count == 3 }
        #expect(isRepaired && !group.members(set.set).contains(group.servers[away].disk))
    }

    @Test("A set that is created during maintenance waits for the server and is not blocked")
    func newSetsInMaintenance() throws {
        let group = MasterGroup(masters: 1, servers: 3, repairDelay: .seconds(1))
        group.run(milliseconds: 3_000)
        let session = try #require(group.openSession(1))
        #expect(group.operate(session, 1, .rest(group.servers[0].id, seconds: 600)) == .done)
        group.servers[0].isUp = false
        group.run(milliseconds: 10_000)
        guard case .map(let map) = group.query(.admin(.map(after: SetID(rawValue: 0)))) else {
            Issue.record("no map")
            return
        }
        #expect(map.sets.contains { $0.configuration.epoch.rawValue == 1 })
        for set in map.sets {
            var left: UInt32 = 0
            if case .absent(let seconds)? = set.task?.waits { left = seconds }
            #expect(left > 580, "\(set)")
        }
    }

    @Test("Disks that differ much are made more equal by the cell itself, unless that is off")
    func balance() throws {
        let group = MasterGroup(masters: 1, servers: 4, balanceBytes: 1 << 30)
        group.run(milliseconds: 3_000)
        let session = try #require(group.openSession(1))
        #expect(group.operate(session, 1, .configure(CellSettings(balance: 0))) == .done)
        for set in group.servers[0].views.keys.sorted() { group.give(set, stored: 2 << 30) }
        group.servers[0].used = 70 << 30
        group.run(milliseconds: 3_000)
        func plan() -> Rebalance? {
            guard case .operations(let operations) = group.query(.admin(.operations)) else {
                return nil
            }
            return operations.rebalance
        }
        #expect(plan() == nil)
        #expect(group.operate(session, 2, .configure(CellSettings(balance: 10))) == .done)
        let isPlanned = group.run { _ in plan() != nil }
        #expect(isPlanned)
        let first = try #require(plan())
        #expect(group.facts()?.ownPlan == first.id)
        #expect(first.moves.allSatisfy { $0.from == group.servers[0].disk })
        // Whoever cancels it gets no other.
        #expect(
            group.operate(session, 3, .setRebalance(id: first.id, .cancelled)) == .done)
        group.run(milliseconds: 3_000)
        #expect(plan()?.id == first.id)
    }
}
