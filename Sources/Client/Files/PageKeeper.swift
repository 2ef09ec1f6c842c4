// Decides whether the kernel keeps its cached pages of a file at an open or a lock (K11).
//
// A mount calls `confirm`, `ReplyOrder.willOpen` and `decide` before it replies to an open.
// `PageRetention` has the states, and `PageLedger` carries them from a close to the next open.

import Base
import Caching
import Logging
import Platform
import Wire

package final class PageKeeper: Sendable {
    /// What an open does with the kernel's pages.
    package struct Decision: Sendable {
        fileprivate let drop: PageRetention.Drop?
        /// The kernel may serve the handle's reads without a request.
        package let isWarm: Bool
        package var keepsPages: Bool { drop == nil }
    }

    private let metadata: MetadataClient
    private let data: DataPath
    private let abandoned: AbandonedFileCheck

    init(metadata: MetadataClient, data: DataPath, table: OpenTable, prefetcher: FilePrefetcher) {
        (self.metadata, self.data) = (metadata, data)
        abandoned = AbandonedFileCheck(
            masters: metadata.masters, data: data, table: table, prefetcher: prefetcher)
    }

    /// Asks the leader about the writes that the attributes of a newly opened file cannot show.
    /// Without an answer, the open drops the pages.
    package func confirm(_ file: OpenFile, _ cancellation: Cancellation? = nil) {
        confirm(file, within: Deadline(nil, cancellation))
    }

    func confirm(_ file: OpenFile, within limit: Deadline) {
        let node = file.node
        if file.isLocal, metadata.delegations.isAlone(file.inode) {
            return node.state.withLock { $0.pages.retention.markExclusive() }
        }
        let size = node.state.withLock { $0.size }
        guard file.options.read, size > 0, !file.inode.isHistorical else { return }
        // Delegated directories remain usable while the masters elect a leader.
        let deadline =
            file.isLocal ? limit.within(MasterSession.briefTimeout) : limit
        guard abandoned.run(deadline) else {
            return node.state.withLock { $0.pages.retention.markOutdated() }
        }
        // For a small file that is about to change again, the query costs more than it saves.
        guard !file.isLocal, !file.options.write || size > Limits.block else { return }
        do throws(FileError) {
            try findHiddenWrites(to: node, deadline)
        } catch {
            clientLog.debug("cannot confirm the cached pages of a file: \(error)")
            node.state.withLock { $0.pages.retention.markOutdated() }
        }
    }

    /// Asks whether a change of this client has hidden another client's write (K2).
    private func findHiddenWrites(to node: OpenInode, _ deadline: Deadline) throws(FileError) {
        let mark = node.state.withLock { state -> FileEnd? in
            guard case .unconfirmed(let since) = state.pageTrust else { return nil }
            return FileEnd(
                inode: node.inode, end: 1, truncation: state.map.truncation, modified: since)
        }
        guard let mark else { return }
        let asked = BootClock.now()
        guard case .extended(let outcomes) = try metadata.outcome(of: .look([mark]), deadline),
            let outcome = outcomes.first
        else { throw .io }
        node.state.update { state in
            state.adopt(outcome, truncation: mark.truncation, asked: asked)
            guard case .done = outcome else { return state.pages.retention.markOutdated() }
            state.pages.retention.confirm()
        }
    }

    /// Follows the invalidation of the file's known changes. `didUse` must get the result.
    package func decide(_ file: OpenFile) -> Decision {
        file.node.state.withLock { state in
            let isTrusted =
                switch state.pageTrust {
                case .current: true
                case .unconfirmed: !file.options.read
                case .outdated, .diverged: false
                }
            guard isTrusted, state.pages.isSettled, !file.options.truncate else {
                return Decision(drop: state.pages.retention.drop, isWarm: false)
            }
            // Kept pages cause no read request, but the file must be revalidated (K2).
            if state.pages.retention.hasPages { state.pages.markCached() }
            return Decision(drop: nil, isWarm: state.pages.retention.hasPages)
        }
    }

    /// A program has read or written through a handle, so the kernel has finished its open.
    package func didUse(_ file: OpenFile, _ decision: Decision?) {
        if let drop = decision?.drop {
            file.node.state.withLock { $0.pages.retention.finish(drop) }
        }
    }

    /// A call may have changed only the kernel's pages, or only the file.
    package func markDiverged(_ file: OpenFile) {
        file.node.state.withLock { $0.pages.retention.markDiverged() }
    }

    /// Whether the pages show all writes of the earlier holders of a lock that was just granted.
    package func keepsPages(afterLocking file: OpenFile) -> Bool {
        func isCurrent() -> Bool {
            file.node.state.withLock {
                // A small file is cheaper to read again than to confirm.
                $0.size > Limits.block && $0.pages.isCached && $0.pages.isSettled
                    && $0.pageTrust == .current
            }
        }
        // The previous holder may have been evicted a moment ago.
        return isCurrent() && abandoned.run(maxAge: .zero, Deadline(Limits.requestTimeout))
            && isCurrent()
    }

    /// Runs periodically. The first check precedes most reads, because it may discard everything.
    func revalidate(_ nodes: [OpenInode]) {
        let isNeeded = nodes.contains { node in
            !node.inode.isHistorical
                && node.state.withLock { $0.pages.isCached && $0.handles.isShared }
        }
        if isNeeded || !abandoned.hasRun { abandoned.run(Deadline(MasterSession.briefTimeout)) }
    }
}
