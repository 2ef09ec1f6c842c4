// The state of a disk's cleaner, which moves live records out of mostly dead segments so that they
// can be recycled. It reads, verifies and appends the records of one *victim* segment, and takes
// the next victim when all copies are durable. It stops when there is enough room and little dead
// data, or when no segment is worth cleaning.
//
// Invariants:
//  1. A copy keeps the set, epoch and number of its record, whether committed or prepared. A replay
//     treats the copy like a repair of the record (decision 0011).
//  2. The index keeps the old position until the copy is durable. The victim is recycled like any
//     segment, when two checkpoints show that it has no live records.
//  3. Damaged records are reported, never copied (C17).
//  4. One read is in flight at a time, and the bytes of the copies in flight are bounded.

import Base

/// How the cleaner of a disk is paced.
package struct CleanerConfiguration: Hashable, Sendable {
    /// The cleaner runs while less than this percentage of the disk can be appended to. It also
    /// runs while the log has too many dead bytes (DiskStoreRoom).
    package var startPercent: Int
    /// The thresholds of compaction; see `FoldQueue`.
    package var foldRuns: Int
    package var foldRecords: Int

    package init(
        startPercent: Int = Limits.cleaningPercent, foldRuns: Int = Limits.foldRuns,
        foldRecords: Int = Limits.foldRecords
    ) {
        precondition((0...100).contains(startPercent), "not a part of a disk")
        self.startPercent = startPercent
        self.foldRuns = foldRuns
        self.foldRecords = foldRecords
    }
}

struct Cleaner: Sendable {
    /// One disk read, and the records that it covers.
    struct Part: Sendable {
        var operation: DiskOperation
        var offset: Int
        var items: ArraySlice<ScrubItem>
    }
    /// The longest time for which a due read yields to other disk I/O.
    static let patience = Interval.milliseconds(20)
    /// The bytes read per second, unless room is urgently needed.
    static let rate = 64 << 20
    /// The most bytes of copies in flight. One read may exceed it.
    static let window = 4 << 20
    /// The cleaner gives up after this many victims without a gain.
    static let attempts = 4

    /// The most victims for which one scan of the index collects records.
    static let victims = 8
    /// A fruitless search for victims pauses the next one this long for every 1,024 segments.
    static let searchPause = Interval.milliseconds(10)

    /// The segment that is being emptied, and its unread records by offset.
    var victim: LogSegment?
    var items: ArraySlice<ScrubItem> = []
    /// The remaining victims; the next one is last.
    var queue: [(segment: LogSegment, items: [ScrubItem])] = []
    /// The scan that collects the live records of the next victims.
    var scan: (victims: [LogSegment], scan: SegmentScan)?
    var part: Part?
    /// Bytes of copies that are not durable yet.
    var moving = 0
    var due = Instant.zero
    /// The time at which `clean` must be called, even without other events.
    var wake = Instant(nanoseconds: .max)
    /// The generations of victims that could not be emptied. They are skipped until a checkpoint.
    var passed: [UInt64] = []
    /// There is nothing to clean and no checkpoint would change that, or no checkpoint has space.
    var isStuck = false
    /// No segment before the newest checkpoint is worth cleaning.
    var isHungry = false
    var idle = IdleSegments()
    /// After a search for victims found none, the next one waits until this time.
    var nextSearch = Instant.zero
    /// The most room reached so far, corrected for the room that new records have used.
    var peak: UInt64 = 0
    /// The number of victims since `peak` last rose.
    var fruitless = 0
    /// The value of `report.appended` when the cleaner gave up. It rests until that value changes.
    var restsAt: UInt64?
    var report = CleaningReport()
}
