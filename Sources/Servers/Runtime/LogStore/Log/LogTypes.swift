// The configuration, records and outputs of `SegmentLog`.

package import Base

/// The type of a log record. The log's user chooses values from 1 to 254.
package struct LogRecordKind: Identifier {
    package let rawValue: UInt8
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// Reserved for group headers.
    static let group = LogRecordKind(rawValue: 255)
}

/// The owner of a disk. It is encoded as one byte for the case and 64 bits for the ID.
package enum DiskOwner: Hashable, Sendable {
    case master(MasterID)
    case server(ServerID)
}

package struct LogConfiguration: Hashable, Sendable {
    /// The cell to which the disk must belong.
    package var cell: CellID
    /// The expected owner of the disk.
    package var owner: DiskOwner
    /// The ID for a new disk. An existing disk keeps the ID in its superblock (S8).
    package var disk: DiskID
    /// The segment size for a new disk: a multiple of 4 KiB from 32 KiB to 2 GiB. nil derives it
    /// from the capacity. An existing disk keeps the size in its superblock.
    package var segmentSize: Int?
    /// The most bytes of records in one group. A single record may exceed it.
    package var groupBytes: Int
    /// After `.identified` the log waits for `replay(from:)` instead of replaying everything.
    package var hasCheckpoints: Bool
    /// Whether `.replayed` records carry a copy of their payload.
    package var replaysPayloads: Bool

    /// A footer has only record headers, so it cannot speed up a replay that needs payloads.
    var hasFooters: Bool { hasCheckpoints && !replaysPayloads }
    /// With checkpoints, a full log waits until space is freed. Without them, it fails.
    var waitsForRoom: Bool { hasCheckpoints }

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

    /// The fewest segments of this size that a disk must hold to get the size by default. Reserves
    /// and dead space are counted in segments, so many segments keep their share small. Small
    /// segments may be fewer, because each file has to be created.
    private static func count(of size: Int) -> UInt64 { size > 16 << 20 ? 1_024 : 256 }
    /// The smallest default segment size, and the largest one for a master, whose log is short.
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
    /// The offset of the record's fixed header in the segment.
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

/// Records that were durable and are now corrupt. They are never truncated (C17).
package struct LogDamage: Hashable, Sendable {
    /// All numbers that are lost.
    package var numbers: ClosedRange<LogNumber>
    /// The lost records whose headers are known, ascending and without payloads.
    package var records: [LogRecord]

    /// Whether only payloads are lost.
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

    package init(generation: UInt64, offset: UInt32, number: LogNumber) {
        self.generation = generation
        self.offset = offset
        self.number = number
    }
    /// The position before the first record.
    package static let start = LogPosition(generation: 0, offset: 0, number: .none)
}

/// A segment with content, as a checkpoint lists it.
package struct LogSegment: Hashable, Sendable {
    /// The number of its file.
    package var number: UInt32
    /// Never reused; later segments have higher ones.
    package var generation: UInt64
}

/// The starting point of a replay, as a checkpoint records it.
package struct LogStart: Hashable, Sendable {
    /// Replay begins with the record after it.
    package var position: LogPosition
    /// Earlier segments that are still needed, ascending by generation; others may be recycled.
    package var segments: [LogSegment]

    package init(position: LogPosition, segments: [LogSegment]) {
        self.position = position
        self.segments = segments
    }
}

/// Why a log refuses to start, or has stopped permanently (S4).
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
    /// Every segment is in use, and the capacity allows no more.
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

/// The outputs of a log. The caller must perform the disk effects in order.
package enum LogOutput: Hashable, Sendable {
    case disk(DiskEffect)
    /// The superblock with the new incarnation is durable (C10).
    case identified(Superblock)
    /// A record found at startup. Records are replayed in the order of their appends.
    case replayed(LogRecord)
    /// Records found to be lost at startup, in sequence with `replayed`.
    case damaged(LogDamage)
    /// The log was replayed; from now on `append` is allowed.
    case ready
    /// The positions of the records that the next `.durable` covers, starting with `first`.
    case placed([LogPlace], first: LogNumber)
    /// Every record up to this one survives the loss of power (S2).
    case durable(through: LogNumber)
    /// The superblock update of `rename` (M18) or `confirm` is durable.
    case superblockWritten
    /// The log has stopped permanently.
    case failed(LogFailure)
}
