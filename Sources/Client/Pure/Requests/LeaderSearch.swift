// Paces the requests of one client while it knows no leader. The masters then get about ten
// attempts a second from the client, however many of its threads are waiting.

package import Base

/// Admits one attempt at a time, with growing and jittered pauses.
package struct LeaderSearch: Hashable, Sendable {
    private static let firstPause = Interval.milliseconds(20)
    private static let longestPause = Interval.milliseconds(100)

    /// The next pause; nil while a leader answers.
    private var pause: Interval?
    private var nextAttempt = Instant.zero
    /// One redirect for each pause is followed at once. It may name a leader that is dead.
    private var mayFollow = false
    private var isRedirected = false

    package init() {}

    package var isSearching: Bool { pause != nil }

    /// A master did not answer, or does not lead. `isRedirect`: it has named a leader.
    package mutating func fail(isRedirect: Bool) {
        if pause == nil { (pause, mayFollow) = (Self.firstPause, true) }
        if isRedirect, mayFollow { (isRedirected, mayFollow) = (true, false) }
    }
    /// A leader has answered.
    package mutating func succeed() { self = LeaderSearch() }

    /// Returns nil if the caller may make an attempt now, or else the time until it should ask
    /// again.
    package mutating func admit(at now: Instant, random: @autoclosure () -> UInt64) -> Interval? {
        guard let pause, !exchange(&isRedirected, with: false) else { return nil }
        guard now >= nextAttempt else { return nextAttempt - now }
        nextAttempt = now + pause.jittered(by: random())
        self.pause = min(pause * 2, Self.longestPause)
        mayFollow = true
        return nil
    }
}
