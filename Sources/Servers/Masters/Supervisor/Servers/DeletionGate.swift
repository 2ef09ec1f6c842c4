// Holds deletion orders back until the archive has the removals that caused them (A3). Recovered
// metadata therefore names no deleted chunk. This is soft state: a new leader starts over.

import Base
import FileTree
import MasterState

struct DeletionGate: Sendable {
    /// The orders up to this number may be sent.
    private(set) var cleared: UInt64 = 0
    /// The orders up to `order` may be sent once the archive has `slot`.
    private var awaited: (order: UInt64, slot: Slot)?

    var isWaiting: Bool { awaited != nil }

    mutating func advance(_ metadata: MasterState) {
        let (last, through) = (metadata.tree.chunks.lastOrder, metadata.archive.through)
        if let (order, slot) = awaited, slot <= through { (cleared, awaited) = (order, nil) }
        guard awaited == nil, last > cleared else { return }
        // A restored cell has yet to start its archive, and a recovery would use the old one.
        if metadata.archive.isEnabled, metadata.archive.id == nil { return }
        if metadata.archive.changed <= through {
            cleared = last
        } else {
            awaited = (last, metadata.archive.changed)
        }
    }
}
