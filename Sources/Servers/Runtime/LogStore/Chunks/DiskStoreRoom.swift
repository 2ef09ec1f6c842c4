// Who may use how much of a disk (C20). Counted are what the living records take (space), what can
// be appended before anything is recycled (room), and the memory of the index. Space is what users
// pay for; room is what the cleaner makes out of the rest.
//
//   space   new data as long as a reserve stays free of living records: then the cleaner always
//           finds segments that are worth it. The less is left, the fewer extents a block may have;
//           when there is none, new data waits as long as folding gives some back
//   memory  a disk whose index takes all it may is full, and tells others half way (decision 0021)
//   room    below `cleaningStart` the cleaner works; at `shortRoom` new data waits for it; at
//           two segments the data of records that have numbers too; at half a one deletes and
//           trims; epochs and repairs never do
//
// What the segments take of the file system is bounded by what lives in them: `deadBytes` says what
// may be dead in those that are in use; the cleaner and the checkpoints see to it.
//
// Invariant: the cleaner empties a segment into less room than it gives back, and some room is
// left to it; so the log goes on as long as the reserve holds. Where it can do nothing (others
// filled the file system), deletes may have the last room. What finds none waits in memory.

package import Base

extension DiskStore {
    private var segmentBytes: UInt64 { UInt64(log.superblock?.segmentSize ?? 0) }

    /// So many percent of so many bytes, and at least so many segments; fewer where there are few.
    private func part(
        of total: UInt64, percent: UInt64, segments: UInt64, ofFew few: UInt64
    ) -> UInt64 {
        let isSmall = total < segmentBytes * 24
        return max(total / 100 * percent, segmentBytes * (isSmall ? few : segments))
    }

    /// What stays free of living records, and what groups lose to their alignment.
    package var reserve: UInt64 { reserve(of: log.totalBytes) }
    private func reserve(of total: UInt64) -> UInt64 {
        let count = total / max(1, segmentBytes)
        let free = part(
            of: total, percent: UInt64(Limits.reservePercent), segments: 8,
            ofFew: max(3, count / 3))
        // What primaries may have numbered before they heard that there is no space here.
        let arrears = min(UInt64(Limits.preparedBytes), total / 32)
        let least = shortRoom(of: total) + segmentBytes + arrears
        return max(free, least) + count * UInt64(paddingBytes)
    }
    /// Bytes that full groups lose to their alignment in one segment, at the most.
    var paddingBytes: Int {
        Int(segmentBytes) / max(1, log.groupBytes) * Limits.groupAlignment
    }
    /// At this room new data waits for the cleaner.
    var shortRoom: UInt64 { shortRoom(of: log.totalBytes) }
    private func shortRoom(of total: UInt64) -> UInt64 {
        part(of: total, percent: 1, segments: 3, ofFew: 2)
    }
    /// Below this room the cleaner goes as fast as it can.
    var urgentRoom: UInt64 { part(of: log.totalBytes, percent: 2, segments: 4, ofFew: 3) }
    /// Below this room the cleaner works.
    var cleaningStart: UInt64 {
        // Inlined into a mutating method, this would copy the store.
        @inline(never) get {
            let percent = UInt64(configuration.cleaner.startPercent)
            return part(of: log.totalBytes, percent: percent, segments: 6, ofFew: 4)
        }
    }

    /// Dead bytes that segments in use may have, beside those that hold nothing alive. With those,
    /// free ones and the open one, a log takes at most half as much again as what lives in it, and
    /// eight segments.
    private var deadBytes: UInt64 { living / 16 * 7 + 3 * segmentBytes }
    /// Bytes of segments without anything alive for which a checkpoint is worth it at once.
    var idleLimit: UInt64 { living / 16 + 3 * segmentBytes }
    /// More of the log is dead than may be.
    mutating func isWasteful() -> Bool {
        log.writtenBytes > living + idleBytes() + deadBytes
    }

