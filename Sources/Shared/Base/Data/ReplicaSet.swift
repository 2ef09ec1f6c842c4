// The placement of data: replica sets, their members, and the layouts that map chunks to sets.

/// The members of a replica set in one epoch (C1).
package struct SetConfiguration: Hashable, Coded {
    package var set: SetID
    package var epoch: Epoch
    /// One of `members`.
    package var primary: DiskID
    /// In ascending order; 1 to `Limits.members`.
    package var members: [DiskID]
    /// With fewer members than this, the set accepts no writes (C5).
    package var minMembers: UInt8
    /// An operator has given up the data that is damaged on every member (decision 0020).
    package var acceptsLoss = false
    /// An operator has given up all replicas. The set refuses its chunks for good (C29).
    package var isLost = false
    /// The fixed goal of a set for volumes, at most `Limits.volumeGoal`; 0 for the cell's goal.
    package var goal: UInt8 = 0

    package init(
        set: SetID, epoch: Epoch, primary: DiskID, members: [DiskID], minMembers: UInt8 = 1
    ) {
        self.set = set
        self.epoch = epoch
        self.primary = primary
        self.members = members
        self.minMembers = minMembers
    }
    /// The members other than the primary, in ascending order.
    package var backups: [DiskID] { members.filter { $0 != primary } }

    /// These flags share the byte of `minMembers`. Bits 4 to 6 of that byte hold the fixed goal.
    private static let lossFlag: UInt8 = 0x80
    private static let lostFlag: UInt8 = 0x08

    package func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(epoch)
        writer.write(primary)
        writer.writeList(members) { $0.write($1) }
        let flags = (acceptsLoss ? Self.lossFlag : 0) | (isLost ? Self.lostFlag : 0)
        writer.write(minMembers | goal << 4 | flags)
    }
    /// Throws if the primary is not a member.
    package init(from reader: inout ByteReader) throws(DecodeError) {
        set = try reader.read()
        epoch = try reader.read()
        primary = try reader.read()
        members = try reader.readList(bound: Limits.members) { (reader) throws(DecodeError) in
            try reader.read(DiskID.self)
        }
        let last = try reader.read(UInt8.self)
        minMembers = last & 7
        isLost = last & Self.lostFlag != 0
        goal = last >> 4 & 7
        acceptsLoss = last & Self.lossFlag != 0
        guard members.contains(primary) else {
            throw .invalid(field: "primary", value: primary.rawValue)
        }
    }
}

/// A member that delays the writes of a set (C21), as its primary sees it.
package struct SlowMember: Hashable, Listed {
    package var disk: DiskID
    /// The consecutive windows in which a reply took longer than `Limits.slowAnswer`.
    package var windows: UInt8

    package init(disk: DiskID, windows: UInt8) {
        self.disk = disk
        self.windows = windows
    }
    package static let fields = Fields(
        "slow member", Self.init(disk:windows:), Field("disk", \.disk, .id),
        Field("slow windows in a row", \.windows, .integer))
}

/// The backfill progress of a set's learner (C9).
package struct LearnerProgress: Hashable, Listed {
    package var disk: DiskID
    /// The last record that is durable on the learner.
    package var durable: RecordNumber
    /// Every write waits for this learner. Replacing it therefore needs a new epoch.
    package var isCounted: Bool
    /// The learner can be promoted to a member.
    package var isReady: Bool
    /// The bytes that the learner has stored, and the time that this took. They give the rate of
    /// the backfill. The remaining bytes follow from the stored sizes that the two disks report.
    package var copied: UInt64
    package var milliseconds: UInt64

    package init(
        disk: DiskID, durable: RecordNumber, isCounted: Bool, isReady: Bool, copied: UInt64 = 0,
        milliseconds: UInt64 = 0
    ) {
        self.disk = disk
        self.durable = durable
        self.isCounted = isCounted
        self.isReady = isReady
        self.copied = copied
        self.milliseconds = milliseconds
    }
    package static let fields = Fields(
        "learner", Self.init(disk:durable:isCounted:isReady:copied:milliseconds:),
        Field("disk", \.disk, .id), Field("last durable record", \.durable, .id),
        Field("every write waits for it", \.isCounted, .flag),
        Field("it may become a member", \.isReady, .flag),
        Field("bytes that it was given and has", \.copied, .integer),
        Field("in so many ms", \.milliseconds, .integer))
}

package struct DiskLocation: Hashable, Coded {
    package var disk: DiskID
    package var server: ServerID
    package var address: PeerAddress
    /// Whether its server has reported to the leader within `Limits.serverSilence`.
    package var isUp: Bool

    package init(disk: DiskID, server: ServerID, address: PeerAddress, isUp: Bool) {
        self.disk = disk
        self.server = server
        self.address = address
        self.isUp = isUp
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(disk)
        writer.write(server)
        address.encode(into: &writer)
        writer.write(isUp)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        disk = try reader.read()
        server = try reader.read()
        address = try PeerAddress(from: &reader)
        isUp = try reader.readBool()
    }
}

