// Totals and selections of replica sets, which spare a command the transfer of the whole map.

package import Base

/// The sets that `CellQuery.sets` returns.
package enum SetSelection: Hashable, Coded {
    /// At most `Limits.mappedSets`. Unknown sets are omitted.
    case named([SetID])
    /// The sets that have the disk as a member, or as the target of their task.
    case disk(DiskID)
    /// The sets that have a fault, a task or a stray replica.
    case irregular

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .named(let sets): writer.put(tag: 1, sets)
        case .disk(let disk): writer.put(tag: 2, disk)
        case .irregular: writer.write(3 as UInt8)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .named(reader.get(atMost: Limits.mappedSets))
        case 2: self = try .disk(reader.get())
        case 3: self = .irregular
        case let tag: throw .invalid(field: "set selection", value: UInt64(tag))
        }
    }
}

/// What is wrong with one set: the input of the health rules.
package struct SetFault: Hashable, Listed {
    /// The maximum number in one reply.
    package static let page = 4_096

    package var set: SetID
    /// The raw value of `SetConditions`.
    package var conditions: UInt16
    /// How much longer its repair waits for a missing disk; nil if it does not.
    package var repairWait: UInt32?

    package init(set: SetID, conditions: UInt16, repairWait: UInt32?) {
        self.set = set
        self.conditions = conditions
        self.repairWait = repairWait
    }
    package static let fields = Fields(
        "set fault", Self.init(set:conditions:repairWait:),
        Field("set", \.set, .id), Field("conditions", \.conditions, .integer),
        Field("seconds that its repair waits", \.repairWait, .optional(.integer)))
}

/// The replicas on one disk.
package struct DiskSets: Hashable, Listed {
    package var disk: DiskID
    /// The number of sets that have the disk as a member.
    package var sets: UInt32
    /// The stored bytes of its stray replicas.
    package var strayBytes: UInt64

    package init(disk: DiskID, sets: UInt32, strayBytes: UInt64) {
        self.disk = disk
        self.sets = sets
        self.strayBytes = strayBytes
    }
    package static let fields = Fields(
        "disk sets", Self.init(disk:sets:strayBytes:),
        Field("disk", \.disk, .id), Field("sets", \.sets, .integer),
        Field("bytes of stray replicas", \.strayBytes, .integer))
}

/// Totals over all sets.
package struct SetSummary: Hashable, Listed {
    /// Several times the number of disks that a cell can have, and less than a frame holds.
    package static let diskLimit = 32_768

    /// The stored bytes of one replica of all data.
    package var contentBytes: UInt64
    /// The number of sets that are serving and accept new chunks.
    package var openSets: UInt64
    /// The number of sets by their number of members, which is the index. Sets with a fixed goal
    /// are counted at index 0.
    package var setsByMembers: [UInt64]
    /// A value that changes whenever a task makes progress.
    package var progress: UInt64
    /// The number of sets that a new leader has not included in these totals yet.
    package var uncounted: UInt64
    /// In ascending order. Disks without members or stray bytes are omitted.
    package var disks: [DiskSets]

    package init(
        contentBytes: UInt64, openSets: UInt64, setsByMembers: [UInt64], progress: UInt64,
        uncounted: UInt64, disks: [DiskSets]
    ) {
        self.contentBytes = contentBytes
        self.openSets = openSets
        self.setsByMembers = setsByMembers
        self.progress = progress
        self.uncounted = uncounted
        self.disks = disks
    }
    package static let fields = Fields(
        "set summary", Self.init(contentBytes:openSets:setsByMembers:progress:uncounted:disks:),
        Field("stored bytes", \.contentBytes, .integer), Field("open sets", \.openSets, .integer),
        Field("sets by members", \.setsByMembers, .list(.integer, atMost: 256)),
        Field("progress", \.progress, .integer), Field("uncounted sets", \.uncounted, .integer),
        Field("disks", \.disks, .list(.row, atMost: diskLimit)))
}