    /// Whether so many bytes of new data have space beside the reserve, and in the index.
    package func hasRoom(forData bytes: Int) -> Bool { hasSpace(bytes) && !isIndexFull }
    private var isStuck: Bool { isShort && cleaner.isStuck }
    /// Whether so many bytes have space beside the reserve.
    func hasSpace(_ bytes: Int) -> Bool {
        // Data may wait for the space that a write did not find.
        if let refusal = log.refusal { return !refusal.isLasting }
        return UInt64(book.total + bytes) + reserve < log.totalBytes && !isStuck
    }
    /// The bytes that merges may still add, and the most that they may add to a full disk. The rest
    /// of the reserve, at least a quarter of it, stays with the cleaner.
    package var mergeSpace: (available: Int, most: Int) {
        guard log.refusal == nil, !isStuck else { return (0, 0) }
        let kept = Int(max(shortRoom + segmentBytes, reserve / 4))
        return (Int(clamping: log.totalBytes) - book.total - kept, Int(reserve) - kept)
    }
    /// So many seconds, about, a write that found no space waits for some.
    package var secondsRefused: Int { log.refusal?.rounds ?? 0 }
    /// Bytes of memory that the index takes, about.
    package var indexMemory: Int { chunks.memory }
    /// The index takes all the memory it may (decision 0021).
    package var isIndexFull: Bool { indexMemory >= indexLimit }
    /// Bytes of living records that the disk can hold: as many as there are when it refuses data.
    package var usable: UInt64 {
        let bytes = UInt64(Limits.framePayload)
        guard hasRoom(forData: Limits.framePayload), log.refusal == nil else { return living }
        return reachable(of: max(living, log.totalBytes - reserve - bytes))
    }
    /// Bytes of its segments that new data can take, without another one.
    package var spare: UInt64 {
        let kept = living + reserve(of: log.madeBytes)
        return log.madeBytes > kept ? log.madeBytes - kept : 0
    }
    /// Of a disk's capacity, what data like its own can reach: where the memory of the index gets
    /// short first, less, so that others get the new data in time. All of it up to half of the
    /// memory; at all of the memory what it has.
    private func reachable(of capacity: UInt64) -> UInt64 {
        let half = indexLimit / 2
        let beyond = min(max(0, indexMemory - half), half)
        guard beyond > 0, living < capacity else { return capacity }
        return capacity - (capacity - living) / 1_000 * UInt64(beyond * 1_000 / half)
    }
    /// How many segments there should be: others may fill the file system at any time, and then
    /// the cleaner needs some beside what is alive.
    var wantedSegments: Int {
        let living = UInt64(book.total)
        return Int((living + min(living, 4 * segmentBytes)) / max(1, segmentBytes)) + 1
    }
    /// Bytes that living records may still take before data is refused.
    private var space: UInt64 {
        let bound = UInt64(book.total + Limits.framePayload) + reserve
        return bound < log.totalBytes ? log.totalBytes - bound : 0
    }
    /// How many runs a block may have: fewer when there is little space, or memory; 0: nothing that
    /// folding makes smaller stays.
    var foldRuns: Int {
        let runs = configuration.cleaner.foldRuns
        func part(_ left: UInt64, ofPlenty plenty: UInt64) -> Int {
            left >= plenty ? runs : Int(left * UInt64(runs) / max(1, plenty))
        }
        let memory = indexLimit
        let bySpace = part(space, ofPlenty: log.totalBytes / 8)
        return min(
            bySpace, part(UInt64(max(0, memory - indexMemory)), ofPlenty: UInt64(memory / 8)))
    }
    /// What the disk can take now.
    package var fill: DiskFill {
        if hasRoom(forData: Limits.framePayload) { return .roomy }
        return folds.isHopeful && !isStuck && log.refusal == nil ? .folding : .full
    }
    /// Looks whether folding still makes space, where there is none.
    mutating func watchSpace(_ now: Instant) {
        guard phase == .ready, !hasRoom(forData: Limits.framePayload) else {
            return folds.endShortage()
        }
        folds.watch(living: book.total, now)
    }
    /// New data is to wait until the cleaner has made room.
    package var isShort: Bool { log.room <= shortRoom }
    /// Whether a record that has its number, or must get one, has room, with so many bytes of data;
    /// otherwise it is to wait for the cleaner, as long as that can do anything.
    package func takesNumbered(data bytes: Int) -> Bool {
        let kept: UInt64
        if bytes > 0 {
            kept = cleaner.isStuck ? segmentBytes : 2 * segmentBytes
        } else {
            kept = cleaner.isStuck ? 0 : segmentBytes / 2
        }
        return log.room > kept + UInt64(bytes)
    }
}
