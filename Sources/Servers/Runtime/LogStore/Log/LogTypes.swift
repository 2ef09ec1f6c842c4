// What users of the log of a disk give it and hear from it.

package import Base

/// What a record of a log is: 1 to 254, chosen by the user of the log.
package struct LogRecordKind: Identifier {
    package let rawValue: UInt8
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// The header of a group; the log's own.
    static let group = LogRecordKind(rawValue: 255)
}

/// Whose disk it is. The raw coding is a byte for the case and 64 bits for the name.
package enum DiskOwner: Hashable, Sendable {
    case master(MasterID)
    case server(ServerID)
}

/// What a log is told before it starts.
package struct LogConfiguration: Hashable, Sendable {
    /// The cell it must belong to.
    package var cell: CellID
    /// Whose it must be.
    package var owner: DiskOwner
    /// The name it gets if it is new; an older disk has its name in its superblock (S8).
    package var disk: DiskID
    /// Bytes of a segment if the disk is new, a multiple of 4 KiB, 32 KiB to 2 GiB; nil: as fits
    /// the disk. An older disk goes on with the size in its superblock.
    package var segmentSize: Int?
    /// Bytes of records in one group, at most; one record may always be longer.
    package var groupBytes: Int
    /// After `.identified` the log waits for `replay(from:)` instead of replaying everything.
    package var hasCheckpoints: Bool
    /// Whether `.replayed` records carry their payload (a copy); its checksum is tested anyway.
    package var replaysPayloads: Bool

    /// A footer tells a start the headers of a segment; it has no use for one that wants payloads.
    var hasFooters: Bool { hasCheckpoints && !replaysPayloads }
    /// A full log waits until its user's checkpoints, or others, give space back; one whose user
    /// has none stops.
    var waitsForRoom: Bool { hasCheckpoints }

    /// Sizes are those of production unless given.
    package init(
        cell: CellID, owner: DiskOwner, disk: DiskID, segmentSize: Int? = nil,
        groupBytes: Int = Limits.group, hasCheckpoints: Bool = false,
        replaysPayloads: Bool = true
    ) {
        if let segmentSize {
            precondition(segmentSize % Limits.groupAlignment == 0, "segment size is not aligned")
            precondition((32 << 10...2 << 30).contains(segmentSize), "segment size out of range")
        }
        self.cell = cell
        self.owner = owner
        self.disk = disk
        self.segmentSize = segmentSize
        self.groupBytes = groupBytes
        self.hasCheckpoints = hasCheckpoints
        self.replaysPayloads = replaysPayloads
    }

    /// Segments that a disk has room for where no size was given: what must stay free, and may be
    /// dead, is counted in segments, and is little of so many. Small ones are fewer, as each has to
    /// be made.
    private static func count(of size: Int) -> UInt64 { size > 16 << 20 ? 1_024 : 256 }
    /// What a segment has there at least, and in the log of a master, which is short, at most.
    private static var leastSegment: Int { 4 << 20 }
    private static var mastersSegment: Int { 64 << 20 }

    /// Bytes of a segment on a new disk of this capacity.
    package func segmentSize(on capacity: UInt64) -> Int {
        if let segmentSize { return segmentSize }
        var most = Limits.segment
        if case .master = owner { most = Self.mastersSegment }
        var size = Self.leastSegment
        while size < most, UInt64(2 * size) * Self.count(of: 2 * size) <= capacity { size *= 2 }
        return size
    }
}

/// Where a record is on its disk, and how long it is.
package struct LogPlace: Hashable, Sendable {
    /// The number of the segment's file.
    package var segment: UInt32
    /// Of the record's fixed header in the segment.
    package var offset: UInt32
    /// Bytes of the body header.
    package var headerLength: UInt32
    /// Bytes of the payload.
    package var payloadLength: UInt32

    /// Bytes from the start of the fixed header to the end of the payload.
    package var length: Int {
        RecordFrame.size + Int(headerLength) + Int(payloadLength)
    }
}

/// A record as it was found on the disk.
package struct LogRecord: Hashable, Sendable {
    package var number: LogNumber
    package var kind: LogRecordKind
    package var place: LogPlace
    /// The body header that was given to `append`.
    package var header: [UInt8]
    /// The payload; empty if the configuration does not want it or it is damaged.
    package var payload: ArraySlice<UInt8>
}

