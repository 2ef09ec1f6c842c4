// Admission control for a disk (C20). It tracks three resources:
//
//   space   The capacity that live records do not take. New data must leave a reserve, so that the
//           cleaner always finds segments worth cleaning. As space shrinks, blocks are compacted at
//           fewer extents. Without space, new data waits as long as compaction frees some.
//   memory  A disk whose index is at its memory limit is full. From half of the limit on, it
//           reports less capacity (decision 0021).
//   room    The bytes that can be appended before a segment must be recycled. The cleaner turns
//           dead bytes into room, and runs below `cleaningStart`. New data waits at `shortRoom`,
//           replicated and fetched data at two segments, and drops and trims at half a segment.
//           Epoch starts never wait.
//
// The size of the segments is bounded by their live records. The cleaner and the checkpoints keep
// the dead bytes of the segments in use below `deadBytes`.
//
// Invariant: cleaning a segment uses less room than it frees, and some room is left for the
// cleaner. The log therefore makes progress while the reserve lasts. If the cleaner is stuck
// because others filled the file system, drops may use the last room. A record without room waits
// in memory.

package import Base

extension DiskStore {
    private var segmentBytes: UInt64 { UInt64(log.superblock?.segmentSize ?? 0) }

    /// `percent` of `total`, but at least `segments` segments, or `few` on a small disk.
    private func part(
        of total: UInt64, percent: UInt64, segments: UInt64, ofFew few: UInt64
    ) -> UInt64 {
        let isSmall = total < segmentBytes * 24
        return max(total / 100 * percent, segmentBytes * (isSmall ? few : segments))
    }

    /// The bytes that live records must leave free, including the alignment padding of groups.
    package var reserve: UInt64 { reserve(of: log.totalBytes) }
    private func reserve(of total: UInt64) -> UInt64 {
        let count = total / max(1, segmentBytes)
        let free = part(
            of: total, percent: UInt64(Limits.reservePercent), segments: 8,
            ofFew: max(3, count / 3))
        // The records that primaries may number before they learn that this disk is full.
        let arrears = min(UInt64(Limits.preparedBytes), total / 32)
        let least = shortRoom(of: total) + segmentBytes + arrears
        return max(free, least) + count * UInt64(paddingBytes)
    }
    /// The most alignment padding in a segment of full groups.
    var paddingBytes: Int {
        Int(segmentBytes) / max(1, log.groupBytes) * Limits.groupAlignment
    }
    /// At this room new data waits for the cleaner.
    var shortRoom: UInt64 { shortRoom(of: log.totalBytes) }
    private func shortRoom(of total: UInt64) -> UInt64 {
        part(of: total, percent: 1, segments: 3, ofFew: 2)
    }
    /// Below this room the cleaner is not throttled.
    var urgentRoom: UInt64 { part(of: log.totalBytes, percent: 2, segments: 4, ofFew: 3) }
    /// Below this room the cleaner works.
    var cleaningStart: UInt64 {
        // Inlined into a mutating method, this would copy the store.
        @inline(never) get {
            let percent = UInt64(configuration.cleaner.startPercent)
            return part(of: log.totalBytes, percent: percent, segments: 6, ofFew: 4)
        }
    }

    /// The allowed dead bytes in segments that have live records. With idle, free and open
    /// segments, the log takes at most 1.5 times its live bytes plus eight segments.
    private var deadBytes: UInt64 { living / 16 * 7 + 3 * segmentBytes }
    /// The bytes of idle segments that justify an immediate checkpoint.
    var idleLimit: UInt64 { living / 16 + 3 * segmentBytes }
    /// Whether the log has more dead bytes than `deadBytes` allows.
    mutating func isWasteful() -> Bool {
        log.writtenBytes > living + idleBytes() + deadBytes
    }

    /// Whether new data of this size fits outside the reserve, and the index can take it.
    package func hasRoom(forData bytes: Int) -> Bool { hasSpace(bytes) && !isIndexFull }
    private var isStuck: Bool { isShort && cleaner.isStuck }
    /// Whether this many bytes fit outside the reserve.
    func hasSpace(_ bytes: Int) -> Bool {
        // After ENOSPC, new data waits for a while before the disk counts as full.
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
    /// The approximate seconds for which a write has been failing with ENOSPC.
    package var secondsRefused: Int { log.refusal?.rounds ?? 0 }
    /// The approximate bytes of memory that the index takes.
    package var indexMemory: Int { chunks.memory }
    /// Whether the index has reached its memory limit (decision 0021).
    package var isIndexFull: Bool { indexMemory >= indexLimit }
    /// The bytes of live records that the disk can hold. A full disk reports its current live
    /// bytes.
    package var usable: UInt64 {
        let bytes = UInt64(Limits.framePayload)
        guard hasRoom(forData: Limits.framePayload), log.refusal == nil else { return living }
        return reachable(of: max(living, log.totalBytes - reserve - bytes))
    }
    /// The bytes of the existing segments.
    package var allocated: UInt64 { log.madeBytes }
    /// The bytes of new data that fit into the existing segments.
    package var spare: UInt64 {
        let kept = living + reserve(of: log.madeBytes)
        return log.madeBytes > kept ? log.madeBytes - kept : 0
    }
    /// Reduces a capacity when the index nears its memory limit, so that other disks get new data
    /// in time. The result falls linearly from `capacity` at half of the limit to the live bytes.
    private func reachable(of capacity: UInt64) -> UInt64 {
        let half = indexLimit / 2
        let beyond = min(max(0, indexMemory - half), half)
        guard beyond > 0, living < capacity else { return capacity }
        return capacity - (capacity - living) / 1_000 * UInt64(beyond * 1_000 / half)
    }
    /// The number of segments to keep allocated. Others may fill the file system at any time, and
    /// the cleaner then needs spare segments.
    var wantedSegments: Int {
        let living = UInt64(book.total)
        return Int((living + min(living, 4 * segmentBytes)) / max(1, segmentBytes)) + 1
    }
    /// The bytes that live records may still take before new data is refused.
    private var space: UInt64 {
        let bound = UInt64(book.total + Limits.framePayload) + reserve
        return bound < log.totalBytes ? log.totalBytes - bound : 0
    }
    /// The number of runs that a block may have before it is compacted. It falls with the free
    /// space and index memory. At 0, every block that compaction shrinks is compacted.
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
    package var fill: DiskFill {
        if hasRoom(forData: Limits.framePayload) { return .roomy }
        return folds.isHopeful && !isStuck && log.refusal == nil ? .folding : .full
    }
    /// Tracks whether compaction still frees space on a full disk.
    mutating func watchSpace(_ now: Instant) {
        guard phase == .ready, !hasRoom(forData: Limits.framePayload) else {
            return folds.endShortage()
        }
        folds.watch(living: book.total, now)
    }
    /// Whether new data must wait until the cleaner has made room.
    package var isShort: Bool { log.room <= shortRoom }
    /// Whether there is room for a replicated or internal record with `bytes` of data. Otherwise
    /// the record waits for the cleaner. The margin is smaller while the cleaner is stuck.
    package func takesNumbered(data bytes: Int) -> Bool {
        let kept: UInt64
        if checkpoints.lacksSpace {
            // The cleaner has stopped, and has left half a segment.
            kept = bytes > 0 ? segmentBytes / 8 : 0
        } else if bytes > 0 {
            kept = cleaner.isStuck ? segmentBytes : 2 * segmentBytes
        } else {
            kept = cleaner.isStuck ? 0 : segmentBytes / 2
        }
        return log.room > kept + UInt64(bytes)
    }
}
