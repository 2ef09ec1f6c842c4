// The table of open files, and of closed files with unreported losses.

import Base
import Caching
import Platform
import Wire

final class OpenTable: Sendable {
    private struct State {
        var nodes: [InodeID: OpenInode] = [:]
        /// The number of opens in progress for each file.
        var opening: [InodeID: Int] = [:]
        /// Closed files with an unreported loss, oldest first.
        var lost: [InodeID] = []

        /// Removes a file from `lost`. Returns whether it was there.
        mutating func takeLoss(of inode: InodeID) -> Bool {
            guard let index = lost.firstIndex(of: inode) else { return false }
            lost.remove(at: index)
            return true
        }
    }
    private static let mostLost = 4_096
    private let leases: LeaseCache
    private let known = Monitor(State(), rank: .table)

    init(leases: LeaseCache) { self.leases = leases }

    var count: Int { known.withLock { $0.nodes.count } }
    func isOpen(_ inode: InodeID) -> Bool { known.withLock { $0.nodes[inode] != nil } }
    func node(_ inode: InodeID) -> OpenInode? { known.withLock { $0.nodes[inode] } }
    /// All open files, by ascending inode.
    var nodes: [OpenInode] {
        known.withLock { Array($0.nodes.values) }.sorted { $0.inode < $1.inode }
    }

    /// Returns whether a file has an unreported loss, and marks it as reported.
    func reportLoss(of inode: InodeID) -> Bool {
        known.withLock { state in
            if state.takeLoss(of: inode) { return true }
            return state.nodes[inode]?.state.withLock { state in
                defer { state.writes.noteReported(state.buffer.failures) }
                return state.hasUnreportedLoss
            } ?? false
        }
    }

    /// Changes of these files were lost. Their present or next handles report the error.
    func noteLoss(of inodes: [InodeID]) {
        known.withLock { known in
            for inode in inodes { known.nodes[inode]?.state.update { $0.buffer.noteLoss() } }
            known.lost += inodes.filter { known.nodes[$0] == nil }
            known.lost.removeFirst(max(0, known.lost.count - Self.mostLost))
        }
    }
    /// Runs `body`, which opens a file. The file's entry is kept meanwhile, because the reply may
    /// be older than the cached state.
    func opening<Value>(
        _ inode: InodeID, _ body: () throws(FileError) -> Value
    ) throws(FileError) -> Value {
        known.withLock { $0.opening[inode, default: 0] += 1 }
        defer {
            let node = known.withLock { known -> OpenInode? in
                let count = known.opening[inode] ?? 1
                known.opening[inode] = count > 1 ? count - 1 : nil
                return known.nodes[inode]
            }
            if let node { release(node) }
        }
        return try body()
    }
    /// Adds a reference to a file. Calls `make` if the file is not in the table.
    func open(
        _ inode: InodeID, make: () -> OpenInode
    ) -> (node: OpenInode, isNew: Bool) {
        known.withLock { known in
            if let node = known.nodes[inode] {
                node.state.withLock { $0.handles.retain() }
                return (node, false)
            }
            let node = make()
            let hasLoss = known.takeLoss(of: inode)
            node.state.withLock { state in
                state.handles.retain()
                if hasLoss { state.buffer.noteLoss() }
            }
            known.nodes[inode] = node
            return (node, true)
        }
    }
    /// Adds a reference to a file until `close`. Returns false if the file has left the table.
    func use(_ node: OpenInode) -> Bool {
        known.withLock { known in
            guard known.nodes[node.inode] === node else { return false }
            node.state.withLock { $0.handles.retain() }
            return true
        }
    }
    /// Drops a reference.
    func close(_ node: OpenInode) {
        known.withLock { _ in node.state.withLock { $0.handles.release() } }
        release(node)
    }
    /// Removes a file that has no references and no unsettled writes, and notifies the leader.
    func release(_ node: OpenInode, isUrgent: Bool = false) {
        let opens = known.withLock { known -> Int in
            node.state.withLock { state -> Int in
                guard state.handles.users == 0, state.buffer.isClean,
                    known.opening[node.inode] == nil
                else { return 0 }
                if known.nodes[node.inode] === node {
                    known.nodes[node.inode] = nil
                    if state.hasUnreportedLoss {
                        known.lost.append(node.inode)
                        known.lost.removeFirst(max(0, known.lost.count - Self.mostLost))
                    }
                }
                return state.handles.takeOpens()
            }
        }
        for _ in 0..<opens { leases.close(node.inode, in: node.session, isUrgent: isUrgent) }
    }
}
