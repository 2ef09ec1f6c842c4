// Paces the connections of a client whose key the masters refuse. The client keeps trying, because
// an expired key can be renewed.

package import Base

/// Pauses for a third of the time since the first refusal, and at most a minute.
package struct RefusalBackoff: Sendable {
    private static let longestPause = Interval.seconds(60)

    private var first: Instant?
    private var nextAttempt: Instant?

    package init() {}

    package var hasRefusal: Bool { first != nil }
    /// Whether the last refusal still stands for a new attempt.
    package func isRefused(at now: Instant) -> Bool { now < nextAttempt ?? now }

    package mutating func refuse(at now: Instant) {
        let since = first ?? now
        (first, nextAttempt) = (since, now + min((now - since) / 3, Self.longestPause))
    }
}
