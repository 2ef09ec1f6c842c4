// The pace of the leader's background steps.

import Base
import Master
import Testing

@Suite struct StepTimerTests {
    /// The pause after a step that takes these times to commit and to apply.
    private func pause(commit: Interval, apply: Interval) throws -> Interval {
        var timer = StepTimer()
        timer.request(now: .zero)
        let began = timer.begin(now: .zero)
        timer.end(hasMore: true, now: .zero + commit)
        let end = Instant.zero + commit + apply
        let early = [timer.begin(now: .zero + commit), timer.begin(now: end)]
        let due = try #require(timer.wakeTime)
        let resumed = timer.begin(now: due)
        #expect(began && early == [false, false] && resumed)
        return due - end
    }

    @Test("The pause after a step grows with the time to apply it, up to a limit")
    func applyCounts() throws {
        let (short, long) = (Interval.milliseconds(1), Interval.milliseconds(3))
        #expect(try pause(commit: short, apply: long) == pause(commit: short, apply: short) * 2)
        #expect(try pause(commit: short, apply: .seconds(1)) < .seconds(1))
    }
}
