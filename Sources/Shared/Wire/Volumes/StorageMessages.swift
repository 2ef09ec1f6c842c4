// The leader's reports on erasure coding and media.

package import Base

/// Why no group or set of a volume's class takes its data.
package enum StorageObstacle: UInt8, CaseIterable, Coded {
    /// Too few hosts or disks are up, and neither drained nor in maintenance.
    case tooFewDisks = 1
    case full
}

package struct VolumeStorage: Hashable, Listed {
    package var volume: VolumeID
    package var options: StorageOptions
    /// The same with the inherited values.
    package var effective: StorageOptions
    /// The length of the coded layers, including those of nested volumes.
    package var codedBytes: UInt64
    /// Nil unless data is waiting.
    package var obstacle: StorageObstacle?

    package init(
        volume: VolumeID, options: StorageOptions, effective: StorageOptions,
        codedBytes: UInt64, obstacle: StorageObstacle?
    ) {
        (self.volume, self.options, self.effective) = (volume, options, effective)
        (self.codedBytes, self.obstacle) = (codedBytes, obstacle)
    }
    package static let fields = Fields(
        Self.init, Field(\.volume), Field(\.options), Field(\.effective),
        Field(\.codedBytes), Field(\.obstacle))
}

/// How far the deletion of released chunks has come in the whole cell.
package struct DeletionProgress: Hashable, Listed {
    package var applied: Slot
    /// The archive keeps no chunk that was released up to this slot (A4).
    package var unpinned: Slot
    /// Some released chunks are in no deletion order yet.
    package var hasUnordered: Bool
    package var lastOrder: UInt64
    /// The oldest order that a serving set has yet to confirm.
    package var oldestOrder: UInt64?

    package init(
        applied: Slot, unpinned: Slot, hasUnordered: Bool, lastOrder: UInt64, oldestOrder: UInt64?
    ) {
        (self.applied, self.unpinned, self.hasUnordered) = (applied, unpinned, hasUnordered)
        (self.lastOrder, self.oldestOrder) = (lastOrder, oldestOrder)
    }
    package static let fields = Fields(
        Self.init, Field(\.applied), Field(\.unpinned), Field(\.hasUnordered), Field(\.lastOrder),
        Field(\.oldestOrder))
}

/// The reply to `VolumeQuery.storage`.
package struct StorageReport: Hashable, Listed, Supplemented {
    /// The fields that protocol 8 lacks.
    package struct Supplement: Hashable, Listed {
        /// For each host, the number of its rack, or 0. Empty if no rack is known.
        package var racks: [UInt32]
        /// The volumes for which replicas or shards have yet to move to better disks.
        package var misplaced: [VolumeID]

        package init(racks: [UInt32] = [], misplaced: [VolumeID] = []) {
            (self.racks, self.misplaced) = (racks, misplaced)
        }

        package static let fields = Fields(Self.init, Field(\.racks), Field(\.misplaced))
    }
    /// The cell has had a code.
    package var isEnabled: Bool
    /// For each host, the media of the disks that new data could use.
    package var hosts: [[Medium]]
    /// The cell is on one machine, so each chunk server counts as a host.
    package var countsServers: Bool
    package var cellGoal: UInt8
    package var deletions: DeletionProgress
    package var volumes: [VolumeStorage]
    package var supplement = Supplement()

    package init(
        isEnabled: Bool, hosts: [[Medium]], countsServers: Bool, cellGoal: UInt8,
        deletions: DeletionProgress, volumes: [VolumeStorage]
    ) {
        (self.isEnabled, self.hosts, self.countsServers) = (isEnabled, hosts, countsServers)
        (self.cellGoal, self.deletions, self.volumes) = (cellGoal, deletions, volumes)
    }
    package static let fields = Fields(
        Self.init, Field(\.isEnabled), Field(\.hosts), Field(\.countsServers), Field(\.cellGoal),
        Field(\.deletions),
        Field(\.volumes, atMost: VolumeQuery.page))
}

