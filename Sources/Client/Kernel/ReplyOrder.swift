// Keeps the kernel from preferring an older reply to a newer one (K24, decision 0056).
//
// The rule: an invalidation precedes every reply that shows another client's change to a file.
//
//   file      a change is detected by       the invalidation
//   closed    comparing with the last reply discards attributes; the replying thread sends it
//   open      the client's `InodeState`     also drops pages and installs a larger size (K4)
//
// A reply that cannot wait does not show the change: a listing omits the attributes, and a short
// read fails, so that the kernel repeats it. The kernel does not repeat an attribute request, so a
// reply to one with a smaller size or new permissions precedes the invalidation.
//
// An invalidation also makes the kernel discard the attributes of the lookup that it precedes. They
// answer the attribute request that follows, unless a newer reply or an own change may exist.

package import Base
package import Client
package import ClientData
import ClientMetadata
import ClientPure
import ClientSessions
import Platform

package final class ReplyOrder: Sendable {
    /// The interval at which a read checks whether an invalidation waits for it.
    private static let poll = Interval(nanoseconds: 200_000)
    /// A file that has not changed for this long is read through the page cache again.
    private static let quietTime = Interval.seconds(60)

    /// The state of the mount before a lookup.
    package struct Mark {
        fileprivate let event, changes: UInt64
    }
    private struct Discarded {
        let attributes: Attributes
        let event, changes: UInt64
        let at: Instant
    }

    private let discarded = Locked(RecentTable<InodeID, Discarded>(generation: 128))
    private let metadata: MetadataClient
    private let kernel: any KernelNotifier
    private let table: OpenTable
    private let references: InodeReferences
    private let queue: InvalidationQueue

    package init(_ client: FileSystem, _ kernel: any KernelNotifier) {
        (self.kernel, metadata) = (kernel, client.metadata)
        (table, references, queue) = (client.table, client.references, client.invalidations)
    }

    // MARK: Invalidations

    /// Sends invalidations until the client closes. From the first call on, open files are checked
    /// for changes of other clients.
    package func run() {
        while let node = queue.next() {
            if let size = node.beginDueInvalidation() { invalidate(node, size: size) }
        }
    }

    /// Invalidates a file on this thread, for a call during which the kernel holds no page lock.
    package func invalidateNow(_ file: OpenFile) {
        invalidate(file.node, size: file.node.beginInvalidation())
    }

    private func invalidate(_ node: OpenInode, size: UInt64) {
        kernel.dropPages(of: node.inode, extendingTo: size)
        node.endInvalidation()
        if node.didExtendKernel(to: size) { queue.add(node) }
    }

    /// Returns once the kernel discards all replies that predate the file's known changes.
    private func awaitInvalidation(of node: OpenInode) {
        if node.isKernelCurrent || queue.finish([node]) { return }
        node.discardReplies { kernel.dropAttributes(of: node.inode) }
    }

    // MARK: Replies

    /// Whether a listing may include the file's attributes.
    package func isCurrent(_ inode: InodeID) -> Bool {
        table.node(inode)?.isKernelCurrent ?? true
    }

    /// Precedes a reply that gives the kernel a reference to an inode other than a directory.
    /// With `invalidates`, the kernel's attributes are discarded even if they seem unchanged. A
    /// lookup passes its `mark`.
    package func willSendEntry(
        _ file: Attributes, named name: NamePlace?, invalidates: Bool = false,
        since mark: Mark? = nil
    ) {
        var (isOpen, isDiscarded) = (false, false)
        let new = InodeReferences.Copy(file)
        let events = references.add(file.inode, named: name, new) { copy in
            (isOpen, isDiscarded) = (copy.handles > 0, invalidates || copy.digest != new.digest)
            copy.noteSize(file.size)
            if invalidates {
                kernel.dropAttributes(of: file.inode)
                copy.mayLackSize = true
            }
            if !isOpen { replace(&copy, with: new, of: file.inode) }
        }
        if isOpen, let node = table.node(file.inode) { awaitInvalidation(of: node) }
        guard isDiscarded, !isOpen, let mark, events.previous <= mark.event,
            !metadata.grants.mayHaveJournaled(file.inode)
        else { return }
        let entry = Discarded(
            attributes: file, event: events.own, changes: mark.changes, at: BootClock.now())
        discarded.withLock { $0.set(file.inode, to: entry) }
    }

    package var mark: Mark { Mark(event: references.lastEvent, changes: metadata.changeCount) }

    /// The attributes of a file's last reply, if the kernel has discarded them within `maxAge`.
    package func discardedAttributes(of inode: InodeID, maxAge: Interval) -> Attributes? {
        guard let entry = discarded.withLock({ $0[inode] }), BootClock.now() - entry.at < maxAge,
            entry.changes == metadata.changeCount, entry.event == references.lastEvent(of: inode)
        else { return nil }
        return entry.attributes
    }

    private func replace(
        _ copy: inout InodeReferences.Copy, with new: InodeReferences.Copy, of inode: InodeID
    ) {
        guard copy.digest != new.digest else { return }
        kernel.dropAttributes(of: inode)
        (copy.digest, copy.sizeBound) = (new.digest, max(copy.sizeBound, new.sizeBound))
        copy.mayLackSize = true
    }

    /// Precedes the reply to an attribute request.
    package func willSendAttributes(_ file: Attributes) {
        guard file.kind != .directory else { return }
        var isOpen = false
        let new = InodeReferences.Copy(file)
        references.update(file.inode) { copy in
            isOpen = copy.handles > 0
            copy.noteSize(file.size)
            if copy.digest != new.digest { copy.digest = 0 }
            copy.sizeBound = max(copy.sizeBound, file.size)
        }
        guard isOpen, let node = table.node(file.inode), !node.replyPrecedesInvalidation()
        else { return }
        awaitInvalidation(of: node)
    }

    /// Precedes the reply to a change of attributes, which the kernel always applies.
    package func willSendChange(_ file: Attributes) {
        references.update(file.inode) { copy in
            var new = InodeReferences.Copy(file, handles: copy.handles)
            new.isResizedRemotely = copy.isResizedRemotely
            copy = new
        }
    }

    /// Precedes the reply that gives the kernel a handle. `didClose` must follow. If `isEmptied`,
    /// the kernel sets the size itself, and blocks the write-back that an invalidation would need.
    package func willOpen(_ file: OpenFile, isEmptied: Bool) {
        let node = file.node
        let (size, mayLackSize) = node.addKernelHandle(in: references, isEmptied: isEmptied) {
            replace(&$0, with: $1, of: file.inode)
        }
        guard !isEmptied else { return }
        node.awaitStalePrefills()
        awaitInvalidation(of: node)
        guard mayLackSize, !file.isLocal else { return }
        kernel.extend(node.inode, to: size)
        references.update(node.inode) { $0.mayLackSize = false }
        if node.didExtendKernel(to: size) { queue.add(node) }
    }

    /// Counts a handle that the kernel has from an earlier process, and queues the invalidation of
    /// its file (K34). `didClose` must follow.
    func inherit(_ file: OpenFile) {
        let shown = file.node.attributes
        if !references.contains(file.inode) {
            references.add(file.inode, named: nil, InodeReferences.Copy(shown)) { _ in }
        }
        references.update(file.inode) { ($0.handles, $0.mayLackSize) = ($0.handles + 1, true) }
        queue.follow()
        queue.request(file.node)
    }

    /// Whether another client is resizing the file, so that a new handle must read past the page
    /// cache (K26). The kernel takes a page and the size in two steps, which no reply can order.
    package func hasUnstableSize(_ file: OpenFile) -> Bool {
        guard let changed = file.node.lastChangeIfResized(references) else { return false }
        return metadata.masters.writeTime() - changed < Self.quietTime
    }

    package func didClose(_ file: OpenFile) { file.node.removeKernelHandle(in: references) }

    /// Calls `reply` for a read of `count` bytes into the page cache. Returns false instead if the
    /// read must fail, because the kernel could ignore the new end (`fuse_read_update_size`).
    func sendRead(_ read: Range<UInt64>, count: Int, of file: OpenFile, _ reply: () -> Void)
        -> Bool
    {
        let node = file.node
        let (mayShrink, isStale) = node.review(read, count: count)
        guard mayShrink else {
            reply()
            if isStale { queue.request(node) }
            return true
        }
        // The kernel repeats a failed read-ahead, but not the read of a single page. Before that
        // fails, another request gives the kernel the size.
        var mayRequestSize = read.count <= kernel.pageSize
        let stalled = BootClock.now() + Limits.lockPark
        while true {
            let step = node.sendShort(
                read, count: count, pageSize: kernel.pageSize, mayRequestSize: mayRequestSize,
                reply: reply,
                isBlocked: { kernel.isWaitingForPage(of: node.inode) || BootClock.now() > stalled },
                discardReplies: { kernel.dropAttributes(of: node.inode) })
            switch step {
            case .sent: return true
            case .refused: return false
            case .shrinking(let size):
                mayRequestSize = false
                node.endShrink(to: kernel.shrink(node.inode, to: size) ? size : nil)
            case .waiting:
                queue.request(node)
                BootClock.sleep(Self.poll)
            }
        }
    }
}
