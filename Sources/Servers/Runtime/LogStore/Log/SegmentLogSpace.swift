// What the log takes of the file system, and what it does when that has no space.
//
// A segment that nothing needs any more is written again, which is quicker than a new one. So as
// many free ones are kept as were begun lately, and those that the log's user wants; the others go
// back to the file system.
//
// A file system that copies what is written again (btrfs, ZFS) can find no space for a write into
// a segment although space was set aside for it, and so can a device that promised more than it has
// (a thin volume). Nothing is broken then: the same bytes are written to the same place again until
// there is space, and meanwhile there is no room. Writers wait for so long as the masters need to
// give the disk's sets to others, as with any slow disk (C21); after that it counts as full.
//
// Invariants:
//  1. A refused write is issued again as a whole, never its flush alone (S4), and nothing that
//     comes after it in the log is written before.
//  2. The segments that `wanted` asks for are never given back, so that none is made and removed
//     in turns.

import Base

/// Writes that found no space.
struct Refusal: Sendable {
    /// Those that wait to be issued again.
    var writes: [SegmentLog.Purpose]
    /// When they are.
    var again: Instant
    /// How often they were issued again.
    var rounds = 0

    /// No other disk has taken the place of this one in time.
    var isLasting: Bool { rounds >= Self.patience }
    private static let patience = 10
}

extension SegmentLog {
    /// So long a segment that was begun lets a free one stay.
    private static var spareTime: Interval { .seconds(15) }
    /// Begun segments that are remembered: more are not kept for them.
    private static var spareSegments: Int { 64 }
    /// Segments that are removed at a time, so that groups don't wait for it.
    private static var removals: Int { 2 }
    /// After something found no space, it is tried again so much later.
    static var retryPause: Interval { .seconds(1) }

    // Segments that hold nothing

    /// Nothing in these segments is needed any more, by word of a durable checkpoint.
    package mutating func release(_ segments: [UInt32]) {
        guard phase == .ready else { return }
        let current = open?.file
        files.release(segments.filter { $0 != current })
    }

    /// The open segment is so full that another is to be there.
    var isHalfFull: Bool {
        guard let open, let size = superblock?.segmentSize else { return false }
        return open.offset > size / 2
    }

    mutating func note(begun now: Instant) {
        if begun.count == Self.spareSegments { begun.removeFirst() }
        begun.append(now)
    }

    /// Free segments beside the one that comes next and those that are wanted, if `kept` stay.
    private func surplus(keeping kept: Int) -> Int {
        let next = open == nil || isHalfFull ? 1 : 0
        if refusal != nil { return files.unused - next }
        return min(files.unused - max(kept, next), files.count - files.removing - wanted - 1)
    }

    /// Removes free segments that nothing will need soon.
    mutating func giveBack(_ now: Instant) -> [LogOutput] {
        while let first = begun.first, first + Self.spareTime <= now { begun.removeFirst() }
        var outputs: [LogOutput] = []
        while files.removing < Self.removals, surplus(keeping: begun.count) > 0,
            let number = files.highestFree
        {
            outputs.append(removeSegment(number))
        }
        return outputs
    }

    mutating func removeSegment(_ number: UInt32) -> LogOutput {
        files.beginRemoving(number)
        return .disk(.remove(issue(.removeSegment(file: number)), .segment(number)))
    }

    /// When a segment may be removed, or a write is issued again, although nothing happened.
    var spaceTime: Instant {
        if let refusal, !refusal.writes.isEmpty { return refusal.again }
        guard phase == .ready, files.removing < Self.removals, let first = begun.first,
            surplus(keeping: 0) > 0
        else { return Instant(nanoseconds: .max) }
        return first + Self.spareTime
    }

    // Writes that find no space

    /// Whether the write is only to be issued again.
    mutating func refuses(_ purpose: Purpose, _ why: DiskFailure, _ now: Instant) -> Bool {
        switch purpose {
        case .group, .writeSuperblock: break
        default: return false
        }
        guard why == .noSpace else { return false }
        refusal = Refusal(
            writes: (refusal?.writes ?? []) + [purpose], again: now + Self.retryPause,
            rounds: refusal?.rounds ?? 0)
        return true
    }

    /// Such a write found its space.
    mutating func endRefusal() {
        if refusal?.writes.isEmpty ?? false { refusal = nil }
    }

    mutating func writeAgain(_ now: Instant) -> [LogOutput] {
        guard let refusal, refusal.again <= now else { return [] }
        self.refusal?.writes = []
        self.refusal?.rounds += 1
        return refusal.writes.compactMap { purpose in
            switch purpose {
            case .writeSuperblock(let copy): return writeCopies(from: copy)
            default:
                guard let group = inFlight, let open else { return nil }
                return .disk(write(group, to: open.file))
            }
        }
    }

    mutating func write(_ group: Group, to file: UInt32) -> DiskEffect {
        .write(
            issue(.group), .segment(file), offset: group.offset, pieces: group.pieces,
            durable: true)
    }
}
