// Counts the leader's work in a modelled cell. Without a CPU clock the runs are reproducible.
// Every run also fails if a frame exceeds its bound, or if the cell does not become healthy.

import Base
import Simulation
import Testing

private func makeTrial(sets: Int) throws -> CellTrial {
    var options = CellOptions()
    options.clients = 20
    return try CellTrial(CellShape(hosts: 18, disksPerHost: 1, sets: sets), options: options)
}

@Suite struct CellModelTests {
    /// A turn that walked the sets of the larger cell would exceed this.
    private static let setsPerTurn = 8_192
    private static let manySets = 9_000

    @Test("At rest, the leader's work per report and per turn does not grow with the sets")
    func rest() throws {
        let few = try makeTrial(sets: 500).run(.busy).reading
        let many = try makeTrial(sets: 2_000).run(.busy).reading
        try #require(few.reports > 0 && many.reports > 0)
        #expect(many.setVisits.total / many.reports <= few.setVisits.total / few.reports + 1)
        #expect(many.setVisits.perTurn <= few.setVisits.perTurn + few.setVisits.perTurn / 8)
    }

    @Test("Restarts copy no set, and no event makes a turn walk all sets")
    func events() throws {
        let trial = try makeTrial(sets: Self.manySets)
        for event in [CellTrialEvent.restart, .leaderChange, .powerCut] {
            let reading = try trial.run(event).reading
            #expect((1...Self.setsPerTurn).contains(reading.setVisits.perTurn), "\(event)")
            #expect(reading.largestHead <= Limits.frameHead, "\(event)")
            #expect(reading.elections == event.expectedElections, "\(event)")
            #expect(reading.sessionsLost == 0, "\(event)")
            #expect(reading.wholeCopies == 0, "\(event)")
        }
    }

    @Test("A new leader reads each report once, and reviews each set once")
    func newLeader() throws {
        let (few, many) = (1_000, 13_000)
        let small = try makeTrial(sets: few).run(.leaderChange).reading.setVisits.total
        let large = try makeTrial(sets: many).run(.leaderChange).reading.setVisits.total
        #expect(large - small <= (many - few) * 9 / 2)
    }

    @Test("Tenants keep their sessions and write during snapshots and faults")
    func tenants() throws {
        var (shape, options) = (CellShape(hosts: 6, disksPerHost: 3, sets: 108), CellOptions())
        (shape.volumes, shape.files) = (5, 200)
        (options.clients, options.writers, options.window) = (8, 6, .seconds(10))
        let trial = try CellTrial(shape, options: options)
        for event in [CellTrialEvent.snapshots, .checkpoint, .powerCut, .leaderChange, .hostLoss] {
            let reading = try trial.run(event).reading
            #expect(reading.sessionsLost == 0, "\(event)")
            #expect(reading.elections == event.expectedElections, "\(event)")
            if event != .checkpoint { #expect(reading.writes.count >= options.writers, "\(event)") }
            if event == .snapshots { #expect(reading.merges == options.writers) }
        }
    }

    @Test("The replies to status, health and info do not grow with the sets")
    func commands() throws {
        let (few, many) = (try makeTrial(sets: 100), try makeTrial(sets: 1_000))
        for command in CellCommand.allCases {
            let (small, large) = (try few.run(command), try many.run(command))
            #expect(large.largestHead <= small.largestHead * 2, "\(command)")
        }
    }
}
