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
        let (bytes, isFinal) = try data.reader.storedBytes(of: open.node, size: file.size, deadline)
        if isFinal { storedSizes.note(bytes, of: file) }
        return bytes
    }

    /// Returns the offset of the next data or hole, at or after `offset`. The end of the file
    /// counts as a hole. Errors: noSuchOffset.
    package func seek(
        _ file: OpenFile, from offset: UInt64, toHole: Bool, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> UInt64 {
        let deadline = deadline(cancellation)
        try data.files.validate(file.node, deadline)
        let shown = file.node.attributes
        guard offset < shown.size else { throw .noSuchOffset }
        guard shown.flags.contains(.sparse) else { return toHole ? shown.size : offset }
        // The chunk servers answer, so they must have all writes.
        if file.node.hasUnsettledWrites { try data.flusher.settle(file.node, deadline) }
        let found = try data.reader.seek(
            in: file.node, offset..<shown.size, toHole: toHole, deadline)
        guard found != nil || toHole else { throw .noSuchOffset }
        return found ?? shown.size
    }
}
