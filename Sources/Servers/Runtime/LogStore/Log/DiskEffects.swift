// The interface between the log, which does no I/O itself, and its disk. DiskIO.PosixDisk and the
// simulator's disk implement it.
//
// An implementation must guarantee:
//  1. Operations that change one file take effect in the order in which they were issued.
//  2. `write(durable: true)` is done when it, and every earlier write to that file, would survive
//     the loss of power. A write that is not durable may be lost, or survive in parts, until then.
//  3. `create` and `remove` are durable when done (the directory is synced).
//  4. Reads may run concurrently with anything. A read sees every write that completed before it.
//  5. After a failed write, sync or create, no further change is performed (S4). ENOSPC is an
//     exception (C20). A create then leaves no file. A write or sync leaves only the data that it
//     was to make durable undefined. Later operations proceed.
//
// A caller writes whole pages of 4 KiB.

package import Base

/// A file that exists at startup.
package struct DiskFileSize: Hashable, Sendable {
    package var file: DiskFile
    /// The size of a segment on a disk that has too many to examine each.
    package static let unmeasured = -1
    /// Bytes, or `unmeasured`.
    package var size: Int
    package init(file: DiskFile, size: Int) {
        self.file = file
        self.size = size
    }
}

/// The files and limits of a disk at startup.
package struct DiskInventory: Hashable, Sendable {
    /// In ascending order of the file.
    package var files: [DiskFileSize]
    /// The bytes that Martlet may use on the disk, including those in use.
    package var capacity: UInt64
    /// The upper bound of `capacity` if others free space on the file system.
    package var limit: UInt64
    package var kind: Medium
    /// Bytes of memory that the process may use; 0 if unknown.
    package var hostMemory: UInt64
    /// Nothing may be written, created, synced or removed (C31).
    package var isReadOnly: Bool
    /// Set if the disk encrypts its files. A new superblock must record it (S17).
    package var seal: DiskSeal?

    /// `limit` defaults to the capacity.
    package init(
        files: [DiskFileSize], capacity: UInt64, limit: UInt64? = nil,
        kind: Medium = .ssd, hostMemory: UInt64 = 0, isReadOnly: Bool = false,
        seal: DiskSeal? = nil
    ) {
        (self.isReadOnly, self.seal) = (isReadOnly, seal)
        self.limit = limit ?? capacity
        self.kind = kind
        self.hostMemory = hostMemory
        self.files = files
        self.capacity = capacity
    }
}

package enum DiskFailure: Error, Hashable, Sendable {
    /// ENOSPC or EDQUOT.
    case noSpace
    /// Any other errno.
    case system(errno: Int32)
}

package enum DiskResult: Hashable, Sendable {
    /// A create, write, sync or remove is done.
    case done
    /// The result of a read.
    case bytes(ArraySlice<UInt8>)
    case failed(DiskFailure)

    /// The result of a read; empty if the read failed.
    var content: ArraySlice<UInt8> {
        if case .bytes(let bytes) = self { bytes } else { [] }
    }
}
