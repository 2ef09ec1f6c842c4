// Timeouts follow the measured latency of a disk (C7, C21).

import Base
import Replication
import Testing

@Suite struct TimeoutTests {
    private var latency = SyncLatency()
    private var now = Instant.zero

    private mutating func measure(_ milliseconds: Int64, times: Int = 30) -> MemberTimeouts {
        for _ in 0..<times {
            now = now + .milliseconds(milliseconds)
            latency.add(.milliseconds(milliseconds), now: now)
        }
        return latency.timeouts(now: now)
    }

    @Test("An SSD keeps the default limits, however slow it becomes")
    mutating func solidState() {
        #expect(measure(1) == MemberTimeouts())
        for milliseconds in [100, 400, 1_500] as [Int64] {
            let timeouts = measure(milliseconds)
            #expect(timeouts.slowAnswer == Limits.slowAnswer)
            #expect(timeouts.silence == Limits.memberSilence)
        }
    }

    @Test("The limits of a hard disk grow with its load, and fall when it is idle")
    mutating func hardDisk() {
        let idle = measure(10)
        #expect(idle.silence == Limits.memberSilence)
        _ = measure(400)
        let loaded = measure(1_400)
        #expect(loaded.slowAnswer == MemberTimeouts.longest)
        #expect(loaded.retry > .seconds(2))
        #expect(latency.timeouts(now: now + .seconds(60)).silence == Limits.memberSilence)
    }

    @Test("A disk that suddenly takes seconds does not raise its own limit")
    mutating func failing() {
        let before = measure(10)
        #expect(measure(1_800) == before)
    }

    @Test("A member is slow only beyond its own limit, and then in consecutive windows")
    mutating func slowMember() throws {
        _ = measure(10)
        let loaded = measure(400)
        for (seconds, isSlow) in [(2, false), (6, true)] {
            var set = PacedSet(members: 3)
            set.disks[0].replica.updateTimeouts { _ in loaded }
            set.disks[1].latency = .seconds(Int64(seconds))
            set.run(seconds: 30)
            let slow = set.disks[0].replica.slow.filter { Int($0.windows) >= Limits.slowWindows }
            #expect(slow.map(\.disk) == (isSlow ? [PacedSet.disk(1)] : []))
        }
    }

    @Test("A deposed primary no longer uses the credit of its peers")
    func deposed() {
        var set = PacedSet(members: 2)
        set.disks[1].rate = nil
        set.run(seconds: 1)
        var primary = set.disks[0].replica
        #expect(primary.inFlight.contains { $0.bytes > 0 })
        let stale = ReplicationMessage(
            set: PacedSet.set, sender: PacedSet.disk(1), receiver: primary.disk,
            epoch: primary.promised.next, body: .stale)
        _ = primary.step(.message(stale), now: set.now)
        #expect(primary.inFlight.isEmpty)
    }
}
