// The disk operations that a core can request. LogStore/Log/DiskEffects.swift has their contract.

/// Identifies a disk operation. The store never reuses a number while the process runs.
package struct DiskOperation: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
}

/// A file in the folder of a disk.
package enum DiskFile: Hashable, Comparable, Sendable {
    /// Identity and incarnation of the disk.
    case superblock
    /// Checkpoint file 0 or 1. It holds a chunk server's index or a master's metadata.
    case checkpoint(UInt8)
    /// A segment of the log, by its number in the folder.
    case segment(UInt32)

    /// The path below the disk's folder.
    package var path: String {
        switch self {
        case .superblock: return "superblock"
        case .checkpoint(let which): return "checkpoint-\(which)"
        case .segment(let number):
            let digits = String(number)
            return "segments/" + String(repeating: "0", count: max(0, 8 - digits.count)) + digits
        }
    }
}

package enum DiskEffect: Hashable, Sendable {
    /// Creates a file of `size` zero bytes, and allocates its space.
    case create(DiskOperation, DiskFile, size: Int)
    /// Writes the pieces one after the other from `offset`, growing the file where needed.
    case write(
        DiskOperation, DiskFile, offset: Int, pieces: [ArraySlice<UInt8>], durable: Bool)
    /// Makes every earlier write to the file durable.
    case sync(DiskOperation, DiskFile)
    /// Reads up to `length` bytes; fewer at the end of the file.
    case read(DiskOperation, DiskFile, offset: Int, length: Int)
    case remove(DiskOperation, DiskFile)

    package var operation: DiskOperation {
        switch self {
        case .create(let operation, _, _), .write(let operation, _, _, _, _),
            .sync(let operation, _), .read(let operation, _, _, _), .remove(let operation, _):
            operation
        }
    }
}
