// Keeps a change from becoming durable before the data of earlier closed files (K19, K42).
//
// To "order" a closed file is to send its data and make the journal wait for it, so that the caller
// need not (K63). A file that cannot be ordered is settled.

package import Base
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

package final class ClosedFiles: Sendable {
    /// With fewer working replicas, one failure would stop the set, and the journal with it.
    private static let replicas = 3

    private let metadata: MetadataClient
    private let flusher: Flusher
    private let writer: ChunkWriter
    private let queues: WriteQueues
    private let routes: SetRoutes
    private let flushList: FlushList
    private let losses: LossLog
    private let table: OpenTable

    init(
        metadata: MetadataClient, flusher: Flusher, writer: ChunkWriter, queues: WriteQueues,
        routes: SetRoutes, flushList: FlushList, losses: LossLog, table: OpenTable
    ) {
        (self.metadata, self.flusher, self.writer, self.queues) = (
            metadata, flusher, writer, queues
        )
        (self.routes, self.flushList, self.losses, self.table) = (routes, flushList, losses, table)
    }

    // MARK: Ordering

    /// Precedes a new name of a file, which must follow the writes that preceded a close (K42).
    package func order(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        guard let node = table.node(inode), node.inspect(Self.isUnordered) else { return }
        try order([node], deadline)
    }

    /// Precedes a journaled change that destroys content of `victim`, or moves a directory (K19).
    package func orderAll(before victim: InodeID?, _ deadline: Deadline) throws(FileError) {
        try order(closed(beside: victim).filter { $0.inspect(Self.isUnordered) }, deadline)
        try checkLosses(deadline)
    }

    private static func isUnordered(_ state: borrowing InodeState) -> Bool {
        state.buffer.isDeferred && state.writes.precedence == nil
    }

    private func order(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        var (sent, rest) = ([OpenInode](), [OpenInode]())
        for node in nodes {
            if node.inspect({ !$0.map.isLayered && !$0.session.isDead }) {
                try writer.send(node.change { $0.demandAll() }.blocks, of: node, deadline)
                sent.append(node)
            } else {
                rest.append(node)
            }
        }
        for node in sent where try !precedeJournal(node, deadline) { rest.append(node) }
        if !rest.isEmpty { try settle(rest.sorted { $0.inode < $1.inode }, deadline) }
    }

    /// Makes the journal wait for data that is on its way. Returns false if it cannot.
    private func precedeJournal(_ node: OpenInode, _ deadline: Deadline) throws(FileError) -> Bool {
        let (before, session, place) = node.inspect {
            (Version($0), $0.session, $0.map.place(of: FileBlock(at: max($0.size, 1) - 1).chunk))
        }
        guard let before, case .at(let chunk) = place,
            routes.view(of: chunk.set)?.locations.count(where: \.isUp) ?? 0 >= Self.replicas,
            !queues.hasFills(for: chunk.set, session),
            try metadata.grants.beginDependency(
                on: node.inode, with: before.end, in: session, deadline)
        else { return false }
        let isUnchanged = node.change { state in
            guard Version(state) == before, state.session === session else { return false }
            state.writes.precedence = .inFlight
            return true
        }
        if !isUnchanged { metadata.grants.cancelDependency(on: node.inode, in: session) }
        return isUnchanged
    }

    /// The state of a file whose data can precede the journal.
    private struct Version: Equatable {
        let end: RecoverableEnd
        let lastWrite: UInt64
        let commits: Int

        init?(_ state: borrowing InodeState) {
            guard state.writes.precedence == nil, let end = state.sentEnd,
                let commits = state.writes.finishedCommits
            else { return nil }
            (self.end, lastWrite, self.commits) = (end, state.buffer.tick, commits)
        }
    }

    // MARK: Settling

    /// Precedes a write to an ordered file or a new mtime, which its open end does not cover.
    package func settleIfOrdered(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        if node.inspect({ $0.writes.precedence != nil }) { try flusher.settle(node, deadline) }
    }

    /// Settles all closed files before a change destroys content of `victim` (K19). Their sizes
    /// then precede the change in the journal. The caller must not be in the `WriteGate` (V32).
    package func settleAll(before victim: InodeID?, _ deadline: Deadline) throws(FileError) {
        try flushAll(before: victim, deadline)
        try checkLosses(deadline)
    }
    /// The same, but a loss does not refuse the change.
    func flushAll(before victim: InodeID?, _ deadline: Deadline) throws(FileError) {
        try settle(closed(beside: victim), deadline)
    }

    /// Settles the closed files of one volume in a batch.
    package func settleAll(in volume: VolumeID, _ deadline: Deadline) throws(FileError) {
        try settle(
            closed(beside: nil).filter { $0.inspect { $0.label.volume == volume } }, deadline)
        try checkLosses(deadline)
    }

    private func settle(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        guard !nodes.isEmpty else { return }
        let start = BootClock.now()
        defer { SlowRequests.note("flush of files closed earlier", since: start) }
        try flusher.settle(nodes, deadline)
    }

    private func closed(beside victim: InodeID?) -> [OpenInode] {
        guard metadata.hasJournal, flushList.hasDeferred else { return [] }
        return flushList.nodes.filter { node in
            node.inode != victim && node.inspect { $0.buffer.isDeferred }
        }
    }

    /// Refuses to destroy content if closed files were lost (K19). It waits for no chunk server.
    func checkLosses(_ deadline: Deadline) throws(FileError) {
        guard metadata.hasJournal else { return }
        // The journal of a dead session is reported as lost before the change can proceed.
        try metadata.commitJournal(.endedSession, deadline)
        if losses.refusesRemoval(begun: deadline.begin) { throw .io }
    }
}
