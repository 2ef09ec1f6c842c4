// The order of replies and invalidations for one open file (K24, decision 0056).
//
// The kernel applies whichever of two concurrent replies it processes first, and discards the
// attributes of the other. An invalidation discards those of all earlier requests. Each change by
// another client therefore gets a number, and a reply follows the invalidation of that number.

package import Base

package struct InvalidationOrder: Sendable {
    /// What to do with the reply to a short read.
    package enum Verdict: Sendable {
        case send
        /// The read must fail. The kernel repeats it if a program waits for its pages.
        case refuse
        /// An invalidation must finish first.
        case wait
    }

    /// The number of the last change, and of the last one that a finished invalidation covers.
    package private(set) var changes: UInt64 = 0
    package private(set) var finished: UInt64 = 0
    private var requested: UInt64 = 0
    /// The change that the running invalidation covers.
    private var running: UInt64?
    /// An upper bound on the size that the kernel assumes.
    package private(set) var sizeBound: UInt64
    /// The file has a smaller size or new permissions, which the kernel takes from a reply.
    private var needsReply = false
    /// Another client has extended the file since the last invalidation began.
    private var hasGrown = false
    /// The size has changed since the file was opened.
    package private(set) var isResized = false
    /// The reads that were refused since the last change and the start of the last invalidation.
    private var refused: [Range<UInt64>] = []
    /// An empty read has given the kernel a size that is still too large. Like every new size, it
    /// makes the kernel ignore the ends of all reads that were in progress.
    private var isOvertaken = false
    /// The number of attribute requests that the mount has caused and is waiting for.
    private var shrinkRequests = 0

    package init(size: UInt64) { sizeBound = size }

    package var isCurrent: Bool { finished == changes }
    package var isRunning: Bool { running != nil }
    package var hasRefusals: Bool { !refused.isEmpty }
    /// Whether a requested invalidation can begin.
    package var isDue: Bool { running == nil && finished < requested }

    // MARK: Changes

    /// The kernel's pages and attributes are outdated.
    package mutating func noteChange() {
        changes += 1
        refused = []
    }
    package mutating func noteAttributes(from old: Attributes, to new: Attributes) {
        sizeBound = max(sizeBound, new.size)
        if new.size != old.size { isResized = true }
        if new.size < old.size || (new.mode, new.user, new.group) != (old.mode, old.user, old.group)
        {
            needsReply = true
        }
    }
    /// A reply must not install the larger size: the kernel would expose the zeros in its old last
    /// page until it has dropped all pages before that one.
    package mutating func noteGrowth() { hasGrown = true }
    /// The kernel may assume a size from the time before the file was opened.
    package mutating func noteEarlierSize(_ size: UInt64) {
        if size > sizeBound { (sizeBound, needsReply) = (size, true) }
    }
    /// The kernel may assume any size. The next reply that it accepts corrects that.
    package mutating func forgetSize() { sizeBound = .max }
    /// The kernel has truncated the file itself.
    package mutating func noteTruncation(to size: UInt64) { (sizeBound, hasGrown) = (size, false) }

    // MARK: Invalidations

    /// Requests an invalidation of all changes so far.
    package mutating func request() { requested = changes }
    /// Begins an invalidation if one is due. Returns the size to which it must extend the kernel's
    /// file, or 0.
    package mutating func begin(size: UInt64) -> UInt64? {
        guard isDue else { return nil }
        (running, refused) = (changes, [])
        return exchange(&hasGrown, with: false) ? size : 0
    }
    package mutating func end() { finished = exchange(&running, with: nil) ?? finished }

    // MARK: Replies

    /// Whether the reply to an attribute request must precede the invalidation that would void it.
    package mutating func precedesInvalidation() -> Bool {
        if isCurrent { needsReply = false }
        return needsReply && !isRunning || shrinkRequests > 0 && !hasGrown
    }

    /// Until `endShrink`, a read waits for an attribute request, and an invalidation for that read.
    package mutating func beginShrink() { shrinkRequests += 1 }
    /// `taken` is the size that the kernel now has, if it has taken one. `size` is the file's.
    package mutating func endShrink(to taken: UInt64?, size: UInt64) {
        shrinkRequests -= 1
        if let taken { (sizeBound, isOvertaken) = (max(taken, size), false) }
    }

    /// Whether a read that returns `count` bytes can tell the kernel of a smaller size.
    package func mayShrink(_ read: Range<UInt64>, count: Int, size: UInt64) -> Bool {
        read.lowerBound > size || shrinks(read, count: count)
    }
    private func shrinks(_ read: Range<UInt64>, count: Int) -> Bool {
        count < read.count && read.lowerBound + UInt64(count) < sizeBound
    }
    /// Holds such a read back if the kernel could ignore its end, and fill it with zeros. An
    /// invalidation waits for the pages of older reads, so a finished one has not overtaken it.
    /// `pageSize` is the kernel's.
    package mutating func admit(_ read: Range<UInt64>, count: Int, size: UInt64, pageSize: Int)
        -> Verdict
    {
        let shrinks = shrinks(read, count: count)
        let isRepeated = refused.contains { $0.contains(read.lowerBound) }
        if shrinks, !isCurrent, !isRepeated { return .wait }
        // A read of several pages is read-ahead, whose failure no program sees.
        if read.count > pageSize, read.lowerBound > size || isOvertaken, !isRepeated {
            if isCurrent { refuse(read) }
            return .refuse
        }
        guard shrinks else { return .send }
        sizeBound = max(size, read.lowerBound + UInt64(count))
        isOvertaken = sizeBound > size
        if isOvertaken { refused = [] }
        return .send
    }
    /// The kernel has discarded all earlier replies, and will repeat this read.
    package mutating func refuse(_ read: Range<UInt64>) { refused.append(read) }
    /// The kernel has discarded all earlier replies, including those to repeated reads.
    package mutating func noteDiscard() { refused = [] }
}
