// Why nothing goes to a disk, and why a copy is not made now: values, which masters and commands
// exchange. Only who shows them to people makes words of them (Sources/martlet/Reasons.swift).

/// Why nothing new may be placed on a disk. The raw coding is a byte.
package enum DiskObstacle: UInt8, Hashable, Sendable {
    case unknown = 1
    case serverIsDown = 2
    case hasFailed = 3
    /// It was too slow lately (C21).
    case isGray = 4
    /// Its server is drained.
    case isDraining = 5
    /// The rest is for deletes, epochs and repairs (C20).
    case isFull = 6

    /// Reads the raw coding.
    package init(from reader: inout ByteReader) throws(DecodeError) {
        let value = try reader.read(UInt8.self)
        guard let obstacle = DiskObstacle(rawValue: value) else {
            throw .invalid(field: "obstacle of a disk", value: UInt64(value))
        }
        self = obstacle
    }
}

/// A disk that can't take one more copy of a set.
package struct UnfitDisk: Hashable, Sendable {
    package var disk: DiskID
    /// Nil: it is busy, or beside another copy.
    package var obstacle: DiskObstacle?

    /// Both fields at once.
    package init(disk: DiskID, obstacle: DiskObstacle?) {
        self.disk = disk
        self.obstacle = obstacle
    }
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
        case .notReported(let disk): write(2, disk, &writer)
        case .hasNoCopy(let disk): write(3, disk, &writer)
        case .isUnknown(let disk): write(4, disk, &writer)
        case .noSoundCopy: writer.write(5 as UInt8)
        case .goesOn: writer.write(6 as UInt8)
        }
    }
    private func write(_ tag: UInt8, _ disk: DiskID, _ writer: inout ByteWriter) {
        writer.write(tag)
        writer.write(disk)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        let tag = try reader.read(UInt8.self)
        switch tag {
        case 1: self = .notOrdered
        case 2: self = .notReported(try reader.read())
        case 3: self = .hasNoCopy(try reader.read())
        case 4: self = .isUnknown(try reader.read())
        case 5: self = .noSoundCopy
        case 6: self = .goesOn
        default: throw .invalid(field: "reason of a held set", value: UInt64(tag))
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
        func write(_ tag: UInt8, _ disk: DiskID) {
            writer.write(tag)
            writer.write(disk)
        }
        switch self {
        case .held(let reason):
            writer.write(1 as UInt8)
            reason.encode(into: &writer)
        case .frozen: writer.write(2 as UInt8)
        case .primary(let disk): write(3, disk)
        case .busy(let disk): write(4, disk)
        case .planRate: writer.write(5 as UInt8)
        case .absent(let seconds):
            writer.write(6 as UInt8)
            writer.write(seconds)
        case .unseen(let disk): write(7, disk)
        case .place(let disk):
            writer.write(8 as UInt8)
            disk.encode(into: &writer)
        case .noPlace(let disks):
            writer.write(9 as UInt8)
            writer.writeList(disks) { $1.encode(into: &$0) }
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        let tag = try reader.read(UInt8.self)
        switch tag {
        case 1: self = .held(try HoldReason(from: &reader))
        case 2: self = .frozen
        case 3: self = .primary(try reader.read())
        case 4: self = .busy(try reader.read())
        case 5: self = .planRate
        case 6: self = .absent(seconds: try reader.read())
        case 7: self = .unseen(try reader.read())
        case 8: self = .place(try UnfitDisk(from: &reader))
        case 9:
            self = .noPlace(
                try reader.readList(bound: Self.named) { (reader) throws(DecodeError) in
                    try UnfitDisk(from: &reader)
                })
        default: throw .invalid(field: "reason of a task", value: UInt64(tag))
        }
    }
}

extension UnfitDisk {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.write(disk)
        writer.writeOptional(obstacle) { $0.write($1.rawValue) }
    }
    fileprivate init(from reader: inout ByteReader) throws(DecodeError) {
        disk = try reader.read()
        obstacle = try reader.readOptional { (reader) throws(DecodeError) in
            try DiskObstacle(from: &reader)
        }
    }
}
