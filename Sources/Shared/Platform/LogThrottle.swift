// Limits one kind of log line to one a second, so that overload does not flood the log.

package import Base

package struct LogThrottle: Sendable {
    private var next = Instant.zero
    private var omitted = 0

    package init() {}

    /// Returns nil if the line must be omitted. Otherwise it returns a suffix for the line, which
    /// counts those that were omitted before it.
    package mutating func admit(now: Instant) -> String? {
        guard now >= next else {
            omitted += 1
            return nil
        }
        next = now + .seconds(1)
        let count = exchange(&omitted, with: 0)
        return count > 0 ? " (\(count) more since the last such line)" : ""
    }
}
