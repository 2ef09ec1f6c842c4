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

package import Base
package import Client
package import ClientData
import ClientPure
import ClientSessions
import Platform

package final class ReplyOrder: Sendable {
    /// The interval at which a read checks whether an invalidation waits for it.
    private static let poll = Interval(nanoseconds: 200_000)
    /// A file that has not changed for this long is read through the page cache again.
    private static let quietTime = Interval.seconds(60)

    private let masters: MasterSession
    private let kernel: any KernelNotifier
    private let table: OpenTable
    private let references: InodeReferences
    private let queue: InvalidationQueue

    package init(_ client: FileSystem, _ kernel: any KernelNotifier) {
        (self.kernel, masters) = (kernel, client.masters)
        (table, references, queue) = (client.table, client.references, client.data.invalidations)
    }

    // MARK: Invalidations

    /// Sends invalidations until the client closes. From the first call on, open files are checked
    /// for changes of other clients.
    package func run() {
        while let node = queue.next() {
            let size = node.state.withLock { $0.pages.order.begin(size: $0.size) }
            if let size { invalidate(node, size: size) }
        }
    }

    /// Invalidates a file on this thread, for a call during which the kernel holds no page lock.
    package func invalidateNow(_ file: OpenFile) {
        let size = file.node.state.wait { state -> UInt64? in
            guard !state.pages.order.isRunning else { return nil }
            state.pages.order.noteChange()
            state.pages.order.request()
            return state.pages.order.begin(size: state.size)
        }
        invalidate(file.node, size: size)
    }

    private func invalidate(_ node: OpenInode, size: UInt64) {
        kernel.dropPages(of: node.inode, extendingTo: size)
        node.state.update { $0.pages.order.end() }
        didExtend(node, to: size)
    }

    /// Queues the next invalidation. One is also needed if a truncation has passed the extension.
    private func didExtend(_ node: OpenInode, to size: UInt64) {
        let isDue = node.state.withLock { state in
            if state.size < size {
                state.pages.order.noteEarlierSize(size)
                state.pages.order.noteChange()
                state.pages.order.request()
            }
            return state.pages.order.isDue
        }
        if isDue { queue.add(node) }
    }

    /// Returns once the kernel discards all replies that predate the file's known changes.
    private func awaitInvalidation(of node: OpenInode) {
        if node.state.withLock({ $0.pages.order.isCurrent }) || queue.finish([node]) { return }
        node.state.withLock { state in
            kernel.dropAttributes(of: node.inode)
            state.pages.order.noteDiscard()
        }
    }

    // MARK: Replies

    /// Whether a listing may include the file's attributes.
    package func isCurrent(_ inode: InodeID) -> Bool {
        table.node(inode)?.state.withLock { $0.pages.order.isCurrent } ?? true
    }

    /// Precedes a reply that gives the kernel a reference to an inode other than a directory.
    /// With `invalidates`, the kernel's attributes are discarded even if they seem unchanged.
    package func willSendEntry(
        _ file: Attributes, named name: NamePlace?, invalidates: Bool = false
    ) {
        var isOpen = false
        let new = InodeReferences.Copy(file)
        references.add(file.inode, named: name, new) { copy in
            isOpen = copy.handles > 0
            copy.noteSize(file.size)
            if invalidates {
                kernel.dropAttributes(of: file.inode)
                copy.mayLackSize = true
            }
            if !isOpen { replace(&copy, with: new, of: file.inode) }
        }
        if isOpen, let node = table.node(file.inode) { awaitInvalidation(of: node) }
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
        guard isOpen, let node = table.node(file.inode),
            !node.state.withLock({ $0.pages.order.precedesInvalidation() })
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
        var mayLackSize = false
        let size = node.state.withLock { state in
            let new = InodeReferences.Copy(state.shown)
            references.update(file.inode) { copy in
                defer { mayLackSize = copy.mayLackSize }
                if !isEmptied { copy.noteSize(new.size) }
                copy.handles += 1
                guard copy.handles == 1, !isEmptied else { return }
                replace(&copy, with: new, of: file.inode)
                state.pages.order.noteEarlierSize(copy.sizeBound)
            }
            return state.size
        }
        guard !isEmptied else { return }
        // An outdated prefill could store its pages after the kernel has dropped the others.
        node.state.wait(atMost: Limits.lockPark) { $0.pages.hasStalePrefill ? nil : () }
        awaitInvalidation(of: node)
        guard mayLackSize, !file.isLocal else { return }
        kernel.extend(node.inode, to: size)
        references.update(node.inode) { $0.mayLackSize = false }
        didExtend(node, to: size)
    }

    /// Counts a handle that the kernel has from an earlier process, and queues the invalidation of
    /// its file (K34). `didClose` must follow.
    func inherit(_ file: OpenFile) {
        let shown = file.node.state.withLock { $0.shown }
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
        var (isResized, changed) = file.node.state.withLock {
            ($0.isResizedRemotely, $0.attributes.changed)
        }
        references.update(file.inode) { if $0.isResizedRemotely { isResized = true } }
        return isResized && masters.writeTime() - changed < Self.quietTime
    }

    package func didClose(_ file: OpenFile) {
        file.node.state.withLock { state in
            var last = InodeReferences.Copy(state.shown)
            last.sizeBound = max(last.sizeBound, state.pages.order.sizeBound)
            if !state.pages.order.isCurrent { last.digest = 0 }
            references.update(file.inode) { copy in
                last.handles = max(0, copy.handles - 1)
                last.mayLackSize = copy.mayLackSize
                last.isResizedRemotely = copy.isResizedRemotely || state.isResizedRemotely
                copy = last
            }
        }
    }

    /// Calls `reply` for a read of `count` bytes into the page cache. Returns false instead if the
    /// read must fail, because the kernel could ignore the new end (`fuse_read_update_size`).
    func sendRead(_ read: Range<UInt64>, count: Int, of file: OpenFile, _ reply: () -> Void)
        -> Bool
    {
        let node = file.node
        let (mayShrink, isStale) = node.state.withLock {
            ($0.pages.order.mayShrink(read, count: count, size: $0.size), $0.pages.hasStalePages)
        }
        guard mayShrink else {
            reply()
            if isStale { queue.request(node) }
            return true
        }
        // The kernel repeats a failed read-ahead, but not the read of a single page. Before that
        // fails, another request gives the kernel the size.
        var mayRequestSize = read.count <= Limits.page
        let stalled = BootClock.now() + Limits.lockPark
        while true {
            var smallerSize: UInt64?
            // The lock keeps the next invalidation from starting before the reply.
            let isSent = node.state.withLock { state -> Bool? in
                switch state.pages.order.admit(read, count: count, size: state.size) {
                case .send:
                    reply()
                    return true
                case .refuse: return false
                case .wait: break
                }
                guard kernel.isWaitingForPage(of: node.inode) || BootClock.now() > stalled else {
                    return nil
                }
                if exchange(&mayRequestSize, with: false) {
                    state.pages.order.beginShrink()
                    smallerSize = state.size
                    return nil
                }
                if !state.pages.order.hasRefusals { kernel.dropAttributes(of: node.inode) }
                state.pages.order.refuse(read)
                return false
            }
            if let isSent { return isSent }
            if let smallerSize {
                let taken = kernel.shrink(node.inode, to: smallerSize) ? smallerSize : nil
                node.state.withLock { $0.pages.order.endShrink(to: taken, size: $0.size) }
            } else {
                queue.request(node)
                BootClock.sleep(Self.poll)
            }
        }
    }
}

extension InodeState {
    /// A local truncation counts as a change, but restores `changedAt`.
    fileprivate var isResizedRemotely: Bool { pages.order.isResized && validity.changedAt > .zero }
}
