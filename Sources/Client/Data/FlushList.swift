// The files that have work for the write-back thread.

import Base
import ClientPure
import Platform
import Synchronization

/// The open files that have unsettled writes.
final class FlushList: Sendable {
    private struct State {
        /// A file that was closed and reopened may be listed twice.
        var nodes: [InodeID: [OpenInode]] = [:]
        var isWoken = false
        var isClosed = false
    }
    private let state = Monitor(State(), rank: .table)

    private let deferredFiles = Atomic<Int>(0)
    private let progress = Atomic<Int64>(0)

    /// Whether some closed file has writes that a crash would lose.
    var hasDeferred: Bool { deferredFiles.load(ordering: .acquiring) > 0 }
    func countDeferred(_ change: Int) { deferredFiles.add(change, ordering: .releasing) }

    /// All writes to closed files from before this time are settled.
    var settledThrough: Instant {
        Instant(nanoseconds: progress.load(ordering: .acquiring))
    }
    func noteSettled(through time: Instant) {
        progress.store(time.nanoseconds, ordering: .releasing)
    }

    func add(_ node: OpenInode) {
        state.withLock { $0.nodes[node.inode, default: []].append(node) }
    }
    /// Wakes the write-back thread.
    func wake() { state.update { $0.isWoken = true } }
    func close() { state.update { $0.isClosed = true } }
    /// Waits for `wake` or `interval`, and returns the files. Returns nil after `close`.
    func next(atMost interval: Interval) -> [OpenInode]? {
        state.wait(atMost: interval, polling: false) { state -> Void? in
            state.isWoken || state.isClosed ? () : nil
        }
        let isClosed = state.withLock { state in
            state.isWoken = false
            return state.isClosed
        }
        return isClosed ? nil : nodes
    }
    /// The listed files, by ascending inode.
    var nodes: [OpenInode] {
        // Sorting happens outside the lock, which the first write to each file needs.
        let nodes = state.withLock { $0.nodes.values.flatMap { $0 } }
        let inodes = nodes.map { $0.inode }
        return nodes.indices.sorted { inodes[$0] < inodes[$1] }.map { nodes[$0] }
    }
    /// Removes a file if it is clean. Returns whether it did.
    func removeClean(_ node: OpenInode) -> Bool {
        state.withLock { list -> Bool in
            let isClean = node.note { state -> Bool in
                if state.buffer.isClean { state.writes.leaveFlushList() }
                return state.buffer.isClean
            }
            if isClean {
                let others = list.nodes[node.inode]?.filter { $0 !== node } ?? []
                list.nodes[node.inode] = others.isEmpty ? nil : others
            }
            return isClean
        }
    }
}
