// Stops the metadata from outgrowing the memory of a master.
//
// A process rarely returns freed memory to the system. The watch therefore remembers how many
// inodes there were when memory ran short, and deleting files makes room for as many new ones.

import Base
import MasterState

struct MemoryWatch: Sendable {
    /// Shares of the memory. The rest is needed for checkpoints and for the leader's tables.
    private static let shortPercent: UInt8 = 80
    private static let relievedPercent: UInt8 = 70

    /// The most inodes that the metadata may have; nil while there is enough memory.
    private var inodeLimit: UInt64?
    /// Whether changes that add metadata are refused.
    private(set) var isFull = false

    /// Returns true if `isFull` has changed.
    mutating func observe(percent: UInt8, inodes: UInt64) -> Bool {
        if percent >= Self.shortPercent {
            inodeLimit = inodeLimit ?? inodes
        } else if percent < Self.relievedPercent {
            inodeLimit = nil
        }
        let wasFull = isFull
        isFull = inodes >= inodeLimit ?? .max
        return isFull != wasFull
    }
}

extension Change {
    /// A journal does not count, because its changes have already succeeded on the client. It is
    /// bounded by the inode numbers that the client has reserved.
    var addsMetadata: Bool {
        switch self {
        case .create, .link, .allocate, .setExtendedAttribute, .reserve, .volume(.snapshot),
            .volume(.clone), .volume(.create):
            true
        default: false
        }
    }
}
