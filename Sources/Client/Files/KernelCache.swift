// Controls the caches of the kernel in front of a mount: inode references, the TTL of attributes
// and names, page expiry, and prefill. After a small random read, a prefill gives the kernel
// the rest of the fetched blocks, and larger ranges if much of the file is read that way.
//
// Invariants:
//  1. A prefill never overwrites pages while this client may write or truncate the file. Written
//     bytes reach the kernel's pages before they reach the client.
//  2. A prefill that is outdated when it completes is invalidated.
//  3. A prefill may wait for a page that another thread is reading, so only a limited number of
//     threads prefill at a time.

package import Base
import Caching
import Platform
import Synchronization

/// The version of a file's content. There is none while this client may be changing it.
private struct ContentVersion: Equatable {
    let changes: UInt64
    let writes: UInt64
    let size: UInt64

    init?(_ state: InodeState) {
        guard state.handles.writers == 0, !state.writes.isWriting, !state.validity.isInconsistent,
            state.buffer.isClean
        else {
            return nil
        }
        (changes, writes, size) = (state.pages.order.changes, state.buffer.tick, state.size)
    }
}

/// The interface through which a mount keeps the kernel coherent.
package final class KernelCache: Sendable {
    /// The kernel's pages are dropped if the leader has not confirmed them for this long.
    private static let pageAge = Interval.milliseconds(900)
    private static let maxPrefills = 32
    /// The deadline for reading the content of one prefill.
    private static let timeout = Interval.seconds(1)

    package let keeper: PageKeeper
    private let delegations: DelegationCache
    private let data: DataPath
    private let table: OpenTable
    private let references: InodeReferences
    /// The number of threads that are prefilling.
    private let prefills = Mutex(0)
    private let allowsTTLs = Atomic(true)
    private let lastTTLEnd = Atomic<Int64>(0)
    /// Until then, the kernel may cache a name of a file that has links in several directories.
    private let linkedNamesEnd = Atomic<Int64>(0)

    init(
        metadata: MetadataClient, data: DataPath, table: OpenTable, references: InodeReferences,
        prefetcher: FilePrefetcher
    ) {
        keeper = PageKeeper(metadata: metadata, data: data, table: table, prefetcher: prefetcher)
        delegations = metadata.delegations
        self.data = data
        self.table = table
        self.references = references
    }

    /// Whether the kernel refers to an inode other than a directory.
    package func isReferenced(_ inode: InodeID) -> Bool { references.contains(inode) }
    /// The names under which the kernel may cache such an inode.
    package func names(of inode: InodeID) -> [NamePlace] { references.names(of: inode) }
    /// Records whether the kernel has a directory under several node numbers, each with its names.
    package func noteAliases(of directory: InodeID, exist: Bool) {
        references.noteAliases(of: directory, exist: exist)
    }
    /// The names that may keep the kernel from forgetting files which this client has removed.
    package func takeNamesOfRemoved() -> [NamePlace] { references.takeNamesOfRemoved() }
    /// Drops references that `ReplyOrder.willSendEntry` has counted.
    package func forget(_ inode: InodeID, count: UInt64) {
        guard references.drop(inode, count: count) else { return }
        if let node = table.node(inode), delegations.isUnusedOrphan(inode) {
            node.discardIfUnused()
        }
        references.queueRelease(inode)
    }

    /// Calls `reply` with the time for which the kernel may cache an inode or its entries, because
    /// no other client can change them until then. The time is nil if the inode is not delegated.
    package func withCacheTTL<Value>(_ inode: InodeID, _ reply: (Interval?) -> Value) -> Value {
        // The content of a snapshot never changes, but the list of snapshots does.
        if inode.isHistorical { return reply(inode.isSnapshotList ? nil : Limits.kernelTTL) }
        guard allowsTTLs.load(ordering: .acquiring),
            let (directory, ttl) = delegations.enterWithTTL(inode)
        else { return reply(nil) }
        defer {
            lastTTLEnd.max((BootClock.now() + ttl * 21 / 20).nanoseconds, ordering: .releasing)
            delegations.leave(directory, ttl: ttl)
        }
        return reply(ttl)
    }
    /// Whether the TTL of a directory also applies to this entry. Another client can change a file
    /// with links in several directories without a recall, so each use needs a lookup.
    package func mayCacheName(of file: Attributes) -> Bool {
        file.kind == .directory || file.inode.isHistorical || delegations.serves(file.inode)
    }
    /// Follows a link or a rename. The kernel may still cache the file's other names.
    func didName(_ file: Attributes) {
        guard file.links > 1, !mayCacheName(of: file) else { return }
        linkedNamesEnd.max(cachedUntil.nanoseconds, ordering: .releasing)
    }
    /// The TTL of attributes, given that of their delegation. A rename can take a file with several
    /// links out of the delegation, and its cached names then bypass the lookup.
    package func attributeTTL(of file: Attributes, _ ttl: Interval?) -> Interval? {
        guard file.links > 1, file.kind != .directory, !file.inode.isHistorical else { return ttl }
        let isNamed = BootClock.now().nanoseconds < linkedNamesEnd.load(ordering: .acquiring)
        return isNamed && !delegations.serves(file.inode) ? .zero : nil
    }
    /// When the kernel's cache of delegated directories expires, as of the finished replies.
    var cachedUntil: Instant { Instant(nanoseconds: lastTTLEnd.load(ordering: .acquiring)) }
    func allowTTLs(_ isAllowed: Bool) { allowsTTLs.store(isAllowed, ordering: .releasing) }

    /// Whether the file has been delegated to this client since its creation.
    package func isExclusive(_ file: OpenFile) -> Bool { delegations.isAlone(file.inode) }
    /// Records that the kernel caches the bytes of the next write.
    package func markCached(_ file: OpenFile) { file.node.state.withLock { $0.pages.markCached() } }
    /// Whether the kernel may have pages of the file.
    package func isCached(_ file: OpenFile) -> Bool {
        file.node.state.withLock { $0.pages.isCached || $0.pages.hasStalePages }
    }
    /// Has the kernel's pages of the file dropped in the background.
    package func invalidate(_ file: OpenFile) {
        file.node.state.withLock { $0.pages.order.noteChange() }
        data.invalidations.request(file.node)
    }

    /// Whether the kernel may have dirty mapped pages of the file, which this client has not seen.
    package func mayBeMapped(_ inode: InodeID) -> Bool {
        table.node(inode)?.state.withLock { $0.handles.mappers > 0 } ?? false
    }

    /// Drops the kernel's pages while the leader does not confirm them. Never blocks.
    func expirePages() {
        let oldest = BootClock.now() + Self.pageAge * -1
        guard data.invalidations.isFollowed, data.invalidations.checkedAt < oldest else { return }
        for node in table.nodes where !node.inode.isHistorical && !delegations.isLeased(node.inode)
        {
            node.state.withLock {
                if $0.pages.isCached, $0.validity.validatedAt < oldest { $0.pages.invalidate() }
            }
        }
        dropStalePages(of: table.nodes)
    }

    /// Checks the files in the kernel's cache for changes by other clients.
    func revalidate() {
        guard data.invalidations.isFollowed else { return }
        let nodes = table.nodes
        data.files.revalidateCached(nodes)
        dropStalePages(of: nodes)
        keeper.revalidate(nodes)
    }

    private func dropStalePages(of nodes: [OpenInode]) {
        for node in nodes where node.state.withLock({ $0.pages.hasStalePages }) {
            data.invalidations.request(node)
        }
    }

    /// Whether dirty mapped pages may exist that other clients must see once the owner of `lock`
    /// releases or downgrades it.
    package func mayHaveMappedWrites(under lock: FileLock) -> Bool {
        mayBeMapped(lock.inode) && data.locks.holds(lock) && !delegations.serves(lock.inode)
    }

    /// Follows a cached read of the kernel. Calls `give` with the offset and the bytes of each
    /// range to add to the page cache.
    package func prefill(
        of file: OpenFile, around offset: UInt64, count: Int,
        _ give: (UInt64, UnsafeRawBufferPointer) -> Void
    ) {
        guard count > 0, count < Limits.block, file.readsRandomly else {
            return
        }
        let isFree = prefills.withLock { prefills in
            guard prefills < Self.maxPrefills else { return false }
            prefills += 1
            return true
        }
        guard isFree else { return }
        defer { prefills.withLock { $0 -= 1 } }
        let node = file.node
        let plan = node.state.withLock { state -> (ContentVersion, [Range<UInt64>])? in
            guard let mark = ContentVersion(state) else { return nil }
            return (mark, state.pages.planPrefill(around: offset, count: count, size: mark.size))
        }
        guard let (mark, ranges) = plan, !ranges.isEmpty else { return }
        defer { node.state.withLock { $0.pages.endPlan(ranges) } }
        // A concurrent truncation must find the file in the table.
        guard table.use(node) else { return }
        defer { table.close(node) }
        let spans = ranges.flatMap { FileBlock.spans(at: $0.lowerBound, count: $0.count) }
        data.reader.fetch(spans.map(\.block), of: node)
        let deadline = Deadline(Self.timeout)
        for range in ranges {
            guard prefill(range, of: file, mark, deadline, give) else { return }
        }
    }

    /// Returns false if the content is unavailable, or is no longer that of `mark`.
    private func prefill(
        _ range: Range<UInt64>, of file: OpenFile, _ mark: ContentVersion, _ deadline: Deadline,
        _ give: (UInt64, UnsafeRawBufferPointer) -> Void
    ) -> Bool {
        let node = file.node
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: range.count, alignment: Limits.page)
        defer { buffer.deallocate() }
        let spans = FileBlock.spans(at: range.lowerBound, count: range.count)
        do throws(FileError) {
            try data.reader.read(spans, of: node, into: buffer, .blocks, deadline)
        } catch {
            // A prefill is optional: the kernel reads what it needs.
            return false
        }
        let isSame = node.state.withLock { state in
            // A missing block may be the result of a truncation that only the masters know of.
            guard ContentVersion(state) == mark, state.validity.isLayoutProven else {
                return false
            }
            state.pages.beginPrefill()
            return true
        }
        guard isSame else { return false }
        give(range.lowerBound, UnsafeRawBufferPointer(buffer))
        let isRight = node.state.update { $0.pages.endPrefill() }
        if !isRight { data.invalidations.request(node) }
        return isRight
    }
}
