// Reads a local file, pipe or device to its end.
//
// Invariants:
//  1. The end is where nothing more can be read, whatever the size was: files of /proc have none,
//     others grow or shrink meanwhile.
//  2. Holes of a file are left out; `offset` goes over them.

import Base
import Glibc
import MartletKit
import Synchronization

struct ContentReader {
    let file: Int32
    /// For messages.
    let name: String
    /// What a regular file had when it was opened; 0: it is read as it comes, without seeking.
    private let size: UInt64
    private let tally: Tally
    /// Where the next bytes come from; the size of the content at the end.
    private(set) var offset: UInt64 = 0
    /// The end of the stretch that is being read.
    private var dataEnd: UInt64 = 0
    /// Behind the last hole and stretch there were when it was looked for them.
    private var isAtTail: Bool

    init(file: Int32, name: String, size: UInt64, tally: Tally) {
        self.file = file
        self.name = name
        self.size = size
        self.tally = tally
        isAtTail = size == 0
    }

    /// Reads on; 0 bytes are the end.
    mutating func next(_ buffer: UnsafeMutableRawBufferPointer) throws(MartletError) -> Int {
        let start = offset
        if !isAtTail, offset == dataEnd { skipHole() }
        let room = isAtTail ? buffer.count : min(buffer.count, Int(dataEnd - offset))
        let count = try read(UnsafeMutableRawBufferPointer(rebasing: buffer[..<room]))
        // A hole before data that is gone is gone too.
        if count == 0, !isAtTail { offset = start }
        offset += UInt64(count)
        let done = offset - start
        let more = isAtTail ? UInt64(count) : 0
        let less = count == 0 && offset < size ? size - offset : 0
        tally.counts.withLock {
            $0.bytesDone += done
            $0.bytesKnown += more
            $0.bytesKnown -= min($0.bytesKnown, less)
        }
        return count
    }

    /// Goes to the next stretch of the file that is no hole, or to its end.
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
            // ENXIO: nothing but a hole follows. Else the file system knows no holes.
            return errno == ENXIO || offset >= size ? nil : offset..<size
        }
        let end = lseek(file, start, Self.seekHole)
        return end > start ? UInt64(start)..<UInt64(end) : nil
    }
    // lseek's whence, hidden behind _GNU_SOURCE.
    private static let seekData: Int32 = 3
    private static let seekHole: Int32 = 4

    /// Waits for pipes and terminals until there is something, as long as the command goes on.
    private func read(_ room: UnsafeMutableRawBufferPointer) throws(MartletError) -> Int {
        while !tally.isStopped {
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
