// Stops the metadata from outgrowing the memory of a master, or its formats.
//
// A process rarely returns freed memory to the system. The watch therefore remembers the size of
// the metadata when memory ran short. Whatever is freed below that size makes room for new files.

import Base
package import Wire

package struct MemoryWatch: Sendable {
    /// The memory usage at which a shortage begins, and below which it ends. Checkpoints and the
    /// leader's tables need the remaining memory.
    private static let shortPercent: UInt8 = 80
    private static let relievedPercent: UInt8 = 70
    private static let warnedPercent: UInt8 = 60
    /// Expiry tries to keep this fraction of the limit free.
    private static let headroomDivisor: UInt64 = 64

    /// The sizes of the metadata from which it is refused and reported; nil while memory suffices.
    private var limit: UInt64?
    private var warnedSize: UInt64?
    /// The exhausted resource for which changes that add metadata are refused; nil if none.
    package private(set) var shortage: SpaceFacts.Shortage?
    /// The resource that is nearly exhausted; nil during a shortage.
    package private(set) var warning: SpaceFacts.Shortage?
    /// Whether background steps must free metadata (V31).
    package private(set) var needsRelief = false
    var isFull: Bool { shortage != nil }

    package init() {}

    /// Returns true if `isFull` has changed. `formatPercent` compares the metadata with the most
    /// that its formats allow. `bytes` is the estimated size of the metadata.
    package mutating func observe(memoryPercent: UInt8, formatPercent: Int, bytes: UInt64)
        -> Bool
    {
        let percent = max(memoryPercent, UInt8(clamping: formatPercent))
        if percent >= Self.shortPercent {
            limit = limit ?? bytes
        } else if percent < Self.relievedPercent {
            limit = nil
        }
        if percent < Self.warnedPercent {
            warnedSize = nil
        } else if warnedSize == nil {
            warnedSize = bytes * UInt64(Self.warnedPercent) / UInt64(percent)
        }
        let wasFull = isFull
        let resource: SpaceFacts.Shortage = percent > memoryPercent ? .checkpoint : .memory
        shortage = bytes < limit ?? .max ? nil : resource
        warning = isFull || bytes < warnedSize ?? .max ? nil : resource
        needsRelief = limit.map { bytes >= $0 - $0 / Self.headroomDivisor } ?? false
        return isFull != wasFull
    }
}

extension Change {
    /// Whether the change makes the metadata grow. A journal does not count, because its changes
    /// have already succeeded on the client. The client's reserved inode numbers bound its size.
    var addsMetadata: Bool {
        switch self {
        case .create, .link, .allocate, .setExtendedAttribute, .reserve, .volume(.snapshot),
            .volume(.clone), .volume(.create), .volume(.overlay), .volume(.cloneContent),
            .publish, .volume(.freezeCold), .volume(.freezeSource), .volume(.share):
            true
        default: false
        }
    }
}
