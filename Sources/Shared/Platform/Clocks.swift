// The clocks of the machine, or those of the calling thread's `ThreadHost`.

package import Base
import Glibc

/// CLOCK_BOOTTIME, which also counts the time that the machine is suspended.
package enum BootClock {
    package static func now() -> Instant {
        Host.current?.now ?? Instant(nanoseconds: readClock(CLOCK_BOOTTIME))
    }

    /// Blocks the calling thread. A signal can end the sleep early.
    package static func sleep(_ length: Interval) {
        if let host = Host.current { return host.sleep(for: nil, until: host.now + length) }
        usleep(UInt32(length.nanoseconds / 1_000 + 1))
    }
}

/// CLOCK_REALTIME, which may be wrong and may jump.
package enum WallClock {
    package static func now() -> Timestamp {
        Host.current?.wall ?? Timestamp(nanoseconds: readClock(CLOCK_REALTIME))
    }
}

/// Returns nanoseconds.
package func readClock(_ clock: Int32) -> Int64 {
    var time = timespec()
    let result = clock_gettime(clock, &time)
    precondition(result == 0, "clock_gettime failed")
    return Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec)
}
