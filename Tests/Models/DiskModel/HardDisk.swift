// The timing of a hard disk with one arm, for the simulator, tests and benchmarks. It stores no
// data, and executes operations one at a time in the order of issue.
//
//   read, segment write   a seek unless it continues the last transfer, then the transfer
//   other writes          free until the file is synced, because they use the page cache
//   durable write, sync   as above; the next operation has missed its sector and seeks again
//   create, remove        one seek

package import Base
import LogStore

/// Computes when disk operations complete, and counts the work.
package struct HardDisk: Sendable {
    /// Names in a directory block. Each block of a listing costs a seek.
    private static let namesPerSeek = 256

    /// The average seek, including the rotational delay.
    package let seekTime: Interval
    package let bytesPerSecond: Int
    package private(set) var seeks = 0
    package private(set) var bytesRead = 0
    package private(set) var bytesWritten = 0
    /// When the last issued operation completes.
    package private(set) var busyUntil = Instant.zero
    /// Where the last transfer ended.
    private var head: (file: DiskFile, offset: Int)?
    /// Bytes in the page cache that the next sync of each file writes.
    private var dirty: [DiskFile: Int] = [:]

    package init(seekTime: Interval = .milliseconds(10), bytesPerSecond: Int = 200_000_000) {
        self.seekTime = seekTime
        self.bytesPerSecond = bytesPerSecond
    }

    /// Queues an operation and returns the time at which it completes.
    package mutating func completion(of effect: DiskEffect, at now: Instant) -> Instant {
        busyUntil = max(busyUntil, now)
        switch effect {
        case .read(_, let file, let offset, let length):
            transfer(file, offset, length)
            bytesRead += length
        case .write(_, let file, let offset, let pieces, let durable):
            let length = pieces.reduce(0) { $0 + $1.count }
            bytesWritten += length
            if case .segment = file {
                transfer(file, offset, length)
                if durable { head = nil }
            } else {
                dirty[file, default: 0] += length
                if durable { sync(file) }
            }
        case .sync(_, let file): sync(file)
        case .create(_, let file, _), .remove(_, let file):
            dirty[file] = nil
            seek()
        }
        return busyUntil
    }

    /// Returns the time at which a cold listing of the disk's files completes.
    package mutating func completion(ofListing files: Int, at now: Instant) -> Instant {
        busyUntil = max(busyUntil, now)
        for _ in stride(from: 0, to: files, by: Self.namesPerSeek) { seek() }
        return busyUntil
    }

    private mutating func transfer(_ file: DiskFile, _ offset: Int, _ length: Int) {
        // A short gap passes under the head faster than a seek takes.
        if let head, head.file == file, head.offset <= offset,
            duration(offset - head.offset) < seekTime
        {
            busyUntil = busyUntil + duration(offset - head.offset)
        } else {
            seek()
        }
        busyUntil = busyUntil + duration(length)
        head = (file, offset + length)
    }

    private mutating func sync(_ file: DiskFile) {
        seek()
        busyUntil = busyUntil + duration(dirty.removeValue(forKey: file) ?? 0)
    }

    private mutating func seek() {
        seeks += 1
        busyUntil = busyUntil + seekTime
        head = nil
    }

    private func duration(_ bytes: Int) -> Interval {
        Interval(nanoseconds: Int64(Int128(bytes) * 1_000_000_000 / Int128(bytesPerSecond)))
    }
}
