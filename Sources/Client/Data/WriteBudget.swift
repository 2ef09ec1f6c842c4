// The limit on buffered writes.

import Base
import Platform
import Synchronization

/// Bounds the bytes that are written but not settled (S10).
final class WriteBudget: Sendable {
    /// A file with fewer buffered bytes may always write, even if the budget is exhausted.
    private static let fileMinimum = 1 << 20

    private struct State {
        var used = 0
        var files: [InodeID: Int] = [:]
    }
    let bound: Int
    private let state = Monitor(State())
    private let hasFailed = Atomic<Bool>(false)
    /// Whether any write has been lost.
    var hasLosses: Bool { hasFailed.load(ordering: .relaxed) }
    func noteLoss() { hasFailed.store(true, ordering: .relaxed) }

    init(bound: Int) {
        self.bound = max(bound, 4 * Self.fileMinimum)
    }

    /// Write-back settles a file with this many unsettled bytes. The threshold is lower under
    /// pressure, because only settling frees space.
    var settleBytes: Int { isUnderPressure ? bound / 8 : bound / 8 * 3 }

    var used: Int { state.withLock { $0.used } }
    /// Whether old bytes should be sent to make room.
    var isUnderPressure: Bool { state.withLock { $0.used > bound / 2 } }

    func adjust(_ inode: InodeID, by delta: Int) {
        let body = { (state: inout State) in
            state.used += delta
            let held = (state.files[inode] ?? 0) + delta
            state.files[inode] = held == 0 ? nil : held
        }
        if delta > 0 { state.withLock(body) } else { state.update(body) }
    }

    /// Whether a file may buffer more bytes now.
    func hasRoom(_ inode: InodeID) -> Bool { state.withLock { Self.allows($0, inode, bound) } }
    /// Waits until a file may buffer more bytes. A file gets only a share of the budget, so a
    /// stalled replica set does not block other files. Errors: interrupted, timedOut.
    func waitForRoom(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { Self.allows($0, inode, bound) ? () : nil }
    }
    private static func allows(_ state: State, _ inode: InodeID, _ bound: Int) -> Bool {
        let held = state.files[inode] ?? 0
        return held < fileMinimum || (state.used < bound && held < bound / 4 * 3)
    }
}
