// Volumes and their snapshots, as the masters' log and the commands see them (VOLUMES.md).

package struct VolumeID: Identifier, Coded {
    package let rawValue: UInt32
    package init(rawValue: UInt32) { self.rawValue = rawValue }
    /// The label of inodes outside all volumes.
    package static let none = VolumeID(rawValue: 0)
}

/// The number of a barrier, from one counter for the whole cell. It also identifies the snapshot
/// that the barrier took.
package struct BarrierNumber: Identifier, Coded {
    package let rawValue: UInt32
    package init(rawValue: UInt32) { self.rawValue = rawValue }
    /// Before the first barrier.
    package static let none = BarrierNumber(rawValue: 0)
    /// The low bits, which identify a snapshot within an inode number.
    package var handle: UInt32 { rawValue & (1 << 24 - 1) }
}

// Objects in snapshots have inode numbers of their own, so clients read them like any other file.
// Bit 33 of the slot marks them, and the generation is replaced by the snapshot's handle. Bit 32
// marks a hidden directory that lists the snapshots of a live directory: by name if bit 33 is set
// too, and otherwise by time.
extension InodeID {
    private static let snapshotBit: UInt64 = 1 << 33
    private static let listBit: UInt64 = 1 << 32

    /// Whether this is an object in a snapshot, or a list of snapshots. Both are read-only.
    package var isHistorical: Bool { rawValue & (Self.snapshotBit | Self.listBit) != 0 }
    package var isSnapshotList: Bool { rawValue & Self.listBit != 0 }
    package var isListByTime: Bool { isSnapshotList && rawValue & Self.snapshotBit == 0 }
    package var isInSnapshot: Bool { isHistorical && !isSnapshotList }
    /// The slot of the live inode.
    package var liveSlot: UInt64 { rawValue & (Self.listBit - 1) }

    /// The number under which a snapshot shows this live inode.
    package func inSnapshot(_ snapshot: BarrierNumber) -> InodeID {
        InodeID(slot: liveSlot | Self.snapshotBit, generation: snapshot.handle)
    }
    /// The list of the snapshots of this live directory.
    package var snapshotList: InodeID {
        InodeID(rawValue: rawValue | Self.snapshotBit | Self.listBit)
    }
    /// The same snapshots, named by their times.
    package var listByTime: InodeID { InodeID(rawValue: rawValue | Self.listBit) }
    /// The live directory of a list of snapshots.
    package var listedDirectory: InodeID { InodeID(slot: liveSlot, generation: generation) }
}

/// File lengths and a number of inodes. The arithmetic saturates.
package struct VolumeUsage: Hashable, Coded {
    package var bytes: UInt64
    package var files: UInt64

    package init(bytes: UInt64 = 0, files: UInt64 = 0) { (self.bytes, self.files) = (bytes, files) }
    package static let zero = VolumeUsage()
    /// As a quota or an allowance, the largest value means that there is no limit.
    package static let unlimited = VolumeUsage(bytes: .max, files: .max)

    package func combined(with other: Self, _ combine: (UInt64, UInt64) -> UInt64) -> Self {
        Self(bytes: combine(bytes, other.bytes), files: combine(files, other.files))
    }
    package func covers(_ other: Self) -> Bool { bytes >= other.bytes && files >= other.files }
    package static func + (left: Self, right: Self) -> Self {
        left.combined(with: right) { $0 + min($1, .max - $0) }
    }
    /// An unlimited amount stays unlimited.
    package static func - (left: Self, right: Self) -> Self {
        left.combined(with: right) { $0 == .max ? $0 : $0 - min($0, $1) }
    }

    package func encode(into writer: inout ByteWriter) { writer.put(bytes, files) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(bytes: try reader.get(), files: try reader.get())
    }
}

/// What an operator sets. Nil means that the enclosing volume or the default decides.
package struct VolumeSettings: Hashable, Coded {
    package var quota = VolumeUsage.unlimited
    package var goal: UInt8?
    package var keepDeletedSeconds: UInt32?
    package var snapshotDirectory: [UInt8]?
    /// The number of scheduled snapshots to keep; 0 takes none.
    package var hourly: UInt16 = 0
    package var daily: UInt16 = 0

    package static let defaultKeepDeletedSeconds: UInt32 = 86_400
    package static let defaultSnapshotDirectory = Array(".snapshots".utf8)

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.put(quota, goal, keepDeletedSeconds, snapshotDirectory, hourly, daily)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (quota, goal, keepDeletedSeconds) = try (reader.get(), reader.get(), reader.get())
        (snapshotDirectory, hourly, daily) = try (reader.get(), reader.get(), reader.get())
    }
}

/// A position in the data of a snapshot stream: a chunk of a file of the sending cell.
package struct StreamPosition: Hashable, Comparable, Coded {
    package var inode: InodeID
    package var chunk: UInt32

    package init(inode: InodeID, chunk: UInt32) { (self.inode, self.chunk) = (inode, chunk) }
    package static let start = StreamPosition(inode: InodeID(rawValue: 0), chunk: 0)
    package static let end = StreamPosition(inode: InodeID(rawValue: .max), chunk: .max)
    package static func < (left: Self, right: Self) -> Bool {
        (left.inode, left.chunk) < (right.inode, right.chunk)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(inode, chunk) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(inode: try reader.get(), chunk: try reader.get())
    }
}

