// Sparse files: their stored size, SEEK_DATA and SEEK_HOLE.
//
// A hole is a block that was never written, or that contains only zeros. The masters flag files
// that may have holes; other files need no request.

package import Base
package import ClientData
import ClientPure
package import ClientSessions
import Logging
import Platform

/// Caches the stored sizes of sparse files until their change time changes.
final class StoredSizes: Sendable {
    private static let most = 4_096
    private let known = Locked<[InodeID: (changed: Timestamp, bytes: UInt64)]>([:])

    func find(_ file: Attributes) -> UInt64? {
        known.withLock { known in
            known[file.inode].flatMap { $0.changed == file.changed ? $0.bytes : nil }
        }
    }
    func note(_ bytes: UInt64, of file: Attributes) {
        known.withLock { known in
            if known.count >= Self.most { known = [:] }
            known[file.inode] = (file.changed, bytes)
        }
    }
}

extension FileSystem {
    /// The number of chunks examined for one file (64 GiB). The rest counts as fully stored.
    private static let countedChunks = 1_024

    /// The deadline for counting one file.
    private static let countingTime = Interval.seconds(1)

    /// The stored bytes of one replica of a file, including buffered writes. Returns the file's
    /// size if its replica sets do not reply.
    package func storedBytes(of file: Attributes, _ cancellation: Cancellation? = nil) -> UInt64 {
        guard file.flags.contains(.sparse), file.kind == .file else { return file.size }
        if let known = storedSizes.find(file) { return known }
        do throws(FileError) {
            return try countBytes(of: file, cancellation)
        } catch {
            clientLog.debug("inode \(file.inode): cannot determine the stored size: \(error)")
            return file.size
        }
    }

    private func countBytes(
        of file: Attributes, _ cancellation: Cancellation?
    ) throws(FileError) -> UInt64 {
        let (open, _) = try self.open(file.inode, options: OpenOptions(read: true), cancellation)
        defer { release(open) }
        let deadline = Deadline(at: BootClock.now() + Self.countingTime, cancellation: cancellation)
        let unsent = open.node.state.withLock { $0.buffer.bytes - $0.buffer.unsettledBytes }
        var bytes = UInt64(unsent)
        let chunk = UInt64(Limits.chunk)
        let count = (file.size + chunk - 1) / chunk
        for index in 0..<min(count, UInt64(Self.countedChunks)) {
            let stored = try data.replicas.stored(UInt32(index), of: open.node, deadline)
            bytes += stored?.reduce(0) { $0 + UInt64($1) } ?? 0
        }
        bytes += file.size - min(file.size, UInt64(Self.countedChunks) * chunk)
        if unsent == 0 { storedSizes.note(min(bytes, file.size), of: file) }
        return min(bytes, file.size)
    }

    /// Returns the offset of the next data or hole, at or after `offset`. The end of the file
    /// counts as a hole. Errors: noSuchOffset.
    package func seek(
        _ file: OpenFile, from offset: UInt64, toHole: Bool, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> UInt64 {
        let deadline = deadline(cancellation)
        try data.files.validate(file.node, deadline)
        let shown = file.node.state.withLock { $0.shown }
        guard offset < shown.size else { throw .noSuchOffset }
        guard shown.flags.contains(.sparse) else { return toHole ? shown.size : offset }
        // The chunk servers answer, so they must have all writes.
        if !file.node.state.withLock({ $0.buffer.isClean }) {
            try data.flusher.settle(file.node, deadline)
        }
        let chunk = UInt64(Limits.chunk)
        var position = offset
        while position < shown.size {
            let index = UInt32(position / chunk)
            let found = try data.replicas.stored(index, of: file.node, deadline)
            let end = min(shown.size, (UInt64(index) + 1) * chunk)
            while position < end {
                let block = FileBlock(at: position)
                let stored = found?[Int(block.blockInChunk)] ?? 0
                let isHole = try data.replicas.isHole(
                    block, stored: stored, of: file.node, deadline)
                if isHole == toHole { return position }
                position = found == nil ? end : block.next.offset
            }
        }
        guard toHole else { throw .noSuchOffset }
        return shown.size
    }
}
