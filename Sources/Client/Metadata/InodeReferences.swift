// The kernel's references to files. A bind mount, an O_PATH descriptor or a path walk refers to a
// file without opening it. A file that this client removes therefore remains an orphan until the
// kernel forgets it (K13).

import Base
import Synchronization

final class InodeReferences: Sendable {
    private struct State {
        var counts: [InodeID: UInt64] = [:]
        var removed: Set<InodeID> = []
        var forgotten: [InodeID] = []
    }
    private let state = Mutex(State())

    func add(_ inode: InodeID) { state.withLock { $0.counts[inode, default: 0] += 1 } }

    /// Returns true if this dropped the last reference to a removed file.
    func drop(_ inode: InodeID, count: UInt64) -> Bool {
        state.withLock { state in
            let held = state.counts.removeValue(forKey: inode) ?? 0
            if held > count { state.counts[inode] = held - count }
            return held <= count && state.removed.remove(inode) != nil
        }
    }

    /// Marks a file that is about to lose its last name. Returns whether it must be retained.
    func retainRemoved(_ inode: InodeID) -> Bool {
        state.withLock { state in
            guard state.counts[inode] != nil else { return false }
            state.removed.insert(inode)
            return true
        }
    }
    func cancelRemoval(_ inode: InodeID) { _ = state.withLock { $0.removed.remove(inode) } }
    func isRetained(_ inode: InodeID) -> Bool { state.withLock { $0.removed.contains(inode) } }

    /// Orphans are released in batches.
    func queueRelease(_ inode: InodeID) { state.withLock { $0.forgotten.append(inode) } }
    func takeReleases(atMost count: Int) -> [InodeID] {
        state.withLock { state in
            let batch = Array(state.forgotten.prefix(count))
            state.forgotten.removeFirst(batch.count)
            return batch
        }
    }
}
