// The leader reopens sets that have emptied, and continues plans until the disks are equally full.

import Base
import Master
import Testing
import Wire

private let setSize: UInt64 = 1 << 30

extension MasterGroup {
    /// A master that closes sets at `setSize`.
    fileprivate static func withSmallSets(servers: Int) -> MasterGroup {
        let group = MasterGroup(masters: 1, servers: servers, balanceBytes: 1)
        group.adjust = { $0.setSize = setSize }
        group.start(0)
        group.run(milliseconds: 3_000)
        return group
    }

    fileprivate var allSets: [SetStatus] {
        guard case .map(let map) = query(.admin(.map(after: .none))) else { return [] }
        return map.sets
    }

    fileprivate func store(_ bytes: UInt64, in set: SetID) {
        for index in servers.indices {
            servers[index].sets[set]?.prepared = RecordNumber(rawValue: 5)
            servers[index].sets[set]?.stored = bytes
        }
    }

    /// Writes `passes` times the live data in quarters of a set, and deletes as much. Returns the
    /// number of sets after each pass.
    fileprivate func rotate(passes: Int, deletesOldest: Bool) -> [Int] {
        let live = 96
        var random = SeededRandom(seed: 1)
        var pieces: [SetID] = []
        var (written, counts) = (0, [Int]())
        while counts.count < passes {
            let sets = allSets
            if written >= live * (counts.count + 1) { counts.append(sets.count) }
            let open = sets.filter { !$0.isFull }.map(\.id)
            guard !open.isEmpty else { return counts }
            for _ in 0..<12 {
                pieces.append(open[random.below(open.count)])
                written += 1
                if pieces.count > live { pieces.remove(at: deletesOldest ? 0 : random.below(live)) }
            }
            let sizes = Dictionary(pieces.map { ($0, setSize / 4) }, uniquingKeysWith: +)
            for set in sets { store(sizes[set.id] ?? 0, in: set.id) }
            for index in servers.indices { servers[index].nextReport = 0 }
            run(milliseconds: 6)
        }
        return counts
    }

    /// A cell with 12 sets of 4 GiB on three servers, and an empty fourth server.
    fileprivate static func uneven() -> MasterGroup {
        let group = withSmallSets(servers: 3)
        for _ in 0..<3 {
            for set in group.allSets { group.store(4 << 30, in: set.id) }
            group.run(milliseconds: 200)
        }
        group.servers.append(FakeServer(id: ServerID(rawValue: 4)))
        return group
    }

    /// Runs with disks that report the bytes of their replicas as used.
    fileprivate func runReportingUsage(steps: Int) {
        for _ in 0..<steps {
            for index in servers.indices {
                servers[index].used = servers[index].sets.values.reduce(0) { $0 + $1.stored }
            }
            run(milliseconds: 100)
        }
    }

    fileprivate var latestPlan: Rebalance? {
        guard case .operations(let operations) = query(.admin(.operations)) else { return nil }
        return operations.rebalance
    }
}

@Suite struct SetReuseTests {
    @Test("Rotating 100 times the live data at most doubles the sets", arguments: [true, false])
    func rotation(deletesOldest: Bool) throws {
        let group = MasterGroup.withSmallSets(servers: 5)
        group.checksIndexes = false
        let counts = group.rotate(passes: 100, deletesOldest: deletesOldest)
        try #require(counts.count == 100)
        print("rotation: \(counts[0]) sets after the first pass, \(counts[99]) after the last")
        #expect(counts[99] <= 2 * counts[0])
    }

    @Test("The leader extends an operator's continuing plan until the disks are equally full")
    func continuingPlan() throws {
        let group = MasterGroup.uneven()
        let session = try #require(group.openSession(1))
        let off = Operation.configure(CellSettings(balance: 0))
        #expect(group.change(session, 1, .operate(off)) == .done)
        group.runReportingUsage(steps: 5)
        let set = try #require(group.allSets.first).configuration
        let move = ReplicaMove(
            set: set.set, epoch: set.epoch, from: set.backups[0], to: group.servers[3].disk,
            bytes: 4 << 30)
        let plan = Rebalance(id: 7, bytesPerSecond: 0, moves: [move])
        #expect(
            group.change(session, 2, .operate(.startBalancing(plan, threshold: 50_000))) == .done)
        group.runReportingUsage(steps: 50)
        #expect(group.latestPlan?.id == 7 && group.latestPlan?.state == .finished)
        #expect(group.servers.map(\.used) == Array(repeating: 36 << 30, count: 4))
    }

    @Test("An automatic plan begins one move at a time on a disk, at that disk's rate")
    func automaticRate() throws {
        let group = MasterGroup.uneven()
        group.runReportingUsage(steps: 30)
        let plan = try #require(group.latestPlan)
        #expect(plan.moves.count > 1 && plan.moves.count { $0.state == .done } == 1)
    }
}
