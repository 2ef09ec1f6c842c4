// A set gets its copy whatever is written to it meanwhile, and is written meanwhile (C19).

import Base
import Replication
import Testing

@Suite struct PaceTests {
    @Test("An overwritten set has its copy after 20 s and twice the time that it takes alone")
    func busy() throws {
        var set = PacedSet(members: 2)
        let before = set.count(seconds: 4)
        var quiet = set
        let undisturbed = quiet.fill(within: 60, writes: false)
        let alone = try #require(undisturbed)
        let start = set.writes
        let filled = set.fill(within: 60)
        let taken = try #require(filled)
        #expect(taken < .seconds(20) + alone * 2, "\(taken), alone \(alone)")
        // Writers have less of the disks meanwhile, and not nothing.
        let rate = Int64(set.writes - start) * 1_000_000 / (taken.nanoseconds / 1_000)
        #expect(rate * 16 > Int64(before.writes), "\(rate) a second, \(before) in 4 s before")
        #expect(set.longestPause < .milliseconds(1_500), "\(set.longestPause)")
    }

    @Test("A learner whose disk hangs holds writers up for a second, and then not at all")
    func hangs() throws {
        var set = PacedSet(members: 2)
        let before = set.count(seconds: 4)
        set.disks[2].rate = 1 << 20
        set.fill()
        set.run(seconds: 2)
        try #require(set.learner?.isCounted == false)
        set.disks[2].rate = nil
        let meanwhile = set.count(seconds: 8)
        #expect(meanwhile.writes > before.writes, "\(meanwhile), \(before) in half the time before")
        #expect(meanwhile.longest < .seconds(2))
    }

    @Test("Nor do writers wait for a learner while the primary can't give it a record")
    func damaged() throws {
        var set = PacedSet(members: 2)
        let before = set.count(seconds: 4)
        set.damaged = RecordNumber(rawValue: set.disks[0].replica.prepared.rawValue - 100)
        set.fill()
        let meanwhile = set.count(seconds: 8)
        #expect(set.learner?.isCounted == false)
        #expect(meanwhile.writes > before.writes, "\(meanwhile), \(before) in half the time before")
        #expect(meanwhile.longest < .seconds(2))
    }

    @Test("Where one copy is left, the next is made faster")
    func urgent() throws {
        var times: [Interval] = []
        for members in [1, 2] {
            var set = PacedSet(members: members)
            set.blockCount = 2_048
            for index in set.disks.indices { set.disks[index].rate = 100 << 20 }
            set.run(seconds: 2)
            for index in set.disks.indices { set.disks[index].latency = .milliseconds(50) }
            let filled = set.fill(within: 60, writes: false)
            times.append(try #require(filled))
        }
        #expect(times[0] * 5 < times[1] * 4, "\(times)")
    }

    @Test("The window grows until a hard disk is written near its sequential rate")
    func sequential() throws {
        var set = PacedSet(members: 2)
        set.blockCount = 4_096
        for index in set.disks.indices { set.disks[index].rate = 200 << 20 }
        while set.writes < set.blockCount { set.run(seconds: 1) }
        let filled = set.fill(within: 10, writes: false)
        // 256 MiB at more than two thirds of the rate.
        #expect(try #require(filled) < .milliseconds(1_900))
    }

    @Test("A learner hears of each drop, though the disk of the primary has forgotten it")
    func drops() throws {
        var set = PacedSet(members: 2)
        set.run(seconds: 2)
        set.disks[2].rate = 1 << 20
        set.fill()
        set.run(seconds: 1)
        try #require(set.learner?.isCounted == false)
        let number = set.drop()
        set.run(seconds: 1)
        set.disks[2].rate = 16 << 20
        for _ in 0..<60 where set.learner?.isReady != true { set.run(seconds: 1) }
        #expect(set.learner?.isReady == true)
        guard case .drop = set.disks[2].records[Int(number.rawValue)]?.body else {
            Issue.record("the learner has no drop under \(number)")
            return
        }
    }
}
