// The clock for deadlines.

package import Base
import Glibc

/// Monotonic time, which includes suspension.
package enum Clock {
    package static var now: Instant {
        var time = timespec()
        clock_gettime(CLOCK_BOOTTIME, &time)
        return Instant(nanoseconds: Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec))
    }
}
