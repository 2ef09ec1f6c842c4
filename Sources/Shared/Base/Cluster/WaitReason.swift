// Why nothing goes to a disk, and why a copy is not made now: values, which masters and commands
// exchange. The program turns them into text, in Reasons.swift.

/// Why nothing new may be placed on a disk. The raw coding is a byte.
package enum DiskObstacle: UInt8, CaseIterable, Coded {
    case unknown = 1
    case serverIsDown = 2
    case hasFailed = 3
    /// It was too slow lately (C21).
    case isGray = 4
    /// Its server is drained.
    case isDraining = 5
    /// The rest is for deletes, epochs and repairs (C20).
    case isFull = 6

}

/// A disk that can't take one more copy of a set.
package struct UnfitDisk: Hashable, Listed {
    package var disk: DiskID
    /// Nil: it is busy, or beside another copy.
    package var obstacle: DiskObstacle?

    package init(disk: DiskID, obstacle: DiskObstacle?) {
        self.disk = disk
        self.obstacle = obstacle
    }
    package static let fields = Fields(Self.init, Field(\.disk), Field(\.obstacle))
}

/// Why a set of a state that was loaded from a dump does not go on (docs/decisions/0014).
package enum HoldReason: Hashable, Coded {
    case notOrdered
    /// A disk that the masters know.
    case notReported(DiskID)
    /// A member.
    case hasNoCopy(DiskID)
    case isUnknown(DiskID)
    case noSoundCopy
    /// Nothing holds it any more: its next epoch is on its way.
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

/// Why a copy that should be made is not being made (C19).
package enum WaitReason: Hashable, Coded {
    /// The set is as a dump says.
    case held(HoldReason)
    /// A disk knows a later epoch than the masters.
    case frozen
    /// The primary does not serve the present epoch yet.
    case primary(DiskID)
    /// The disk makes as many copies as it may.
    case busy(DiskID)
    /// The plan's moves have copied as much as they may by now.
    case planRate
    /// So many seconds more for the disk that left: it may come back with its copy.
    case absent(seconds: UInt32)
    /// The disk has a copy that the masters never knew.
    case unseen(DiskID)
    /// The plan's place can't be used.
    case place(UnfitDisk)
    /// No other disk can take it; the first ones of them.
    case noPlace([UnfitDisk])

    /// Disks that `noPlace` names.
    package static let named = 8

    /// It needs somebody, or something to change: not its turn, not a moment's patience.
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
