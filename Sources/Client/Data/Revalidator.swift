// Confirms with the leader that the cached blocks and the kernel's pages of open files are current:
// at an open, after a lock, and periodically (K2, K11).

import Base
package import ClientMetadata
package import ClientPure
package import ClientSessions
import Logging
import Platform

package final class Revalidator: Sendable {
    /// The kernel's pages are dropped if the leader has not confirmed them for this long.
    private static let pageAge = Interval.milliseconds(900)

    private let metadata: MetadataClient
    private let data: DataPath
    private let abandoned: AbandonedFileCheck

    package init(metadata: MetadataClient, data: DataPath, prefetcher: FilePrefetcher) {
        (self.metadata, self.data) = (metadata, data)
        abandoned = AbandonedFileCheck(
            masters: metadata.masters, data: data, prefetcher: prefetcher)
    }

    /// Whether an open must call `confirm`. A mount does so together with its kernel's pages.
    package var mustConfirmBlocks: Bool {
        !data.invalidations.isFollowed && data.cache.withLock { $0.count > 0 }
    }

    /// Asks the leader about the writes that the attributes of a newly opened file cannot show.
    /// Without an answer, the open drops the pages.
    package func confirm(_ file: OpenFile, _ limit: Deadline) {
        let node = file.node
        if file.isLocal, metadata.grants.wasNeverShared(file.inode) {
            return node.note { $0.pages.retention.markExclusive() }
        }
        let size = node.size
        guard file.options.read, size > 0, !file.inode.isHistorical else { return }
        // Delegated directories remain usable while the masters elect a leader.
        let deadline =
            file.isLocal ? limit.within(MasterSession.briefTimeout) : limit
        guard abandoned.run(deadline) else {
            return node.markPagesOutdated()
        }
        // For a small file that is about to change again, the query costs more than it saves.
        guard !file.isLocal, !file.options.write || size > Limits.block else { return }
        do throws(FileError) {
            try findHiddenWrites(to: node, deadline)
        } catch {
            clientLog.debug("cannot confirm the cached pages of a file: \(error)")
            node.markPagesOutdated()
        }
    }

    /// Asks whether a change of this client has hidden another client's write (K2).
    private func findHiddenWrites(to node: OpenInode, _ deadline: Deadline) throws(FileError) {
        let mark = node.inspect { state -> FileEnd? in
            guard case .unconfirmed(let since) = state.pageTrust else { return nil }
            return FileEnd(
                inode: node.inode, end: 1, truncation: state.map.truncation, modified: since)
        }
        guard let mark else { return }
        let asked = BootClock.now()
        let outcome = try metadata.ask(.look([mark]), deadline)[0]
        node.change { state in
            state.applyRevalidation(outcome, truncation: mark.truncation, asked: asked)
            guard case .done = outcome else { return state.pages.retention.markOutdated() }
            state.pages.retention.confirm()
        }
    }

    /// Discards the cached blocks if a commit of this client has hidden a write of an earlier
    /// holder of a lock that was just granted (K8). Returns the tag of the blocks that are valid.
    package func confirm(afterLocking file: OpenFile, _ deadline: Deadline) -> CacheTag {
        let node = file.node
        if node.inspect({ $0.hasUnvalidatedChange }) {
            do throws(FileError) {
                try data.files.refresh([node], deadline)
            } catch {
                clientLog.debug("cannot confirm the cached blocks of a locked file: \(error)")
                node.change { $0.discardContent() }
            }
        }
        return node.inspect { $0.validity.tag }
    }

    /// Whether the pages show all writes of the earlier holders of a lock that was just granted.
    package func keepsPages(afterLocking file: OpenFile) -> Bool {
        func isCurrent() -> Bool {
            file.node.inspect {
                // A small file is cheaper to read again than to confirm.
                $0.size > Limits.block && $0.pages.isCached && $0.pages.isSettled
                    && $0.pageTrust == .current
            }
        }
        // The previous holder may have been evicted a moment ago.
        return isCurrent() && abandoned.run(maxAge: .zero, Deadline(Limits.requestTimeout))
            && isCurrent()
    }

    // MARK: Periodic checks

    /// Drops the kernel's pages while the leader does not confirm them. Never blocks.
    package func expirePages() {
        let oldest = BootClock.now() + Self.pageAge * -1
        guard data.invalidations.isFollowed, data.invalidations.checkedAt < oldest else { return }
        for node in data.table.nodes
        where !node.inode.isHistorical && !metadata.grants.keepsCurrent(node.inode) {
            node.note {
                if $0.pages.isCached, $0.validity.validatedAt < oldest { $0.pages.invalidate() }
            }
        }
        dropStalePages(of: data.table.nodes)
    }

    /// Checks the files in the kernel's cache for changes by other clients.
    package func revalidate() {
        guard data.invalidations.isFollowed else { return }
        let nodes = data.table.nodes
        data.files.revalidateCached(nodes)
        dropStalePages(of: nodes)
        // The first check precedes most reads, because it may discard everything.
        let isNeeded = nodes.contains { node in
            !node.inode.isHistorical
                && node.inspect { $0.pages.isCached && $0.handles.isShared }
        }
        if isNeeded || !abandoned.hasRun { abandoned.run(Deadline(MasterSession.briefTimeout)) }
    }

    private func dropStalePages(of nodes: [OpenInode]) {
        for node in nodes where node.inspect({ $0.pages.hasStalePages }) {
            data.invalidations.request(node)
        }
    }
}
