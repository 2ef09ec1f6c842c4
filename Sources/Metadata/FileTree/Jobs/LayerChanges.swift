// The recent changes that can create or end work for the layer workers (V29).

import Base

/// The top of a chain of layers.
enum ChainHead: Comparable, Sendable {
    /// A chunk index of a live file.
    case live(InodeID, UInt32)
    case frozen(ChunkID)

    var file: InodeID {
        switch self {
        case .live(let file, _): file
        case .frozen(let chunk): chunk.inode
        }
    }
}

/// A ring buffer. It is local to this process, and no rule of the state machine reads it.
struct LayerChanges: Sendable {
    enum Entry: Sendable {
        case chain(ChainHead)
        /// The volume has passed a goal barrier.
        case goal(VolumeID, BarrierNumber)
        /// Files of the volume with this stamp or a higher one have become cold.
        case cold(VolumeID, from: BarrierNumber)
    }
    private static let capacity = 1 << 18

    private var entries = Slab<Entry>()
    /// The number of entries that were ever appended.
    private(set) var count = 0

    /// The entry with a number below `count`; nil once it has been overwritten.
    subscript(number: Int) -> Entry? {
        count - number <= Self.capacity ? entries[number % Self.capacity] : nil
    }

    mutating func append(_ entry: Entry) {
        if count < Self.capacity {
            entries.append(entry)
        } else {
            entries[count % Self.capacity] = entry
        }
        count += 1
    }
}
