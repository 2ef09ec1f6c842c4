// Returns free segments to the file system, and handles ENOSPC.
//
// Reusing a free segment is faster than creating one. The log therefore keeps as many free segments
// as it has opened recently, and those that its owner wants. It removes the others.
//
// A write into a preallocated segment can still hit ENOSPC on a copy-on-write file system (btrfs,
// ZFS) or a thin volume. This is not a failure: the log repeats the same write until it succeeds,
// and reports no room meanwhile. Writers wait as for a slow disk (C21), long enough for the masters
// to move the disk's sets. After that, the disk counts as full.
//
// Invariants:
//  1. A refused write is repeated as a whole, never its flush alone (S4). No later part of the log
//     is written before it.
//  2. The segments that `wanted` requires are never removed, so creation and removal cannot
//     alternate.

import Base

/// The writes that failed with ENOSPC.
struct Refusal: Sendable {
    /// The writes that wait for their retry.
    var writes: [SegmentLog.Purpose]
    /// The time of the next retry.
    var again: Instant
    /// The number of retries so far.
    var rounds = 0

    /// Whether the refusal has outlasted the time in which the masters replace a slow disk.
    var isLasting: Bool { rounds >= Self.patience }
    private static let patience = 10
}

extension SegmentLog {
    /// Each opened segment keeps one free segment from removal for this time.
    private static var spareTime: Interval { .seconds(15) }
    /// The most free segments that are kept for recently opened ones.
    private static var spareSegments: Int { 64 }
    /// The most concurrent removals, so that they do not delay groups.
    private static var removals: Int { 2 }
    /// The pause before a retry after ENOSPC.
    static var retryPause: Interval { .seconds(1) }

    // Free segments

    /// Frees segments that a durable checkpoint has made obsolete.
    package mutating func release(_ segments: [UInt32]) {
        guard phase == .ready else { return }
        let current = open?.file
        files.release(segments.filter { $0 != current })
    }

    /// Whether the open segment is more than half full, so that the next one must exist.
    var isHalfFull: Bool {
        guard let open, let size = superblock?.segmentSize else { return false }
        return open.offset > size / 2
    }

    mutating func note(begun now: Instant) {
        if begun.count == Self.spareSegments { begun.removeFirst() }
        begun.append(now)
    }

    /// The number of free segments to remove, while keeping `kept`, the next one and those wanted.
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

    /// The time of the next removal of a segment, or of the next retry of a write.
    var spaceTime: Instant {
        if let refusal, !refusal.writes.isEmpty { return refusal.again }
        guard phase == .ready, files.removing < Self.removals, let first = begun.first,
            surplus(keeping: 0) > 0
        else { return Instant(nanoseconds: .max) }
        return first + Self.spareTime
    }

    // ENOSPC

    /// Schedules a retry if a group or the superblock hit ENOSPC. Returns whether it did.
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

    /// Ends the refusal after a successful write, unless other writes wait for their retry.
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