/// The state of a volume that receives snapshots. Only the receiving session can change its files.
package struct MirrorState: Hashable, Coded {
    /// Set by the masters; none while no `receive` is running.
    package var receiver = SessionID.none
    /// The last snapshot that was received completely.
    package var base = BarrierNumber.none
    /// The identity of the snapshot that is being received; 0 if there is none.
    package var incoming: UInt64 = 0
    /// All data of the incoming snapshot before this position is durable.
    package var position = StreamPosition.start

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.put(receiver, base, incoming, position)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (receiver, base) = try (reader.get(), reader.get())
        (incoming, position) = try (reader.get(), reader.get())
    }
}

/// A directory with its own quota, snapshots and goal.
package struct Volume: Hashable, Coded {
    package enum State: UInt8, CaseIterable, Coded {
        case converting = 1
        case active, removing
        /// The record remains while orphans, leases or history rows may refer to it.
        case removed
    }
    package let id: VolumeID
    package let root: InodeID
    /// The enclosing volume.
    package var parent: VolumeID
    package var state = State.converting
    package var settings = VolumeSettings()
    /// The last barrier that took a snapshot, or changed the goal, the code or a medium.
    package var barrier = BarrierNumber.none
    /// The last barrier that changed the goal, the code or a medium.
    package var goalBarrier = BarrierNumber.none
    /// The times from which the next hourly and the next daily snapshot are due.
    var nextHourly = Timestamp.zero
    var nextDaily = Timestamp.zero
    package var mirror: MirrorState?
    package var supplement = Supplement()
    /// Log format 5 added these two. The volume's own encoding omits them.
    package var storage = StorageOptions()
    package var cold = ColdBarriers()
    /// How long each scheduled or received snapshot is locked (V40). The encoding omits it too.
    package var lockSeconds: UInt32 = 0
    /// The volumes directly in this one take its scheduled snapshots as their own (V41). The
    /// encoding omits it too.
    package var schedulesNested = false

    package init(id: VolumeID, root: InodeID, parent: VolumeID) {
        (self.id, self.root, self.parent) = (id, root, parent)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(id, root, parent, state, settings, barrier, goalBarrier, nextHourly, nextDaily)
        writer.put(mirror)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(id: try reader.get(), root: try reader.get(), parent: try reader.get())
        (state, settings) = try (reader.get(), reader.get())
        (barrier, goalBarrier) = try (reader.get(), reader.get())
        (nextHourly, nextDaily, mirror) = try (reader.get(), reader.get(), reader.get())
    }
}

/// A read-only image of a volume and the volumes in it.
package struct VolumeSnapshot: Supplemented {
    package enum Kind: UInt8, CaseIterable, Coded {
        case manual = 1
        case hourly, daily
        /// It is not listed, and is removed when its session ends.
        case temporary
        case weekly, monthly
    }
    /// How a snapshot came about. Log format 4 added it.
    package struct Origin: Hashable, Coded {
        package var kind: Kind
        /// When the original of a received snapshot was taken, if its stream said so.
        package var time: Timestamp?

        package init(_ kind: Kind, time: Timestamp? = nil) { (self.kind, self.time) = (kind, time) }

        /// The part that a snapshot's own encoding contains.
        package var withoutSupplement: Origin {
            Origin(kind == .weekly || kind == .monthly ? .manual : kind)
        }
        /// Whether a listed snapshot can have this origin.
        package var isValid: Bool {
            kind != .temporary && (0...Int64.max / 2).contains(time?.nanoseconds ?? 0)
        }

        package func encode(into writer: inout ByteWriter) { writer.put(kind, time) }
        package init(from reader: inout ByteReader) throws(DecodeError) {
            self.init(try reader.get(), time: try reader.get())
        }
    }
    package let id: BarrierNumber
    package let volume: VolumeID
    package var name: String
    package var supplement: Origin
    /// A random number that copies of the snapshot in other cells share. It is never 0.
    package var identity: UInt64
    /// The log time of its barrier.
    package var time = Timestamp.zero
    /// The session of a temporary snapshot.
    package var session = SessionID.none
    /// The usage of the volume when the snapshot was taken.
    package var usage = VolumeUsage.zero
    /// The tags that prevent its removal, in ascending order.
    package var holds: [String] = []
    /// When its lock is expected to end (V40). Only the leader's replies have this date.
    package var lockedUntil: Timestamp?

    /// The name of the snapshot that stands for a mirror's base during a repair. It gets no lock.
    package static let repairName = ".martlet-repair"
    /// The hidden directory that names the snapshots by their times. No volume can rename it.
    package static let directoryByTime = Array(".martlet-versions".utf8)

    package init(id: BarrierNumber, volume: VolumeID, name: String, kind: Kind, identity: UInt64) {
        (self.id, self.volume, self.name) = (id, volume, name)
        (supplement, self.identity) = (Origin(kind), identity)
    }

    package var kind: Kind { supplement.kind }
    /// Whether no hold and no lock keeps it. It applies to a snapshot in a reply.
    package var isRemovable: Bool { holds.isEmpty && lockedUntil == nil }
    /// The time of the state that it shows.
    package var taken: Timestamp { supplement.time ?? time }

    /// Whether a text can be the name of a snapshot or the tag of a hold.
    package static func isName(_ text: String) -> Bool {
        (1...Limits.snapshotName).contains(text.utf8.count) && text != "." && text != ".."
            && !text.utf8.contains { $0 == UInt8(ascii: "/") || $0 < 0x20 || $0 == 0x7F }
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(id, volume, name, supplement.withoutSupplement.kind, identity, time, session)
        writer.put(usage, holds)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            id: reader.get(), volume: reader.get(), name: reader.get(), kind: reader.get(),
            identity: reader.get())
        (time, session, usage, holds) = try (reader.get(), reader.get(), reader.get(), reader.get())
    }
}
