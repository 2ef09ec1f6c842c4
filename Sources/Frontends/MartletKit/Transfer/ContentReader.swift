// Reads a local file, pipe or device to its end.
//
// Invariants:
//  1. Reading ends at end of file, not at the size: files in /proc report none, and other files may
//     grow or shrink.
//  2. Holes are skipped, and `offset` advances over them.

import Base
import Glibc

struct ContentReader {
    let file: Int32
    /// For messages.
    let name: String
    /// The size of a regular file when it was opened. 0: read sequentially, without seeking.
    private let size: UInt64
    private let progress: TransferProgress
    /// The offset of the next read; at the end, the size of the content.
    private(set) var offset: UInt64 = 0
    /// The end of the current data range.
    private var dataEnd: UInt64 = 0
    /// The reader has passed the last known hole and data range.
    private var isAtTail: Bool

    init(file: Int32, name: String, size: UInt64, progress: TransferProgress) {
        self.file = file
        self.name = name
        self.size = size
        self.progress = progress
        isAtTail = size == 0
    }

    /// Reads the next piece. Returns 0 at the end.
    mutating func next(_ buffer: UnsafeMutableRawBufferPointer) throws(MartletError) -> Int {
        let start = offset
        if !isAtTail, offset == dataEnd { skipHole() }
        let room = isAtTail ? buffer.count : min(buffer.count, Int(dataEnd - offset))
        let count = try read(UnsafeMutableRawBufferPointer(rebasing: buffer[..<room]))
        // The file has shrunk, so the hole before the lost data is gone too.
        if count == 0, !isAtTail { offset = start }
        offset += UInt64(count)
        progress.addBytes(
            found: isAtTail ? UInt64(count) : 0, copied: offset - start,
            vanished: count == 0 && offset < size ? size - offset : 0)
        return count
    }

    /// Advances to the next data range, or to the end of the file.
    private mutating func skipHole() {
        if let data = nextData() {
            offset = data.lowerBound
            dataEnd = data.upperBound
        } else {
            isAtTail = true
            var status = stat()
            if fstat(file, &status) == 0 { offset = max(offset, UInt64(status.st_size)) }
        }
    }

    private func nextData() -> Range<UInt64>? {
        let start = lseek(file, off_t(offset), Self.seekData)
        if start < 0 {
            // ENXIO: only a hole follows. Other errors: the file system does not report holes.
            return errno == ENXIO || offset >= size ? nil : offset..<size
        }
        let end = lseek(file, start, Self.seekHole)
        return end > start ? UInt64(start)..<UInt64(end) : nil
    }
    // lseek's whence, hidden behind _GNU_SOURCE.
    private static let seekData: Int32 = 3
    private static let seekHole: Int32 = 4

    /// Waits for input from a pipe or a terminal until the transfer is stopped.
    private func read(_ room: UnsafeMutableRawBufferPointer) throws(MartletError) -> Int {
        while !progress.isStopped {
            if size == 0, !isReady(file, for: POLLIN) { continue }
            let count =
                size == 0
                ? Glibc.read(file, room.baseAddress, room.count)
                : pread(file, room.baseAddress, room.count, off_t(offset))
            if count >= 0 { return count }
            if errno != EINTR, errno != EAGAIN { throw MartletError(errno: errno, name) }
        }
        throw MartletError(file: .interrupted, name)
    }
}