/// Records that were durable and are damaged now: rot, never shortened away (C17).
package struct LogDamage: Hashable, Sendable {
    /// All numbers that are lost.
    package var numbers: ClosedRange<LogNumber>
    /// Those of them whose header is known, in ascending order; without payload.
    package var records: [LogRecord]

    /// Nothing is lost but payloads.
    package var hasAllHeaders: Bool {
        UInt64(records.count) == numbers.upperBound.rawValue - numbers.lowerBound.rawValue + 1
    }
}

/// A place in the log between two groups.
package struct LogPosition: Hashable, Sendable {
    /// Generation of the segment; 0: before the first segment.
    package var generation: UInt64
    /// Where the next group of that segment starts or would start.
    package var offset: UInt32
    /// The last record before it.
    package var number: LogNumber

    /// All fields at once.
    package init(generation: UInt64, offset: UInt32, number: LogNumber) {
        self.generation = generation
        self.offset = offset
        self.number = number
    }
    /// Before everything.
    package static let start = LogPosition(generation: 0, offset: 0, number: .none)
}

/// A segment with content, as a checkpoint lists it.
package struct LogSegment: Hashable, Sendable {
    /// The number of its file.
    package var number: UInt32
    /// Never reused; later segments have higher ones.
    package var generation: UInt64
}

/// From where a log replays, by word of a checkpoint.
package struct LogStart: Hashable, Sendable {
    /// Replay begins with the record after it.
    package var position: LogPosition
    /// Earlier segments that are still needed, ascending by generation; others may be recycled.
    package var segments: [LogSegment]

    /// Both fields at once.
    package init(position: LogPosition, segments: [LogSegment]) {
        self.position = position
        self.segments = segments
    }
}

/// Why a log refuses to start, or stopped for ever (S4).
package enum LogFailure: Error, Hashable, Sendable {
    /// Written by another release: the format and the version found.
    case version(StaticName, found: UInt64)
    /// The disk belongs to another cell.
    case otherCell(CellID)
    /// The disk belongs to another server or master.
    case otherOwner(DiskOwner)
    /// Segments without any valid superblock: the disk has lost its identity (S8, M18).
    case superblockLost
    /// The disk failed to change a file (S4).
    case disk(DiskFile, DiskFailure)
    /// Every segment is in use and no more may be made.
    case full
    /// A new disk with fewer bytes than it needs for its segments.
    case tooSmall(capacity: UInt64, least: UInt64)
}

extension LogFailure: CustomStringConvertible {
    package var description: String {
        switch self {
        case .version(let format, let found):
            "its \(format) has version \(found), which this release cannot read; upgrade Martlet"
        case .otherCell(let cell): "it belongs to cell \(cell); check the directory and the key"
        case .otherOwner(.master(let id)): "it belongs to master \(id); check the directory"
        case .otherOwner(.server(let id)): "it belongs to chunk server \(id); check the directory"
        case .superblockLost:
            "its superblock is missing or damaged; move the directory away, and keep it until "
                + "martlet health reports OK"
        case .disk(let file, .noSpace): "disk full in \(file.path); free some space"
        case .disk(let file, .system(let number)):
            "disk error in \(file.path) (errno \(number)); see the kernel log"
        case .full: "all segments are in use; add space"
        case .tooSmall(let capacity, let least):
            "the capacity of \(capacity) bytes is below the minimum of \(least): "
                + "add space, or use smaller segments"
        }
    }
}

/// What a log tells its user. Effects are carried out in the order in which they come.
package enum LogOutput: Hashable, Sendable {
    case disk(DiskEffect)
    /// The superblock with the new incarnation is durable (C10).
    case identified(Superblock)
    /// During the start: a record of the log, in the order in which they were appended.
    case replayed(LogRecord)
    /// During the start, in the same order: these records are lost here.
    case damaged(LogDamage)
    /// The log was replayed; from now on `append` is allowed.
    case ready
    /// Where the records are that the next `.durable` tells of, from the lowest number on.
    case placed([LogPlace], first: LogNumber)
    /// Every record up to this one survives the loss of power (S2).
    case durable(through: LogNumber)
    /// The superblock update of `rename` (M18) or `confirm` is durable.
    case superblockWritten
    /// Nothing will be written any more.
    case failed(LogFailure)
}
