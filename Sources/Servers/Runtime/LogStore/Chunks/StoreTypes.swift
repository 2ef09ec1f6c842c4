// The configuration, results and outputs of `DiskStore`.

package import Base

package struct StoreConfiguration: Hashable, Sendable {
    /// The initializer sets `hasCheckpoints` and clears `replaysPayloads`.
    package var log: LogConfiguration
    /// Bytes of log between checkpoints. A large checkpoint lengthens the interval.
    package var checkpointInterval: Int
    /// A checkpoint of more bytes is large: it is written only when it is worth its cost.
    package var largeCheckpoint = 8 << 20
    package var scrub: ScrubConfiguration
    package var cleaner: CleanerConfiguration
    package var index: IndexConfiguration

    package init(
        log: LogConfiguration, checkpointInterval: Int = 1 << 30,
        scrub: ScrubConfiguration = ScrubConfiguration(),
        cleaner: CleanerConfiguration = CleanerConfiguration(),
        index: IndexConfiguration = IndexConfiguration()
    ) {
        self.log = log
        self.log.hasCheckpoints = true
        self.log.replaysPayloads = false
        self.checkpointInterval = checkpointInterval
        self.scrub = scrub
        self.cleaner = cleaner
        self.index = index
    }
}

/// How much memory the index of a disk may take (decision 0021).
package struct IndexConfiguration: Hashable, Sendable {
    /// Bytes at which the disk counts as full: it takes no new data.
    package var memory: Int
    /// If set, `memory` is only the minimum, and this many disks share the host's memory.
    private var disks: Int?
    /// The most unpacked groups (16 chunks each) and pages (32 blocks each); at least 1.
    package var openGroups: Int
    package var openPages: Int

    package init(
        memory: Int = Limits.indexMemory, openGroups: Int = 256, openPages: Int = 2_048
    ) {
        precondition(memory > 0 && openGroups > 0 && openPages > 0, "an index without memory")
        self.memory = memory
        self.openGroups = openGroups
        self.openPages = openPages
    }

    /// The default for a process with this many disks: the limit follows the capacity of the disk
    /// and the memory of the host.
    package init(sharedBy disks: Int) {
        self.init()
        self.disks = max(1, disks)
    }

    /// Bytes of capacity for each byte of index. Blocks that compress to 40 % fill half of such an
    /// index, which is where a disk begins to report less capacity.
    private static let capacityRatio: UInt64 = 2_048

    /// The limit for a disk. The indexes of a process take at most half of the host's memory,
    /// unless their minimums add up to more.
    func limit(for disk: DiskInventory) -> Int {
        guard let disks else { return memory }
        let share = disk.hostMemory / 2 / UInt64(disks)
        return max(memory, Int(min(share, disk.capacity / Self.capacityRatio)))
    }
}

/// Why a store refuses a record; nothing was logged.
package enum StoreError: Error, Hashable, Sendable {
    /// No epoch of this set was ever adopted here.
    case unknownSet
    /// The record's epoch is not adopted yet, or an epoch start is outdated (C3).
    case wrongEpoch(current: Epoch)
    /// A later epoch has truncated the record.
    case dead
    /// The number is not the one after the last (C4).
    case outOfOrder(expected: RecordNumber)
    /// Another record has this number.
    case conflict
    /// The epoch start would truncate committed records.
    case committed(through: RecordNumber)
}

/// One block of a read.
package enum StoredBlock: Hashable, Sendable {
    /// The extents in overlay order. An empty list means zeros.
    case pieces([Piece])
    /// A record of the block is damaged here, and must come from another member (C17).
    case damaged
    /// A part of the block was abandoned, because no member has it (decision 0020).
    case lost
}

/// The result of duplicate detection for a client's request (C15).
package enum Duplicate: Hashable, Sendable {
    case new
    /// The request was logged as this record.
    case known(RecordNumber)
    /// The session has declared that it needs no answer to the request.
    case forgotten
}

/// The data of a set or of a disk.
package struct StoreUsage: Hashable, Sendable {
    /// Stored bytes of live extents.
    package var stored: UInt64 = 0
    /// Content bytes of live extents.
    package var logical: UInt64 = 0
    package var chunks: UInt32 = 0
    /// The extents that an operator has given up.
    package var lost: UInt32 = 0

    static func + (left: StoreUsage, right: StoreUsage) -> StoreUsage {
        StoreUsage(
            stored: left.stored + right.stored, logical: left.logical + right.logical,
            chunks: left.chunks + right.chunks, lost: left.lost + right.lost)
    }

    /// Updates a total after one of its terms has changed.
    mutating func replace(_ old: StoreUsage, with new: StoreUsage) {
        stored = stored - old.stored + new.stored
        logical = logical - old.logical + new.logical
        chunks = chunks - old.chunks + new.chunks
        lost = lost - old.lost + new.lost
    }
}

/// The outputs of a store. The caller must perform the disk effects in order.
package enum StoreOutput: Hashable, Sendable {
    case disk(DiskEffect)
    /// The superblock with the new incarnation is durable (C10).
    case identified(Superblock)
    /// The index is loaded, and records may be prepared and read.
    case ready
    /// Every log number up to this one survives the loss of power (S2).
    case durable(through: LogNumber)
    /// The answer to `read`, with one entry for each block.
    case read(token: UInt64, [StoredBlock])
    /// The answer to `loadRecord`; nil if later records replaced it or its bytes are damaged.
    case record(token: UInt64, Record?)
    /// The bytes of this record are damaged: fetch it from a peer and `repair` it (C17).
    case damaged(SetID, Epoch, RecordNumber)
    /// The final checkpoint that `stop` requested has ended, and the process may exit.
    case stopped
    /// The store has stopped permanently (S4).
    case failed(LogFailure)
}
