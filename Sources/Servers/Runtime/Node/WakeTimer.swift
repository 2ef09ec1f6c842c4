// The timer that a shell has set for its core. The simulator moves it by the same rule.

package import Base

package struct WakeTimer: Sendable {
    private static let slack = Interval.milliseconds(50)

    package let time: Instant
    private let setAt: Instant

    package init(_ time: Instant, now: Instant) { (self.time, setAt) = (time, now) }

    /// Whether the timer can stay. One that fires too early costs a wake-up, but postponing it
    /// costs a system call, so that happens at most once within `slack`.
    package func serves(_ wanted: Instant, now: Instant) -> Bool {
        time <= wanted && (wanted - time < Self.slack || now - setAt < Self.slack)
    }
}
