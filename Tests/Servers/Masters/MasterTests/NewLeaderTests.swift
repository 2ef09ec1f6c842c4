// How a new leader loads the sets of a cell that has more of them than one turn reviews.

import Base
import MasterState
import Supervisor
import Testing
import Wire

/// A new supervisor of three servers, which all have every set.
private final class Takeover {
    static let sets: UInt64 = 600

    var servers = (1...3).map { FakeServer(id: ServerID(rawValue: $0)) }
    private(set) var context: MasterContext
    private(set) var supervisor: Supervisor

    init() throws {
        var metadata = MasterState(rootMode: 0o755)
        func apply(_ action: Command.Action) -> Outcome {
            metadata.apply(Command(time: .zero, action: action), slot: Slot(rawValue: 1))
        }
        for report in servers.map(\.report) {
            let (id, own) = (report.server, report.disks[0])
            let server = ServerRecord(id: id, name: report.name, rack: "", address: report.address)
            let disk = DiskRecord(
                id: own.disk, server: id, incarnation: own.incarnation, capacity: own.capacity)
            guard apply(.registerServer(server, disks: [disk])) == .done else { throw FileError.io }
        }
        let disks = servers.map(\.disk)
        for _ in 0..<Self.sets {
            let outcome = apply(.createSet(members: disks, primary: disks[0], minMembers: 2))
            guard case .set(let set) = outcome, apply(.setFull(set.set)) == .done else {
                throw FileError.io
            }
            for (index, disk) in disks.enumerated() {
                servers[index].sets[set.set] = SetReport(
                    set: set.set, disk: disk, epoch: set.epoch, members: disks, prepared: .none,
                    hasRot: false, isServing: index == 0, stored: 1_000, chunks: 1)
            }
        }
        let options = SupervisorOptions(goal: 3, repairDelay: .seconds(10), trashTime: .seconds(1))
        context = MasterContext(
            id: MasterID(rawValue: 1), metadata: metadata, options: options, seed: 1)
        supervisor = Supervisor(&context)
        settle()
        // A server's first report has no sets. The leader's answer requests them all.
        for index in servers.indices {
            let sets = exchange(&servers[index].sets, with: [:])
            report(from: index)
            servers[index].sets = sets
        }
        let secret = PermitSecret(number: 1, bytes: [], time: .zero)
        supervisor.sendOrders(masters: .none, secret: secret, &context)
    }

    var view: ClusterReport { ClusterReport(supervisor, context) }

    func report(from index: Int) {
        servers[index].reports += 1
        let report = servers[index].report
        supervisor.receive(report, in: report.frame(request: servers[index].reports), &context)
        settle()
    }

    /// Runs enough turns for all work that is due.
    func settle(after delay: Interval = .zero) {
        context.now = context.now + delay
        for _ in 0..<10 {
            supervisor.requestRound()
            while !supervisor.step(&context).isLast {}
        }
    }
}

@Suite struct NewLeaderTests {
    /// The patrol does not reach this set during a test.
    private static let last = SetID(rawValue: Takeover.sets)

    @Test("A healthy set takes one review, however its members' reports are spread")
    func oneReview() throws {
        let cell = try Takeover()
        for index in 0..<3 { cell.report(from: index) }
        #expect(cell.view.setCounts.healthy == Takeover.sets)
        #expect(cell.supervisor.indexFault(cell.context) == nil)
        // Three reports and a review for each set. The first patrol loads some sets too early.
        #expect(cell.context.work.sets <= Takeover.sets * 5)
    }

    @Test("A later report replaces a staged one")
    func replacement() throws {
        let cell = try Takeover()
        cell.report(from: 0)
        cell.servers[0].sets[Self.last]?.stored += 7
        for index in 0..<3 { cell.report(from: index) }
        #expect(cell.view.summary.contentBytes == Takeover.sets * 1_000 + 7)
    }

    @Test("An epoch above the log's freezes a staged set at once")
    func higherEpoch() throws {
        let cell = try Takeover()
        cell.report(from: 0)
        cell.servers[1].sets[Self.last]?.epoch = Epoch(rawValue: 9)
        cell.report(from: 1)
        let hasAlarm = cell.context.effects.contains {
            if case .report(let text, true) = $0 { text.contains("is frozen") } else { false }
        }
        #expect(hasAlarm)
        cell.report(from: 2)
        #expect(cell.supervisor.cluster.configuration(ofServing: Self.last) == nil)
        #expect(cell.view.setCounts.healthy == Takeover.sets - 1)
    }

    @Test("A silent server postpones the reviews only briefly, and the leader sleeps meanwhile")
    func silentServer() throws {
        let cell = try Takeover()
        #expect(cell.supervisor.wakeTime(cell.context) > cell.context.now)
        for index in 0..<2 { cell.report(from: index) }
        #expect(cell.view.summary.uncounted > 0)
        cell.settle(after: .milliseconds(100))
        #expect(cell.view.summary.uncounted == 0)
        #expect(cell.view.setCounts.waiting == Takeover.sets)
        cell.report(from: 2)
        #expect(cell.view.setCounts.healthy == Takeover.sets)
    }
}
