// The one rule that keeps contended directories from being granted and recalled over and over.

import Base

/// A single recall usually means that a directory passes to another client. If a second one follows
/// soon, the directory is not granted for a pause, which doubles with each further prompt recall.
struct GrantPauses: Sendable {
    private struct Pause: Sendable {
        var until: Instant
        var length: Interval
    }
    private static let longest = Interval.seconds(60)
    private static let capacity = 65_536

    private let unit: Interval
    private var pauses: [InodeID: Pause] = [:]

    init(unit: Interval) { self.unit = unit }

    func isPaused(_ directory: InodeID, now: Instant) -> Bool {
        pauses[directory].map { now < $0.until } ?? false
    }

    /// A recall from many holders costs more, so the grant must have lasted longer.
    mutating func noteRecall(of directory: InodeID, holders: Int = 1, now: Instant) {
        if pauses.count >= Self.capacity { pauses = [:] }
        let soon = unit * Int64(min(holders, 8))
        var length = Interval.zero
        if let last = pauses[directory], now < last.until + max(last.length, soon) {
            length = min(max(last.length * 2, soon), Self.longest)
        }
        pauses[directory] = Pause(until: now + length, length: length)
    }
}
