// What the kernel's page cache may hold of open files, and which files it must drop.
//
// Invariant: the kernel learns of a change within a second, so it may serve cached pages without a
// request for each read.

import Base
import Caching
import Platform

/// The kernel's cache of one file.
struct PageCacheState {
    private let inode: InodeID
    private let invalidations: InvalidationQueue
    /// The kernel may have pages of the file.
    private(set) var isCached = false
    /// The pages have been stale since this time, and the invalidation is not yet queued.
    private var staleSince: Instant?
    /// Reads of the kernel that have no reply yet.
    private var reads = 0
    /// The size in the last attributes that a caller got, and when it first got that size.
    private(set) var reportedSize = (bytes: UInt64.max, at: Instant.zero)
    /// An upper bound on the size that the kernel assumes.
    private var largestSize: UInt64 = 0
    /// Invalidations that the kernel is executing now, and the reads refused because of them.
    private var drops = 0
    private var refusedReads: [Range<UInt64>] = []
    private var scatter = Scatter()
    /// Ranges that are being fetched for a prefill.
    private var planned: [Range<UInt64>] = []
    /// Prefills that are writing to the page cache now.
    private(set) var prefills = 0

    init(of inode: InodeID, _ invalidations: InvalidationQueue) {
        self.inode = inode
        self.invalidations = invalidations
    }

    mutating func markCached() { isCached = true }
    /// The kernel drops the pages of a file that it empties.
    mutating func markEmptied() { isCached = false }
    mutating func noteReported(size: UInt64) {
        if reportedSize.bytes != size { reportedSize = (size, BootClock.now()) }
        largestSize = max(largestSize, size)
    }

    /// Makes the kernel drop its pages of the file.
    mutating func invalidate() {
        if isCached { staleSince = staleSince ?? BootClock.now() }
        isCached = false
        scatter.forgetGiven()
        deliverInvalidation()
    }
    /// If an invalidation arrives during a read, the kernel treats a short reply as outdated: it
    /// keeps the old size and fills it with zeros. An invalidation therefore waits for a moment
    /// without reads, but no longer than the revalidation interval.
    mutating func deliverInvalidation() {
        guard let since = staleSince,
            reads == 0 || BootClock.now() - since > FileMetadata.revalidationInterval
        else { return }
        staleSince = nil
        invalidations.add(inode)
    }
    /// Whether a read may be about to get a short reply that an invalidation would void.
    func hasShortReads(size: UInt64) -> Bool { reads > 0 && size < largestSize }
    mutating func beginDrop() {
        drops += 1
        refusedReads = []
    }
    mutating func endDrop() { drops -= 1 }

    /// Whether an invalidation may have overtaken a read that ends before the kernel's size. The
    /// repetition of a refused read is safe, because it follows the invalidation.
    func isOvertaken(_ read: Range<UInt64>, count: Int) -> Bool {
        drops > 0 && count < read.count && read.lowerBound + UInt64(count) < largestSize
            && !refusedReads.contains { $0.contains(read.lowerBound) }
    }
    mutating func refuse(_ read: Range<UInt64>) { refusedReads.append(read) }

    mutating func beginRead(size: UInt64) {
        reads += 1
        largestSize = max(largestSize, size)
    }
    mutating func endRead() {
        reads -= 1
        deliverInvalidation()
    }

    /// Reserves the ranges to prefill after a read of `count` bytes.
    mutating func planPrefill(around offset: UInt64, count: Int, size: UInt64) -> [Range<UInt64>] {
        guard size > offset, !planned.contains(where: { $0.contains(offset) }) else { return [] }
        let ranges = scatter.surroundings(of: offset, size: size)
        guard ranges.reduce(0, { $0 + $1.count }) > count else { return [] }
        planned += ranges
        return ranges
    }
    mutating func endPlan(_ ranges: [Range<UInt64>]) { planned.removeAll(where: ranges.contains) }
    mutating func beginPrefill() {
        prefills += 1
        isCached = true
    }
    mutating func endPrefill() { prefills -= 1 }
}

/// The files whose pages the kernel must drop. Files add themselves while they are locked.
final class InvalidationQueue: Sendable {
    private struct State {
        var inodes: [InodeID] = []
        /// Files whose pages the kernel is dropping now.
        var dropping: [InodeID] = []
        var isFollowed = false
        var checkedAt = Instant.zero
        var isClosed = false
    }
    private let state = Monitor(State())

    /// Whether a mount consumes the queue.
    var isFollowed: Bool { state.withLock { $0.isFollowed } }

    /// When the last complete check of all files in the kernel's cache began.
    var checkedAt: Instant { state.withLock { $0.checkedAt } }
    func noteCheck(at time: Instant) { state.withLock { $0.checkedAt = time } }

    func add(_ inode: InodeID) {
        state.update { state in
            guard state.isFollowed, !state.inodes.contains(inode) else { return }
            state.inodes.append(inode)
        }
    }
    /// Waits for the next file. Returns nil after `close`.
    func next() -> InodeID? {
        state.withLock { $0.isFollowed = true }
        while true {
            let next = state.wait(atMost: .seconds(60)) { state -> InodeID?? in
                if state.isClosed { return .some(nil) }
                guard !state.inodes.isEmpty else { return nil }
                state.dropping.append(state.inodes[0])
                return .some(state.inodes.removeFirst())
            }
            if let next { return next }
        }
    }
    func finish(_ inode: InodeID) {
        state.update { state in
            if let index = state.dropping.firstIndex(of: inode) { state.dropping.remove(at: index) }
        }
    }

    /// Makes the kernel write and drop its pages of these files. The wait is bounded, because a
    /// page can be locked by a call that waits for the caller.
    func dropPages(of inodes: [InodeID]) {
        for inode in inodes { add(inode) }
        waitForDrops(of: Set(inodes))
    }
    /// Waits, equally bounded, until no invalidation of these files is queued or running.
    func waitForDrops(of files: Set<InodeID>) {
        state.wait(atMost: Limits.lockPark) {
            files.isDisjoint(with: $0.inodes + $0.dropping) ? () : nil
        }
    }

    func close() { state.update { $0.isClosed = true } }
}
