// Predicts the files that programs will open next while they walk a tree.
//
//   an opened file                             effect
//   is the next one of a walk                  the walk's window grows; a slow reader's shrinks
//   follows recent opens in some `WalkOrder`   a walk begins, in the order that explains the most
//   is a later one of a walk                   the window shrinks by the skipped files
//   otherwise                                  `ScatteredOpens` decides; after several, most opens
//                                              are not examined for a walk
//
// A walk belongs to no process, so `find -exec` and `xargs` count like `tar`. Its window is
// refilled when it is half empty, which lets the requests leave in batches.

package import Base

package struct WalkPredictor: Sendable {
    private struct Walk {
        let order: WalkOrder
        /// The last predicted file.
        var end: WalkPosition
        var window: Int
        var predicted: [(inode: InodeID, at: Instant)] = []
    }
    /// The most files that one walk predicts.
    package static let largestWindow = 64
    private static let mostWalks = 8
    /// The number of preceding opens that a walk needs, and the number that is examined.
    private static let evidence = (least: 2, most: 8)
    /// Opens are evidence for this long, and a window covers about this much of a reader's time.
    private static let horizon = Interval.seconds(1)
    /// After files were fetched in vain, a new walk needs all the evidence for this long.
    private static let caution = Interval.seconds(5)
    /// The same holds after this many walks in a row whose window stayed below that size. A random
    /// reader of a small directory begins such walks by chance.
    private static let falseStarts = (count: 2, window: 20)

    private var map = WalkMap()
    private var scattered = ScatteredOpens()
    /// The least recently used walk comes first.
    private var walks: [Walk] = []
    private var opens: [(inode: InodeID, at: Instant)] = []
    private var cautiousUntil = Instant.zero
    /// The consecutive opens that began no walk, and the opens to ignore because of them.
    private var misses = 0
    private var ignored = 0
    private var shortWalks = 0

    package init() {}

    /// Records a page of a listing. Walks begin only in listed directories.
    package mutating func noteListing(of directory: InodeID, subdirectories: [InodeID]) {
        map.noteListing(of: directory, subdirectories: subdirectories)
        (misses, ignored, shortWalks) = (0, 0, 0)
    }

    /// Records the open of a file with content, and returns the files to fetch now. A file that
    /// `isCached` continues a walk, but begins none.
    package mutating func noteOpen(
        _ file: WalkPosition, isCached: Bool, now: Instant, size: CachedSize, _ list: CachedListing
    ) -> [InodeID] {
        follow(file, isCached: isCached, now, list)
            ?? (isCached ? [] : scattered.noteOpen(file, now: now, size: size, list))
    }

    /// Returns nil if the file belongs to no walk.
    private mutating func follow(
        _ file: WalkPosition, isCached: Bool, _ now: Instant, _ list: CachedListing
    ) -> [InodeID]? {
        guard map.isListed(file.directory), opens.last?.inode != file.inode else { return nil }
        if opens.count >= Self.mostWalks * Self.evidence.most { opens.removeFirst() }
        defer { opens.append((file.inode, now)) }
        var walk = walks.lastIndex { $0.predicted.contains { $0.inode == file.inode } }
            .map { walks.remove(at: $0) }
        let skipped = walk?.predicted.firstIndex { $0.inode == file.inode }
        if skipped != 0, !isCached, let new = begin(at: file, now, list) {
            walk = new
        } else if let skipped, let old = walk {
            let isSlow = now - old.predicted[skipped].at > Self.horizon
            walk?.window = (isSlow ? max(2, old.window / 2) : old.window + 2) - 3 * skipped
            walk?.predicted.removeFirst(skipped + 1)
        }
        guard var walk, walk.window > 0 else { return nil }
        walk.window = min(walk.window, Self.largestWindow)
        if walk.window >= Self.falseStarts.window { shortWalks = 0 }
        let files = refill(&walk, now, list)
        if walks.count >= Self.mostWalks { walks.removeFirst() }
        if !walk.predicted.isEmpty { walks.append(walk) }
        return files
    }

    /// Predicted files were dropped before a program opened them. Their walks end.
    package mutating func noteUnused(_ files: Set<InodeID>, now: Instant) {
        let files = files.isEmpty ? files : scattered.noteUnused(files)
        guard !files.isEmpty else { return }
        cautiousUntil = now + Self.caution
        walks.removeAll { $0.predicted.contains { files.contains($0.inode) } }
    }

    /// Frees memory if no file was opened for a while.
    package mutating func trim(now: Instant) {
        scattered.trim(now: now)
        guard let last = opens.last, now - last.at > Self.caution else { return }
        (walks, opens) = ([], [])
        map.dropListings()
    }

    private mutating func refill(_ walk: inout Walk, _ now: Instant, _ list: CachedListing)
        -> [InodeID]
    {
        guard walk.predicted.count <= walk.window / 2 else { return [] }
        var files: [InodeID] = []
        while walk.predicted.count < walk.window,
            let next = map.file(1, from: walk.end, walk.order, list)
        {
            walk.end = next
            walk.predicted.append((next.inode, now))
            if !opens.contains(where: { $0.inode == next.inode }) { files.append(next.inode) }
        }
        return files
    }

    private mutating func begin(at file: WalkPosition, _ now: Instant, _ list: CachedListing)
        -> Walk?
    {
        let isCautious = now < cautiousUntil || shortWalks >= Self.falseStarts.count
        let needed = isCautious ? Self.evidence.most : Self.evidence.least
        opens.removeAll { now - $0.at > Self.horizon }
        guard opens.count >= needed else { return nil }
        guard ignored == 0 else {
            ignored -= 1
            return nil
        }
        var best = (order: WalkOrder.all[0], count: 0)
        for order in WalkOrder.all where best.count < min(opens.count, Self.evidence.most) {
            let count = countOpens(before: file, order, list)
            if count > best.count { best = (order, count) }
        }
        guard best.count >= needed else {
            // A search may sort a large directory, which a random reader must not pay for often.
            misses += 1
            let excess = misses - Self.mostWalks * Self.evidence.least
            if excess > 0 { ignored = 1 << min(excess, 10) }
            return nil
        }
        (misses, shortWalks) = (0, shortWalks + 1)
        return Walk(order: best.order, end: file, window: 4 * best.count)
    }

    /// The number of files directly before this one that were recently opened in this order.
    private mutating func countOpens(
        before file: WalkPosition, _ order: WalkOrder, _ list: CachedListing
    ) -> Int {
        var (position, end, count) = (file, opens.count, 0)
        while count < Self.evidence.most,
            let previous = map.file(-1, from: position, order, list),
            let index = opens[..<end].lastIndex(where: { $0.inode == previous.inode })
        {
            (position, end, count) = (previous, index, count + 1)
        }
        return count
    }
}
