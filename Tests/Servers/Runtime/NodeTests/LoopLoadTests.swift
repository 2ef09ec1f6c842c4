// The busy share of an event loop.

import Base
import Node
import Testing

@Test("The sustained share rises after five busy minutes, and falls after a quiet one")
func sustainedLoad() {
    var (load, busy, now) = (LoopLoad(), Interval.zero, Instant.zero)
    load.observe(busy: busy, now: now)
    let shares = [100, 90, 80, 90, 100, 100, 10].map { (percent: Int64) in
        for _ in 0..<60 {
            (busy, now) = (busy + .milliseconds(10 * percent), now + .seconds(1))
            load.observe(busy: busy, now: now)
        }
        return load.sustainedPercent
    }
    #expect(shares == [0, 0, 0, 0, 80, 80, 10])
}
