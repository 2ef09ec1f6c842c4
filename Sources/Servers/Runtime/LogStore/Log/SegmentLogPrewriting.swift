// Zeros ahead of the log. A durable write into allocated but unwritten space must also write the
// file's metadata, which takes half as long again. The log therefore writes zeros ahead of its
// records in the open segment. Groups wait behind them, also those of other logs on the same
// device, so they are written in small steps:
//
//   the log                                     writes
//   has been quiet for a while                  a step after each pause, up to `Limits.prewritten`
//   writes small groups, and has no zeros left  a step between two groups
//   writes large groups                         none: they would cost more than they save
//
// Invariants:
//  1. Zeros go behind everything that was issued for the segment, and later groups are issued
//     after them: the disk keeps that order (DiskEffects, 1), so they never hide a record.
//  2. At most one such write is under way. Nobody waits for it to be durable: the next group is.

import Base

/// How far the zeros are.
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

    /// When zeros may be written: some time if the log is idle and they are not far ahead.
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

    /// Writes the next zeros if their time has come.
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
        // Without them the next groups find their space, or say that there is none.
        if case .failed(let why) = result, why != .noSpace {
            return fail(.disk(.segment(file), why))
        }
        return []
    }
}