/// A group as the leader sees it.
package struct GroupStatus: Hashable, Listed {
    package struct Column: Hashable, Listed {
        package var set: SetID
        package var disk: DiskID
        /// It is up and undamaged, and has all its shards.
        package var isSound: Bool
        /// An operator has given up all its shards.
        package var isGivenUp: Bool

        package init(set: SetID, disk: DiskID, isSound: Bool, isGivenUp: Bool = false) {
            (self.set, self.disk, self.isSound, self.isGivenUp) = (set, disk, isSound, isGivenUp)
        }
        package static let fields = Fields(
            Self.init, Field(\.set), Field(\.disk), Field(\.isSound), Field(\.isGivenUp))
    }
    /// The most sets in one query.
    package static let page = 256

    package var id: SetID
    package var code: ErasureCode
    package var columns: [Column]
    package var stripes: UInt32
    package var replacement: SetID?

    package init(
        id: SetID, code: ErasureCode, columns: [Column], stripes: UInt32, replacement: SetID?
    ) {
        (self.id, self.code, self.columns) = (id, code, columns)
        (self.stripes, self.replacement) = (stripes, replacement)
    }

    /// The *spare count*: how many more columns the group can lose. Its stripes cannot be decoded
    /// if this is negative.
    package func spare(without disks: Set<DiskID> = []) -> Int {
        columns.count { $0.isSound && !disks.contains($0.disk) } - code.data
    }

    package func isUndecodable(without disks: Set<DiskID> = []) -> Bool {
        stripes > 0 && spare(without: disks) < 0
    }

    package static let fields = Fields(
        Self.init, Field(\.id), Field(\.code), Field(\.columns, atMost: 16), Field(\.stripes),
        Field(\.replacement))
}

/// The totals of all stripes and the media of the disks, for `status` and `health`.
package struct StorageFacts: Hashable, Coded {
    package struct BlockedVolume: Hashable, Listed {
        package var path: [UInt8]
        package var code: ErasureCode
        package var obstacle: StorageObstacle

        package init(path: [UInt8], code: ErasureCode, obstacle: StorageObstacle) {
            (self.path, self.code, self.obstacle) = (path, code, obstacle)
        }
        package static let fields = Fields(
            Self.init, Field(\.path), Field(\.code), Field(\.obstacle))
    }
    /// The most entries of each list.
    package static let limit = 16

    package var isEnabled = false
    package var countsServers = false
    /// The length of all coded layers, and the stored bytes of the shards that must be rebuilt.
    package var codedBytes: UInt64 = 0
    package var rebuildBytes: UInt64 = 0
    /// The number of groups whose stripes lack shards, and the most endangered ones.
    package var degradedCount: UInt64 = 0
    package var degraded: [GroupStatus] = []
    /// Columns that should move to a host with fewer shards.
    package var crowded: [SetID] = []
    package var blocked: [BlockedVolume] = []
    /// The columns of a restored cell stay until `meta discard`.
    package var keepsGroups = false
    /// All other disks are `ssd`.
    package var hardDisks: Set<DiskID> = []
    /// Some set asks for a medium.
    package var separatesMedia = false
    /// Sets and columns that have data on another medium than their own.
    package var foreign: [SetID] = []

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.put(isEnabled, countsServers, codedBytes, rebuildBytes, degradedCount)
        writer.put(degraded, crowded, blocked, keepsGroups)
        writer.put(hardDisks.sorted(), separatesMedia, foreign)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (isEnabled, countsServers) = try (reader.get(), reader.get())
        (codedBytes, rebuildBytes, degradedCount) = try (reader.get(), reader.get(), reader.get())
        (degraded, crowded) = try (reader.get(atMost: Self.limit), reader.get(atMost: Self.limit))
        (blocked, keepsGroups) = try (reader.get(atMost: Self.limit), reader.get())
        hardDisks = Set(try reader.get() as [DiskID])
        (separatesMedia, foreign) = try (reader.get(), reader.get(atMost: Self.limit))
    }
}
