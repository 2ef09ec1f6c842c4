// What the log of a disk asks of the disk, and what it hears back: the whole door between the
// pure store and the machine. DiskIO.PosixDisk and the simulator's disk are the two who answer.
//
// Contract of whoever carries the effects out:
//  1. Operations that change one file take effect in the order in which they were issued.
//  2. `write(durable: true)` is done when it, and every earlier write to that file, would survive
//     the loss of power. A write that is not durable may be lost, or survive in parts, until then.
//  3. `create` and `remove` are durable when done (the directory is synced).
//  4. Reads may run beside anything; a read sees every write that was done before it was issued.
//  5. After a failed write, sync or create, no further change is carried out (S4). Want of space is
//     another thing: a create that finds none leaves no file, a write or sync leaves undefined
//     what it was to make durable and nothing else, and all goes on (C20).

package import Base

/// A file that is there at the start.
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

/// What is on a disk when its process starts.
package struct DiskInventory: Hashable, Sendable {
    /// In ascending order of the file.
    package var files: [DiskFileSize]
    /// Bytes that Martlet may use on it, with what it uses already.
    package var capacity: UInt64
    /// What they might be if others left more space.
    package var limit: UInt64
    package var kind: Medium
    /// Bytes of memory that the process may use; 0 if unknown.
    package var hostMemory: UInt64
    /// Nothing may be written, created, synced or removed (C31).
    package var isReadOnly: Bool

    /// All fields at once; without a limit, the capacity is it.
    package init(
        files: [DiskFileSize], capacity: UInt64, limit: UInt64? = nil,
        kind: Medium = .ssd, hostMemory: UInt64 = 0, isReadOnly: Bool = false
    ) {
        self.isReadOnly = isReadOnly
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
    /// What a read found.
    case bytes(ArraySlice<UInt8>)
    case failed(DiskFailure)

    /// What a read found; empty if it failed.
    var content: ArraySlice<UInt8> {
        if case .bytes(let bytes) = self { bytes } else { [] }
    }
}