/// A set with the addresses of its members, as the leader sends it to clients and servers.
package struct SetView: Hashable, Coded {
    package var configuration: SetConfiguration
    /// One for each member, in the same order.
    package var locations: [DiskLocation]
    /// The highest record number that clients have reported with a file's size. A backup that has
    /// committed this record may serve reads. In an order, the set must have it (C30).
    package var number: RecordNumber
    /// A client needs the leader's verdict before it reads or writes a chunk of the set (L2).
    package var isDoubted = false

    /// This bit of the encoded number holds `isDoubted`. No record number is that large.
    private static let doubtFlag: UInt64 = 1 << 62

    package init(
        configuration: SetConfiguration, locations: [DiskLocation],
        number: RecordNumber = .none
    ) {
        self.configuration = configuration
        self.locations = locations
        self.number = number
    }
    package func encode(into writer: inout ByteWriter) {
        configuration.encode(into: &writer)
        writer.writeList(locations) { $1.encode(into: &$0) }
        writer.write(number.rawValue | (isDoubted ? Self.doubtFlag : 0))
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        configuration = try SetConfiguration(from: &reader)
        locations = try reader.readList(bound: Limits.members, DiskLocation.init(from:))
        let last = try reader.read(UInt64.self)
        (number, isDoubted) = (
            RecordNumber(rawValue: last & ~Self.doubtFlag), last & Self.doubtFlag != 0
        )
    }
}

package struct SetNumber: Hashable, Sendable {
    package var set: SetID
    package var number: RecordNumber

    package init(set: SetID, number: RecordNumber) {
        self.set = set
        self.number = number
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(number)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        set = try reader.read()
        number = try reader.read()
    }
}

/// A truncation within a chunk that the chunk's primary has not yet confirmed.
package struct Cut: Hashable, Sendable {
    /// The file's truncation number after this truncation.
    package var truncation: UInt32
    /// The file's size after this truncation.
    package var size: UInt64

    package init(truncation: UInt32, size: UInt64) {
        self.truncation = truncation
        self.size = size
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(truncation)
        writer.write(size)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        truncation = try reader.read()
        size = try reader.read()
    }
}

/// A chunk of a file, and the set that stores it.
package struct LayoutChunk: Hashable, Sendable {
    package var chunk: ChunkID
    package var set: SetID

    package init(chunk: ChunkID, set: SetID) {
        self.chunk = chunk
        self.set = set
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(chunk)
        writer.write(set)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        chunk = try reader.readChunk()
        set = try reader.read()
    }
}

/// The locations of a range of a file's chunks. Chunks that are not listed were never written.
package struct Layout: Hashable, Sendable {
    package var inode: InodeID
    /// The number of truncations that have shortened the file. Every chunk request carries it.
    package var truncation: UInt32
    /// At most `Limits.cuts`.
    package var cuts: [Cut]
    /// Sorted by index.
    package var chunks: [LayoutChunk]
    /// Every set named in `chunks`.
    package var sets: [SetView]
    /// The last barrier that the file was thawed for (V3).
    package var stamp = BarrierNumber.none
    /// Some chunks have frozen layers, which `chunks` does not list.
    package var isLayered = false

    /// This bit in the count of `cuts` announces the stamp and `isLayered`. Only cells with volumes
    /// set it.
    private static let layerFlag: UInt32 = 1 << 31

    package init(
        inode: InodeID, truncation: UInt32, cuts: [Cut], chunks: [LayoutChunk], sets: [SetView]
    ) {
        self.inode = inode
        self.truncation = truncation
        self.cuts = cuts
        self.chunks = chunks
        self.sets = sets
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(inode)
        writer.write(truncation)
        let isPlain = stamp == .none && !isLayered
        writer.write(UInt32(cuts.count) | (isPlain ? 0 : Self.layerFlag))
        for cut in cuts { cut.encode(into: &writer) }
        if !isPlain {
            writer.write(stamp.rawValue)
            writer.write(isLayered)
        }
        writer.writeList(chunks) { $1.encode(into: &$0) }
        writer.writeList(sets) { $1.encode(into: &$0) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        inode = try reader.read()
        truncation = try reader.read()
        let head = try reader.read(UInt32.self)
        let count = Int(head & ~Self.layerFlag)
        guard count <= Limits.cuts else { throw .oversize(count: count, bound: Limits.cuts) }
        cuts = []
        for _ in 0..<count { cuts.append(try Cut(from: &reader)) }
        if head & Self.layerFlag != 0 {
            stamp = BarrierNumber(rawValue: try reader.read())
            isLayered = try reader.readBool()
        }
        chunks = try reader.readList(bound: 4_096, LayoutChunk.init(from:))
        sets = try reader.readList(bound: 4_096, SetView.init(from:))
    }
}

/// Whether a disk has room for more data (C20).
package enum DiskFill: UInt8, Hashable, Comparable, Sendable {
    case roomy = 0
    /// The disk takes no data until compaction has freed space.
    case folding = 1
    /// The disk takes no data.
    case full = 2

    package static func < (left: DiskFill, right: DiskFill) -> Bool {
        left.rawValue < right.rawValue
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.readCase("fill of a disk")
    }
}
