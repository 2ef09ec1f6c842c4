// An open file of the store, and copying between such files.

import Base
import Client
import ClientData
import ClientSessions
import S3Protocol

/// The last reference releases the file and its locks. That can block, so it must not happen on an
/// event loop.
package final class StoredFile {
    let handle: OpenFile
    /// As of the open.
    let attributes: Attributes
    /// The present permissions of a file that this request has created.
    var mode: UInt16
    var hasAccessList: Bool
    /// Known for a file that was opened by its path.
    private var contentVersion: UInt32 = 0
    let fileSystem: FileSystem

    init(_ handle: OpenFile, _ attributes: Attributes, in fileSystem: FileSystem) {
        (self.handle, self.attributes, self.fileSystem) = (handle, attributes, fileSystem)
        (mode, hasAccessList) = (attributes.mode, attributes.flags.contains(.accessList))
    }
    convenience init(_ handle: OpenFile, _ description: Description, in fileSystem: FileSystem) {
        self.init(handle, description.attributes, in: fileSystem)
        contentVersion = description.contentVersion
    }
    deinit { fileSystem.release(handle) }

    static let changed = S3Error(
        .serviceUnavailable, "A mount has changed the object while it was read; try again.")

    /// Fills the buffer, or throws.
    package func read(at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer) throws {
        guard try fileSystem.read(handle, at: offset, into: buffer) == buffer.count else {
            throw Self.changed
        }
    }

    /// Throws if a mount has written to the file since it was opened by its path.
    func requireUnchanged() throws {
        let now = try fileSystem.publisher.describe(
            path: [], from: handle.inode, attribute: StoredRecord.attribute
        ).trail[0]
        guard now.attributes.size == attributes.size, now.contentVersion == contentVersion,
            now.attributes.modified == attributes.modified
        else { throw Self.changed }
    }

    /// Takes an exclusive lock until the file is released. Returns false if another owner has a
    /// part of the range.
    func tryLock(_ range: ClosedRange<UInt64>) throws -> Bool {
        let lock = FileLock(
            inode: handle.inode, flavour: .posix, owner: handle.number, first: range.lowerBound,
            last: range.upperBound)
        do {
            try fileSystem.lock(lock, through: handle, waits: false, Cancellation())
            return true
        } catch FileError.busy, FileError.noLocks {
            return false
        }
    }
}

/// A position in a file, at which content is written.
struct WriteCursor {
    let file: StoredFile
    var offset: UInt64 = 0

    mutating func write(_ bytes: UnsafeRawBufferPointer) throws {
        do {
            try file.fileSystem.write(file.handle, at: offset, bytes)
        } catch .stale {
            // An open file disappears only with its session, so the request can be repeated.
            throw FileError.io
        }
        offset += UInt64(bytes.count)
    }
}

/// A range of a file that is read in pieces, so that a long copy does not keep a thread.
struct ReadCursor {
    private static let piece: UInt64 = 512 << 10

    let file: StoredFile
    private(set) var rest: Range<UInt64>

    init(_ file: StoredFile, _ range: Range<UInt64>) { (self.file, rest) = (file, range) }

    mutating func readPiece(_ body: (UnsafeRawBufferPointer) throws -> Void) throws {
        guard !rest.isEmpty else { return }
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: Int(min(Self.piece, rest.upperBound - rest.lowerBound)),
            alignment: Limits.page)
        defer { buffer.deallocate() }
        try file.read(at: rest.lowerBound, into: buffer)
        try body(UnsafeRawBufferPointer(buffer))
        rest = rest.dropFirst(buffer.count)
    }

    /// Copies the next piece, on the chunk servers where that is possible.
    mutating func copyPiece(to target: inout WriteCursor) throws {
        guard !rest.isEmpty else { return }
        let count = try file.fileSystem.editor.copy(
            file.handle, from: rest.lowerBound, to: target.file.handle, at: target.offset,
            count: rest.upperBound - rest.lowerBound, most: 16 * Self.piece)
        guard count > 0 else { throw StoredFile.changed }
        rest = rest.dropFirst(Int(count))
        target.offset += count
    }
}
