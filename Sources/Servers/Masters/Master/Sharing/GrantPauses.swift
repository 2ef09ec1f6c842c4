// The backoff that keeps contended directories from being granted and recalled repeatedly.

import Base

/// Tracks the backoff during which a directory is not leased or delegated. One recall starts no
/// backoff, because it usually means that the directory passes to another client. A second recall
/// soon afterwards starts one. Each further recall soon after a backoff doubles the length.
struct GrantPauses: Sendable {
    private struct Pause: Sendable {
        var until: Instant
        var length: Interval
    }
    private static let longest = Interval.seconds(60)
    private static let capacity = 65_536

    private let unit: Interval
    private var pauses: [InodeID: Pause] = [:]
    /// The directories that a change is waiting for. Each entry expires at the given time.
    private var awaited: [InodeID: Instant] = [:]

    init(unit: Interval) { self.unit = unit }

    func isPaused(_ directory: InodeID, now: Instant) -> Bool {
        now < pauses[directory]?.until ?? now || now < awaited[directory] ?? now
    }

    var hasWaitingChanges: Bool { !awaited.isEmpty }

    /// Records whether a change waits for the directory. New grants would starve such a change.
    mutating func noteChange(in directory: InodeID, isWaiting: Bool, now: Instant) {
        if awaited.count >= Self.capacity { awaited = [:] }
        awaited[directory] = isWaiting ? now + Limits.shareTerm : nil
    }

    /// Records a recall, and updates the directory's backoff. More holders cause a longer backoff.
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
