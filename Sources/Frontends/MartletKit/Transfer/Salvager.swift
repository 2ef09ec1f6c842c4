// Reads a file that has lost data. A block that fails with EIO yields zeros, and is recorded.

import Base
import Glibc

struct Salvager {
    private let source: CellObject
    /// Adjacent blocks are joined.
    private(set) var gaps: [Range<UInt64>] = []
    /// A longer read has failed, so each block before this offset is read alone.
    private var suspectEnd: UInt64 = 0
    private var size: UInt64 = 0

    init(_ source: CellObject) { self.source = source }

    /// The offsets of the calls must ascend. Returns 0 at the end of the file.
    mutating func read(at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer)
        throws(MartletError) -> Int
    {
        if offset >= suspectEnd {
            if let count = try attemptRead(at: offset, into: buffer) { return count }
            (suspectEnd, size) = (offset + UInt64(buffer.count), try source.attributes().size)
        }
        guard offset < size else { return 0 }
        let rest = min(UInt64(Limits.block) - offset % UInt64(Limits.block), size - offset)
        let block = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(Int(rest)))
        if let count = try attemptRead(at: offset, into: block) { return count }
        block.initializeMemory(as: UInt8.self, repeating: 0)
        let start = gaps.last?.upperBound == offset ? gaps.removeLast().lowerBound : offset
        gaps.append(start..<offset + UInt64(block.count))
        return block.count
    }

    /// Returns nil for EIO. A file that cannot be opened is an error.
    private func attemptRead(at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer)
        throws(MartletError) -> Int?
    {
        _ = try source.file()
        do throws(MartletError) {
            return try source.read(at: offset, into: buffer)
        } catch {
            guard error.errno == EIO else { throw error }
            return nil
        }
    }
}
