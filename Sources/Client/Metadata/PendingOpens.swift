// Files that were opened from a cached directory. The leader is notified asynchronously; only the
// return of the cached directory waits for its replies (K13).

import Base
import Platform

final class PendingOpens: Sendable {
    private struct State {
        var last: UInt64 = 0
        var pending: Set<UInt64> = []
        /// Files whose notification failed.
        var failed: [InodeID] = []
    }
    private let state = Monitor(State())

    /// Returns the number of a new notification.
    func begin() -> UInt64 {
        state.withLock { state in
            state.last += 1
            state.pending.insert(state.last)
            return state.last
        }
    }
    func end(_ number: UInt64, _ inode: InodeID, isConfirmed: Bool) {
        state.update { state in
            state.pending.remove(number)
            if !isConfirmed { state.failed.append(inode) }
        }
    }

    /// Waits for all notifications sent so far. Returns the failed ones, or nil after a timeout.
    func drain() -> [InodeID]? {
        let mark = state.withLock { $0.last }
        return state.wait(atMost: Limits.requestTimeout) { state -> [InodeID]? in
            guard !state.pending.contains(where: { $0 <= mark }) else { return nil }
            return exchange(&state.failed, with: [])
        }
    }
}
