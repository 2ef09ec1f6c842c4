// The clock for deadlines.

package import Base
import Platform

/// Monotonic time, which includes suspension.
package enum Clock {
    package static var now: Instant { BootClock.now() }
}
