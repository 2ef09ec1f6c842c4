// The memory for extended read-ahead. It is taken from the block cache, so that the `cache` option
// bounds both.

import Base
import ClientPure
import Platform

/// Applies the `ReadAheadBudget` to the open files and to the block cache.
final class ReadAheadMemory: Sendable {
    private struct Holder { weak var node: OpenInode? }
    private struct State {
        var budget: ReadAheadBudget
        var holders: [UInt64: Holder] = [:]
    }
    /// The stream that stands for all prefetched files. Handles have numbers from 1.
    private static let files: UInt64 = 0

    private let state: Locked<State>
    private let cache: Monitor<BlockCache>

    /// A quarter of the cache always remains for random reads and small files.
    init(cache: Monitor<BlockCache>, cacheBytes: Int) {
        self.cache = cache
        state = Locked(State(budget: ReadAheadBudget(bound: UInt64(max(cacheBytes, 0)) / 4 * 3)))
    }

    /// Precedes each read. Returns the bytes by which the handle may extend its window, or nil if
    /// it has no share.
    func share(of file: OpenFile, at now: Instant) -> UInt64? {
        reclaim(at: now)
        let (wanted, outstanding) = file.withReadAhead { ($0.demand, $0.outstanding) }
        guard wanted > 0 else { return nil }
        let (share, isChanged) = state.withLock { state -> (UInt64?, Bool) in
            let before = state.budget.used
            let share = state.budget.resize(
                file.number, wanted: wanted, outstanding: outstanding, at: now)
            let isNew = share != nil && state.holders[file.number] == nil
            if isNew { state.holders[file.number] = Holder(node: file.node) }
            return (share, isNew || state.budget.used != before)
        }
        guard let share, isChanged else { return share }
        // The reads in progress hold up to another standard window.
        let window = share + 2 * ReadAhead.standard
        file.node.note { $0.reads.setWindow(window, of: file.number) }
        resizeCache()
        return share
    }

    /// Returns the new share of the prefetched files, which now take `outstanding` bytes.
    func resizeFileShare(to wanted: UInt64, outstanding: UInt64) -> UInt64 {
        defer { resizeCache() }
        let now = BootClock.now()
        return state.withLock { state in
            guard wanted > 0 else {
                state.budget.release(Self.files)
                return 0
            }
            return state.budget.resize(
                Self.files, wanted: min(wanted, ReadAhead.largest), outstanding: outstanding,
                at: now) ?? 0
        }
    }

    /// The stream has reached the end of its file.
    func release(_ file: OpenFile) {
        state.withLock { state in
            state.budget.release(file.number)
            state.holders[file.number] = nil
        }
        file.node.note { $0.reads.setWindow(nil, of: file.number) }
        resizeCache()
    }

    /// Frees the memory of streams that have stopped.
    private func reclaim(at now: Instant) {
        let idle = state.withLock { state in
            state.budget.expire(at: now).map { ($0, state.holders.removeValue(forKey: $0)) }
        }
        guard !idle.isEmpty else { return }
        for (stream, holder) in idle { holder?.node?.change { $0.reads.discard(stream) } }
        resizeCache()
    }

    private func resizeCache() {
        cache.withLock { $0.reserve(Int(state.withLock { $0.budget.used })) }
    }
}
