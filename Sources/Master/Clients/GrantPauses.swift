// The one rule that keeps contended directories from being granted and recalled over and over.

import Base

/// After a recall, a directory is not granted for a while. The pause doubles with each recall that
/// follows the previous pause within that pause's length, or within `unit`.
struct GrantPauses: Sendable {
    private struct Pause: Sendable {
        var until: Instant
        var length: Interval
    }
    private static let longest = Interval.seconds(60)
    private static let capacity = 65_536

    private let first: Interval
    private let unit: Interval
    private var pauses: [InodeID: Pause] = [:]

    init(first: Interval, unit: Interval) { (self.first, self.unit) = (first, unit) }

    func isPaused(_ directory: InodeID, now: Instant) -> Bool {
        pauses[directory].map { now < $0.until } ?? false
    }

    mutating func noteRecall(of directory: InodeID, now: Instant) {
        if pauses.count >= Self.capacity { pauses = [:] }
        var length = first
        if let last = pauses[directory], now < last.until + max(last.length, unit) {
            length = min(max(last.length * 2, unit), Self.longest)
        }
        pauses[directory] = Pause(until: now + length, length: length)
    }
}
