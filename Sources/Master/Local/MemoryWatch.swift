// Stops the metadata from outgrowing the memory of a master, or the format of its checkpoints.
//
// A process rarely returns freed memory to the system. The watch therefore remembers how many
// inodes there were when memory ran short, and deleting files makes room for as many new ones.

import Base
package import Wire

package struct MemoryWatch: Sendable {
    /// The memory usage at which a shortage begins, and below which it ends. Checkpoints and the
    /// leader's tables need the remaining memory.
    private static let shortPercent: UInt8 = 80
    private static let relievedPercent: UInt8 = 70

    /// The most inodes that the metadata may have; nil while there is enough memory.
    private var inodeLimit: UInt64?
    /// The exhausted resource for which changes that add metadata are refused; nil if none.
    package private(set) var shortage: SpaceFacts.Shortage?
    var isFull: Bool { shortage != nil }

    package init() {}

    /// Updates `shortage`, and returns true if `isFull` has changed. `blocks` is the size of the
    /// last checkpoint.
    package mutating func observe(memoryPercent: UInt8, blocks: Int, inodes: UInt64) -> Bool {
        let percent = max(memoryPercent, UInt8(clamping: blocks * 100 / CheckpointPlan.blockBound))
        if percent >= Self.shortPercent {
            inodeLimit = inodeLimit ?? inodes
        } else if percent < Self.relievedPercent {
            inodeLimit = nil
        }
        let wasFull = isFull
        shortage =
            inodes < inodeLimit ?? .max ? nil : percent > memoryPercent ? .checkpoint : .memory
        return isFull != wasFull
    }
}

extension Change {
    /// Whether the change makes the metadata grow. A journal does not count, because its changes
    /// have already succeeded on the client. The client's reserved inode numbers bound its size.
    var addsMetadata: Bool {
        switch self {
        case .create, .link, .allocate, .setExtendedAttribute, .reserve, .volume(.snapshot),
            .volume(.clone), .volume(.create), .volume(.overlay):
            true
        default: false
        }
    }
}
