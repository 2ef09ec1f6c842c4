// Prewrites zeros ahead of the log. A durable write into allocated but unwritten space must also
// write the file's metadata, which takes 50% longer. The log therefore zeroes the open segment
// ahead of its records. These writes delay groups, including those of other logs on the same
// device, so they are issued in small steps:
//
//   the log                                     writes
//   has been quiet for a while                  a step after each pause, up to `Limits.prewritten`
//   writes small groups, and has no zeros left  a step between two groups
//   writes large groups                         none: they would cost more than they save
//
// Invariants:
//  1. Zeros start after all data that was issued for the segment, and later groups are issued after
//     the zeros. The disk keeps that order (DiskEffects, 1), so zeros never overwrite a record.
//  2. At most one write of zeros is in flight. It is not synced; the next group makes it durable.

import Base

struct Prewriting: Sendable {
    /// The log is quiet after this time without a group.
    static let quietTime = Interval.milliseconds(100)
    /// The bytes of one write.
    static let step = 128 << 10
    /// A group up to this size gains from zeros.
    static let smallGroup = 32 << 10

    /// A quiet log writes no zeros before this time.
    var next = Instant.zero
    var isUnderWay = false
    /// On a hard disk, each write costs readers a seek, so a quiet log takes larger steps.
    var isRotational = false
    /// The bytes of the last group with records; nil if zeros were written since.
    var lastLength: Int?
}

extension SegmentLog {
    private static let zeros = [UInt8](repeating: 0, count: Limits.block)[...]

    /// The time of the next write of zeros; never while the log is busy or has enough zeros.
    var prewriteTime: Instant {
        guard phase == .ready, inFlight == nil, queue.isEmpty, !prewriting.isUnderWay,
            let open, let size = superblock?.segmentSize,
            max(open.written, open.offset) < min(size, open.offset + Limits.prewritten)
        else { return Instant(nanoseconds: .max) }
        if let length = prewriting.lastLength, length <= Prewriting.smallGroup,
            open.written < open.offset + length
        {
            return lastGroup
        }
        return max(prewriting.next, lastGroup + Prewriting.quietTime)
    }

    mutating func prewriteIfDue(now: Instant) -> [LogOutput] {
        guard now >= prewriteTime, let segment = open, let size = superblock?.segmentSize else {
            return []
        }
        prewriting.next = now + Limits.prewritePause
        prewriting.lastLength = nil
        let from = max(segment.written, segment.offset)
        let isLarge = prewriting.isRotational && now >= lastGroup + Prewriting.quietTime
        let count = min(isLarge ? Limits.diskWrite : Prewriting.step, size - from)
        open?.written = from + count
        prewriting.isUnderWay = true
        let whole = Array(repeating: Self.zeros, count: count / Self.zeros.count)
        let rest = Self.zeros.prefix(count % Self.zeros.count)
        return [
            .disk(
                .write(
                    issue(.prewrite(file: segment.file)), .segment(segment.file), offset: from,
                    pieces: rest.isEmpty ? whole : whole + [rest], durable: false))
        ]
    }

    mutating func prewritten(_ file: UInt32, _ result: DiskResult) -> [LogOutput] {
        prewriting.isUnderWay = false
        // The zeros are optional. The next group detects a lack of space itself.
        if case .failed(let why) = result, why != .noSpace {
            return fail(.disk(.segment(file), why))
        }
        return []
    }
}
