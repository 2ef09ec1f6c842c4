// The reasons why a disk receives no data, and why a replica is not being copied. The masters
// report them to commands, and Reasons.swift turns them into text.

/// Why no new data may be placed on a disk.
package enum DiskObstacle: UInt8, CaseIterable, Coded {
    case unknown = 1
    case serverIsDown = 2
    case hasFailed = 3
    /// The disk is paused, because it was recently too slow (C21).
    case isGray = 4
    /// Its server is being drained.
    case isDraining = 5
    /// The remaining space is reserved for deletions, epochs and repairs (C20).
    case isFull = 6

}

/// A disk that cannot take a replica of a set.
package struct UnfitDisk: Hashable, Listed {
    package var disk: DiskID
    /// Nil if the disk is busy, or shares its server with another replica.
    package var obstacle: DiskObstacle?

    package init(disk: DiskID, obstacle: DiskObstacle?) {
        self.disk = disk
        self.obstacle = obstacle
    }
    package static let fields = Fields(Self.init, Field(\.disk), Field(\.obstacle))
}

/// Why a set stays held after a metadata restore (decision 0014).
package enum HoldReason: Hashable, Coded {
    case notOrdered
    /// A disk that the masters know has not reported yet.
    case notReported(DiskID)
    /// This member has no replica of the set.
    case hasNoCopy(DiskID)
    case isUnknown(DiskID)
    case noSoundCopy
    /// The set is released, and waits only for its next epoch.
    case goesOn

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .notOrdered: writer.write(1 as UInt8)
        case .notReported(let disk): writer.put(tag: 2, disk)
        case .hasNoCopy(let disk): writer.put(tag: 3, disk)
        case .isUnknown(let disk): writer.put(tag: 4, disk)
        case .noSoundCopy: writer.write(5 as UInt8)
        case .goesOn: writer.write(6 as UInt8)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .notOrdered
        case 2: self = try .notReported(reader.get())
        case 3: self = try .hasNoCopy(reader.get())
        case 4: self = try .isUnknown(reader.get())
        case 5: self = .noSoundCopy
        case 6: self = .goesOn
        case let tag: throw .invalid(field: "reason of a held set", value: UInt64(tag))
        }
    }
}

/// Why a needed replica is not being copied (C19).
package enum WaitReason: Hashable, Coded {
    /// The set is held after a metadata restore.
    case held(HoldReason)
    /// A disk has a higher epoch than the masters know.
    case frozen
    /// The primary does not serve the present epoch yet.
    case primary(DiskID)
    /// The disk has reached its limit of concurrent copies.
    case busy(DiskID)
    /// The rebalance plan has reached its rate limit.
    case planRate
    /// The remaining repair delay, during which the lost member may return with its replica.
    case absent(seconds: UInt32)
    /// The disk has a replica that the masters have never recorded.
    case unseen(DiskID)
    /// The plan's target disk cannot be used.
    case place(UnfitDisk)
    /// No disk can take the replica. The list names the first few, with their obstacles.
    case noPlace([UnfitDisk])

    /// The maximum number of disks in `noPlace`.
    package static let named = 8

    /// Whether waiting alone does not help, so that an operator or a change of the cell is needed.
    package var isBlocked: Bool {
        switch self {
        case .primary, .busy, .planRate, .absent: false
        case .held, .frozen, .unseen, .place, .noPlace: true
        }
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .held(let reason): writer.put(tag: 1, reason)
        case .frozen: writer.write(2 as UInt8)
        case .primary(let disk): writer.put(tag: 3, disk)
        case .busy(let disk): writer.put(tag: 4, disk)
        case .planRate: writer.write(5 as UInt8)
        case .absent(let seconds): writer.put(tag: 6, seconds)
        case .unseen(let disk): writer.put(tag: 7, disk)
        case .place(let disk): writer.put(tag: 8, disk)
        case .noPlace(let disks): writer.put(tag: 9, disks)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .held(reader.get())
        case 2: self = .frozen
        case 3: self = try .primary(reader.get())
        case 4: self = try .busy(reader.get())
        case 5: self = .planRate
        case 6: self = try .absent(seconds: reader.get())
        case 7: self = try .unseen(reader.get())
        case 8: self = try .place(reader.get())
        case 9: self = try .noPlace(reader.get(atMost: Self.named))
        case let tag: throw .invalid(field: "reason of a task", value: UInt64(tag))
        }
    }
}
