// The work of a chunk server follows what has changed, not the number of its sets.

import Base
import Testing
import Wire

@Suite struct ScaleTests {
    @Test("An idle disk reports less often, and a write restores the usual rate")
    func idle() {
        var cell = LargeCell(sets: 20)
        cell.run(.seconds(6))
        cell.counts = .init()
        cell.run(.seconds(30))
        #expect(cell.counts.reports == 3 * 40)
        #expect(cell.counts.reportedSets + cell.counts.replicationFrames + cell.counts.syncs == 0)
        cell.write(set: 7, blocks: 1)
        cell.run(Limits.serverHeartbeat + .milliseconds(1))
        #expect(cell.count { $0.stored > 0 } == 1)
    }

    @Test("A slow leader gets each change, and no disk reports all of its sets again")
    func slowLeader() {
        var cell = LargeCell(sets: 200)
        cell.leaderDelay = .milliseconds(1_700)
        cell.counts = .init()
        cell.write(set: 7, blocks: 1)
        cell.run(.seconds(20))
        #expect(cell.count { $0.stored > 0 } == 1)
        #expect(cell.counts.reportedSets < 30)
        #expect(cell.counts.refusedSets <= 3 * 3 * 64)
    }

    @Test("A new leader gets every set once, in pages, even if it is slow")
    func newLeader() {
        let sets = ServerReport.fullPage + 100
        var cell = LargeCell(sets: sets, members: [0])
        cell.changeLeader()
        cell.counts = .init()
        cell.run(.seconds(1))
        #expect(cell.count { $0.isServing } == sets)
        #expect(cell.counts.reportedSets == sets)
        cell.changeLeader()
        cell.leaderDelay = .milliseconds(1_200)
        cell.run(.seconds(8))
        #expect(cell.count { $0.isServing } == sets)
        cell.counts = .init()
        cell.run(.seconds(5))
        #expect(cell.counts.reportedSets == 0)
        #expect(cell.counts.alarms == [])
    }

    @Test("A returned hard disk rejoins all unchanged sets with a few syncs and no retries")
    func readmission() {
        let sets = 300
        var cell = LargeCell(sets: sets, hasHardDisks: true)
        cell.kill(2)
        cell.reconfigure(members: [0, 1])
        cell.start(2)
        cell.run(.seconds(5))
        cell.counts = .init()
        cell.fill(2)
        cell.run(.milliseconds(200))
        #expect(cell.count { $0.learner?.isReady == true } == sets)
        cell.reconfigure(members: [0, 1, 2])
        cell.run(.milliseconds(200))
        #expect(cell.count { $0.isServing && $0.members.count == 3 } == sets)
        #expect(cell.counts.syncs <= 10)
        #expect(cell.counts.reads == 0)
        // Query, state, begin and acknowledgement: once for the learner, then for both backups.
        #expect(cell.counts.replicationFrames == 12 * sets)
    }

    @Test("Queries to a dead member become rarer, and it is still reported after a second")
    func deadMember() {
        var cell = LargeCell(sets: 20)
        cell.run(.seconds(1))
        cell.kill(2)
        cell.reconfigure(members: [0, 1, 2])
        cell.run(Limits.memberSilence + .milliseconds(10))
        #expect(cell.servers[0].sets.values.allSatisfy { $0.silent == [LargeCell.disk(2)] })
        cell.counts = .init()
        cell.run(.seconds(10))
        #expect(cell.counts.replicationFrames <= 20 * 12)
    }

    @Test("A fence ends the session in the sets that it wrote to, also after a restart (C16)")
    func fences() {
        var cell = LargeCell(sets: 20)
        let (old, new) = (SessionID(rawValue: 8), SessionID(rawValue: 9))
        cell.write(set: 3, blocks: 1, session: old)
        cell.run(.seconds(1))
        cell.kill(0)
        cell.start(0)
        cell.run(.seconds(1))
        cell.reconfigure(members: [0, 1, 2])
        cell.run(.seconds(1))
        cell.write(set: 5, blocks: 1, session: new)
        for (count, session) in [old, new].enumerated() {
            cell.run(.seconds(1))
            #expect(cell.count { $0.prepared.rawValue == 2 } == count)
            cell.fence(session)
        }
        cell.run(.seconds(1))
        #expect(cell.count { $0.prepared.rawValue == 2 } == 2)
        #expect(cell.count { $0.prepared == .none } == 18)
    }

    @Test("Backfills from a hard disk read large batches, and clients are served meanwhile (C19)")
    func backfill() throws {
        var quiet = LargeCell(sets: 2, members: [0, 1], hasHardDisks: true)
        for set in 0..<2 {
            quiet.write(set: set, blocks: 512)
            quiet.run(.seconds(2))
        }
        try #require(quiet.count { $0.stored == 32 << 20 } == 2)
        quiet.counts = .init()
        quiet.fill(2)
        var busy = quiet
        let begin = quiet.now
        while quiet.count(where: { $0.learner?.isReady == true }) < 2 {
            quiet.run(.milliseconds(20))
            try #require(quiet.now - begin < .seconds(10))
        }
        #expect(quiet.counts.reads < 64)
        for block in 0..<16 as Range<UInt16> {
            let request = busy.read(set: 0, block: block * 32)
            busy.run(.milliseconds(150))
            #expect(busy.replies[request].flatMap { try? ReadReply($0) }?.status == .done)
        }
        #expect(busy.count { $0.learner?.isReady == true } == 2)
        #expect(busy.counts.alarms == [])
    }
}
