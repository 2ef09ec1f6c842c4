// What the kernel's page cache may hold of open files, and which files it must drop.
//
// Invariant: the kernel learns of a change within a second, so it may serve cached pages without a
// request for each read.

import Base
import ClientPure
import Platform

/// The kernel's cache of one file.
struct PageCacheState {
    var order: InvalidationOrder
    var retention = PageRetention()
    /// The kernel may have current pages of the file.
    private(set) var isCached = false
    /// The last change that has outdated some pages.
    private var lastStaleChange: UInt64 = 0
    private var scatter = Scatter()
    /// Ranges that are being fetched for a prefill.
    private var planned: [Range<UInt64>] = []
    /// Prefills that are writing to the page cache now.
    private(set) var prefills = 0
    /// The file has changed during one of them.
    private(set) var hasStalePrefill = false

    init(size: UInt64) { order = InvalidationOrder(size: size) }

    var hasStalePages: Bool { order.finished < lastStaleChange }
    /// The kernel has dropped the pages that predate the known changes, and gets no more of them.
    var isSettled: Bool { order.isCurrent && !hasStalePrefill }

    mutating func markCached() {
        isCached = true
        retention.markCached()
    }
    /// The kernel still has pages from an earlier open that had the same tag.
    mutating func inherit(_ trust: PageRetention.Trust) {
        (retention, isCached) = (PageRetention(trust), true)
    }
    /// The kernel has the file open from an earlier process, with any pages (K34). If the file
    /// may be shorter than the kernel assumes, each short read must follow the invalidation.
    mutating func distrust(mayBeShorter: Bool) {
        inherit(.diverged)
        if mayBeShorter { order.forgetSize() }
        invalidate()
    }
    /// The kernel drops the pages of a file that it empties.
    mutating func markEmptied() { isCached = false }

    /// Marks the kernel's pages and attributes as outdated.
    mutating func invalidate() {
        order.noteChange()
        if isCached { lastStaleChange = order.changes }
        isCached = false
        scatter.forgetGiven()
        if prefills > 0 { hasStalePrefill = true }
    }

    /// Reserves the ranges to prefill after a read of `count` bytes.
    mutating func planPrefill(around offset: UInt64, count: Int, size: UInt64) -> [Range<
        UInt64
    >] {
        guard size > offset, !planned.contains(where: { $0.contains(offset) }) else { return [] }
        let ranges = scatter.surroundings(of: offset, size: size)
        guard ranges.reduce(0, { $0 + $1.count }) > count else { return [] }
        planned += ranges
        return ranges
    }
    mutating func endPlan(_ ranges: [Range<UInt64>]) {
        planned.removeAll(where: ranges.contains)
    }
    mutating func beginPrefill() {
        prefills += 1
        markCached()
    }
    /// Returns false if the prefill may have stored outdated pages, which need an invalidation.
    mutating func endPrefill() -> Bool {
        prefills -= 1
        defer { if prefills == 0 { hasStalePrefill = false } }
        guard hasStalePrefill || !isCached else { return true }
        order.noteChange()
        return false
    }
}

/// The files whose invalidations are due.
package final class InvalidationQueue: Sendable {
    private struct State {
        var nodes: ArraySlice<OpenInode> = []
        var queued: Set<ObjectIdentifier> = []
        var isFollowed = false
        var checkedAt = Instant.zero
        var writerLostAt = Instant.zero
        var isClosed = false
    }
    private let state = Monitor(State())

    package init() {}

    /// Whether a mount consumes the queue.
    var isFollowed: Bool { state.withLock { $0.isFollowed } }

    package func follow() { state.withLock { $0.isFollowed = true } }

    /// When the last complete check of all files in the kernel's cache began.
    var checkedAt: Instant { state.withLock { $0.checkedAt } }
    func noteCheck(at time: Instant) { state.withLock { $0.checkedAt = time } }

    /// When the leader last announced a lost writer (`AbandonedFileCheck`).
    var writerLostAt: Instant { state.withLock { $0.writerLostAt } }
    func noteLostWriter() { state.withLock { $0.writerLostAt = BootClock.now() } }

    /// Requests the invalidation of a file's changes so far. Returns the number of the last one.
    @discardableResult package func request(_ node: OpenInode) -> UInt64 {
        let (change, isDue) = node.note { state in
            state.pages.order.request()
            return (state.pages.order.changes, state.pages.order.isDue)
        }
        if isDue { add(node) }
        return change
    }
    package func add(_ node: OpenInode) {
        state.update { state in
            guard state.isFollowed, state.queued.insert(ObjectIdentifier(node)).inserted else {
                return
            }
            state.nodes.append(node)
        }
    }
    /// Waits for the next file. Returns nil after `close`.
    package func next() -> OpenInode? {
        follow()
        return state.wait { state -> OpenInode?? in
            if state.isClosed { return .some(nil) }
            guard let node = state.nodes.popFirst() else { return nil }
            state.queued.remove(ObjectIdentifier(node))
            if state.nodes.isEmpty { state.nodes = [] }
            return node
        }
    }

    /// Has the changes of these files invalidated. Returns false if that stalls: a page can be
    /// locked by a read from a silent server, or by a call that waits for the caller.
    @discardableResult package func finish(_ nodes: [OpenInode]) -> Bool {
        guard isFollowed else { return true }
        let end = BootClock.now() + Limits.lockPark
        return zip(nodes, nodes.map { request($0) }).allSatisfy { node, change in
            node.wait(atMost: end - BootClock.now()) { $0.pages.order.finished >= change }
        }
    }

    package func close() { state.update { $0.isClosed = true } }
}
