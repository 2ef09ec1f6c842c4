// The limit on the slow-call lines of mounts and servers.

import Base
import Platform
import Testing

@Test("A throttle admits one line a second, and counts the others in the next line")
func logThrottle() {
    var throttle = LogThrottle()
    let suffixes = [0, 1, 999, 1_000, 5_000].map { (time: Int64) in
        throttle.admit(now: Instant.zero + Interval.milliseconds(time))
    }
    #expect(suffixes == ["", nil, nil, " (2 more since the last such line)", ""])
}
