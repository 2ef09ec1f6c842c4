// The supervisor alone. Its proposals are applied at once, without Paxos, a log or a master.

import Base
import MasterState
import Supervisor
import Testing
import Wire

private final class SupervisedCell {
    private static let setBytes: UInt64 = 4 << 30

    var servers = (1...4).map { FakeServer(id: ServerID(rawValue: $0)) }
    private var context: MasterContext
    private var supervisor: Supervisor
    private var slot = Slot.none

    init() {
        var options = SupervisorOptions(goal: 3, repairDelay: .seconds(10), trashTime: .seconds(1))
        (options.balancePause, options.setSize) = (.seconds(5), Self.setBytes)
        let metadata = MasterState(rootMode: 0o755, rootUser: 0, rootGroup: 0)
        context = MasterContext(
            id: MasterID(rawValue: 1), metadata: metadata, options: options, seed: 1)
        supervisor = Supervisor(&context)
        submit(.raise(format: Release.current.format))
        run(seconds: 5)
    }

    var sets: [SetConfiguration] { context.metadata.cluster.setRecords.map(\.configuration) }
    var counts: SetCounts { ClusterReport(supervisor, context).setCounts }

    func submit(_ action: Command.Action) { context.submit(action, for: .operate) }

    func members(of set: SetConfiguration) -> [DiskID] {
        sets.first { $0.set == set.set }?.members ?? []
    }

    /// Makes the replicas of these sets report that they are full.
    func fill(_ full: [SetConfiguration]) {
        for index in servers.indices {
            let own = full.filter { members(of: $0).contains(servers[index].disk) }
            for set in own { servers[index].sets[set.set]?.stored = Self.setBytes }
            servers[index].used = Self.setBytes * UInt64(own.count)
        }
    }

    func run(seconds: Int, afterEachTurn: () -> Void = {}) {
        for _ in 0..<seconds * 10 {
            context.now = context.now + .milliseconds(100)
            context.logTime = context.logTime + .milliseconds(100)
            for index in servers.indices where servers[index].isUp {
                servers[index].reports += 1
                let report = servers[index].report
                supervisor.receive(
                    report, in: report.frame(request: servers[index].reports), &context)
            }
            while !supervisor.step(&context).isLast {}
            while let (action, purpose) = context.proposals.next() {
                slot = slot.next
                let outcome = context.apply(
                    Command(time: context.logTime, action: action), slot: slot)
                supervisor.didApply(action, outcome, &context)
                supervisor.finish(purpose, outcome, &context)
            }
            let secret = PermitSecret(number: 1, bytes: [], time: .zero)
            supervisor.sendOrders(masters: .none, secret: secret, &context)
            #expect(throws: Never.self) { try deliverOrders() }
            #expect(supervisor.indexFault(context) == nil)
            afterEachTurn()
        }
    }

    private func deliverOrders() throws {
        for case .send(.server(let id), let frame) in exchange(&context.effects, with: []) {
            guard let index = servers.firstIndex(where: { $0.id == id && $0.isUp }) else {
                continue
            }
            let orders = try ServerOrders(frame)
            servers[index].obey(orders)
            for fill in orders.fills {
                let target = try #require(servers.firstIndex { $0.disk == fill.learner.disk })
                servers[target].sets[fill.set] = SetReport(
                    set: fill.set, disk: fill.learner.disk, epoch: fill.epoch, prepared: .none,
                    hasRot: false, isServing: false, stored: 0, chunks: 0)
            }
        }
    }
}

@Suite struct SupervisorTests {
    @Test("The sets of a dead server evict it, and are repaired only after the repair delay")
    func repair() throws {
        let cell = SupervisedCell()
        let dead = cell.servers[0].disk
        let affected = cell.sets.filter { $0.members.contains(dead) }
        try #require(!affected.isEmpty)
        cell.servers[0].isUp = false
        cell.run(seconds: 8)
        for set in affected { #expect(cell.members(of: set) == set.members.filter { $0 != dead }) }
        cell.run(seconds: 15)
        for set in affected { #expect(cell.members(of: set) == cell.servers[1...].map(\.disk)) }
        #expect(cell.counts.healthy == cell.counts.total)
    }

    @Test("A drain empties a server, and no set is ever short")
    func drain() throws {
        let cell = SupervisedCell()
        let leaving = cell.servers[0]
        try #require(cell.sets.contains { $0.members.contains(leaving.disk) })
        cell.submit(.operate(.drain(leaving.id, isDraining: true)))
        cell.run(seconds: 10) { #expect(cell.sets.allSatisfy { $0.members.count == 3 }) }
        #expect(!cell.sets.contains { $0.members.contains(leaving.disk) })
    }

    @Test("An automatic plan moves replicas to a new, empty server")
    func rebalance() {
        let cell = SupervisedCell()
        var full: [SetConfiguration] = []
        for _ in 0..<20 where full.count < 12 {
            full = cell.sets
            cell.fill(full)
            cell.run(seconds: 1)
        }
        cell.servers.append(FakeServer(id: ServerID(rawValue: 5)))
        cell.run(seconds: 30) { cell.fill(full) }
        #expect(full.contains { cell.members(of: $0).contains(cell.servers[4].disk) })
        #expect(full.allSatisfy { cell.members(of: $0).count == 3 })
    }
}
