// What a chunk server tells the leading master, four times a second or when something happened,
// and the orders it gets back. Reports are idempotent: each says all that still matters.

package import Base

/// One replica of a set, as its disk reports it.
package struct SetReport: Hashable, Coded {
    package var set: SetID
    package var disk: DiskID
    /// The highest epoch whose start is durable there.
    package var epoch: Epoch
    /// Its members, as that start says.
    package var members: [DiskID]
    /// The last record that is durable there.
    package var prepared: RecordNumber
    /// Records that are damaged there: it must not become primary.
    package var hasRot: Bool
    /// Some records are entirely unknown there, because of damage or until it has caught up.
    package var lacksRecords: Bool
    /// It has blocks that an operator has given up. A leader of protocol 8 is not told.
    package var hasLostBlocks = false
    /// It is primary of `epoch`, has reconciled, and serves.
    package var isServing: Bool
    /// Stored bytes of live extents.
    package var stored: UInt64
    package var chunks: UInt32
    /// Of a serving primary: the disk that it fills (C9).
    package var learner: LearnerProgress?
    /// Of a primary: members that owe it an answer for too long (C7).
    package var silent: [DiskID]
    /// Of a primary: members, maybe itself, that delay its writes (C21).
    package var slow: [SlowMember]

    /// All fields at once.
    package init(
        set: SetID, disk: DiskID, epoch: Epoch, members: [DiskID] = [],
        prepared: RecordNumber, hasRot: Bool, isServing: Bool, stored: UInt64, chunks: UInt32,
        learner: LearnerProgress? = nil, silent: [DiskID] = [], slow: [SlowMember] = [],
        lacksRecords: Bool = false
    ) {
        self.members = members
        self.set = set
        self.disk = disk
        self.epoch = epoch
        self.prepared = prepared
        self.hasRot = hasRot
        self.lacksRecords = lacksRecords
        self.isServing = isServing
        self.stored = stored
        self.chunks = chunks
        self.learner = learner
        self.silent = silent
        self.slow = slow
    }

    // Coded by hand, because a new leader decodes one for every replica in the cell.

    package func encode(into writer: inout ByteWriter) {
        writer.write(set.rawValue)
        writer.write(disk.rawValue)
        writer.write(epoch.rawValue)
        members.encode(into: &writer)
        writer.write(prepared.rawValue)
        writer.write(hasRot)
        writer.write(isServing)
        writer.write(stored)
        writer.write(chunks)
        writer.write(learner != nil)
        learner?.encode(into: &writer)
        silent.encode(into: &writer)
        writer.write(UInt32(slow.count))
        for member in slow { member.encode(into: &writer) }
        writer.write(UInt8(lacksRecords ? 1 : 0) | (hasLostBlocks ? 2 : 0))
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        set = SetID(rawValue: try reader.read())
        disk = DiskID(rawValue: try reader.read())
        epoch = Epoch(rawValue: try reader.read())
        members = try reader.get(atMost: Limits.members)
        prepared = RecordNumber(rawValue: try reader.read())
        hasRot = try reader.readBool()
        isServing = try reader.readBool()
        stored = try reader.read()
        chunks = try reader.read()
        learner = try reader.readBool() ? try LearnerProgress(from: &reader) : nil
        silent = try reader.get(atMost: Limits.members)
        slow = []
        for _ in 0..<(try reader.readCount(bound: Limits.members + 1)) {
            slow.append(try SlowMember(from: &reader))
        }
        let flags = try reader.read(UInt8.self)
        guard flags < 4 else { throw .invalid(field: "flags of a replica", value: UInt64(flags)) }
        (lacksRecords, hasLostBlocks) = (flags & 1 != 0, flags & 2 != 0)
    }
}

/// Expired sessions whose writes are refused (C16). `version` counts the sessions that ever
/// expired; `sessions` are the last of them, or nil where the receiver is said to know them.
package struct FenceList: Hashable, Listed {
    package var version: UInt64
    package var sessions: [SessionID]?

    /// Both fields at once.
    package init(version: UInt64 = 0, sessions: [SessionID]? = nil) {
        self.version = version
        self.sessions = sessions
    }
    package static let fields = Fields(
        "fences", Self.init(version:sessions:), Field("version", \.version, .integer),
        Field("expired sessions", \.sessions, .optional(.list(.id, atMost: Limits.fences))))
}

/// A disk that the primary of a set is to fill, in this epoch (C9).
package struct FillOrder: Hashable, Listed {
    package var set: SetID
    package var epoch: Epoch
    package var learner: DiskLocation

    /// All fields at once.
    package init(set: SetID, epoch: Epoch, learner: DiskLocation) {
        self.set = set
        self.epoch = epoch
        self.learner = learner
    }
    package static let fields = Fields(
        "fill order", Self.init(set:epoch:learner:), Field("set", \.set, .id),
        Field("epoch", \.epoch, .id), Field("disk to be filled", \.learner, .other("location")))
}

/// What a chunk server is and has.
package struct ServerReport: Message, Listed {
    package static let kind = FrameKind.report
    /// This many sets always fit a frame. A report with fewer sets leaves none unreported.
    package static let fullPage = Limits.reportedSets / 2
    package var server: ServerID
    package var name: String
    package var rack: String
    package var address: PeerAddress
    package var disks: [DiskReport]
    /// Sets that changed since the leader last acknowledged, or all after a change of leader; at
    /// most `Limits.reportedSets` in one report.
    package var sets: [SetReport]
    /// Orders carried out: committed on every member.
    package var dropped: [UInt64]
    /// Cuts carried out.
    package var cut: [CutOrder]
    /// Where files end that it was asked about.
    package var ends: [CutOrder]
    package var connections: ConnectionCounts
    /// The version of the fence list that it keeps to.
    package var fences: UInt64
    /// The medium for which the store is tuned, and what a witness knows of the masters' log (M22).
    /// They are the payload of the frame, which is empty if both have their defaults.
    package var medium = Medium.ssd
    package var mark: LogMark?

    /// All fields at once.
    package init(
        server: ServerID, name: String, rack: String, address: PeerAddress,
        disks: [DiskReport], sets: [SetReport], dropped: [UInt64], cut: [CutOrder],
        connections: ConnectionCounts = ConnectionCounts(), fences: UInt64 = 0,
        ends: [CutOrder] = []
    ) {
        self.server = server
        self.name = name
        self.rack = rack
        self.address = address
        self.disks = disks
        self.sets = sets
        self.dropped = dropped
        self.cut = cut
        self.connections = connections
        self.fences = fences
        self.ends = ends
    }
    package static let fields = Fields(
        "report",
        Self.init(server:name:rack:address:disks:sets:dropped:cut:connections:fences:ends:),
        Field("server", \.server, .id), Field("name", \.name, .text(atMost: 300)),
        Field("rack", \.rack, .text(atMost: 300)), Field("address", \.address, .other("address")),
        Field("disks", \.disks, .list(.row, atMost: 64)),
        Field("sets", \.sets, .list(.other("set report"), atMost: Limits.reportedSets)),
        Field("drops carried out", \.dropped, .list(.integer, atMost: 4_096)),
        Field("cuts carried out", \.cut, .list(.other("cut order"), atMost: 4_096)),
        Field("connection counts", \.connections, .row),
        Field("version of its fences", \.fences, .integer),
        Field("ends of files that it found", \.ends, .list(.other("cut order"), atMost: 4_096)))

    package var payloads: [ArraySlice<UInt8>] {
        medium == .ssd && mark == nil ? [] : [[medium.rawValue] + (mark?.sealed ?? [])]
    }

    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        try self.init(from: &reader)
        try read(payload: &payload)
    }

    private mutating func read(payload: inout ByteReader) throws(DecodeError) {
        if payload.remaining > 0 { medium = try payload.get() }
        if payload.remaining > 0 { mark = try LogMark(sealed: payload.take(payload.remaining)) }
    }

    /// Decodes only the fields before the list of sets, and the payload.
    package init(headingOf frame: Frame) throws(DecodeError) {
        var reader = ByteReader(frame.head)
        self.init(
            server: try reader.read(), name: try reader.readString(bound: 300),
            rack: try reader.readString(bound: 300), address: try PeerAddress(from: &reader),
            disks: try reader.readList(bound: 64, DiskReport.init(from:)), sets: [], dropped: [],
            cut: [])
        var payload = ByteReader(frame.payload)
        try read(payload: &payload)
    }
}

/// The leader's answer. Sent in reply to a report, or by itself when there is something to do.
package struct ServerOrders: Message, Listed {
    package static let kind = FrameKind.orders
    /// Bounds on the lists of one message, which together fit a frame: the number of drops, the
    /// number of cuts and of ends, and the bytes of each list that grows with the number of sets.
    package static let dropsPerPage = 128
    package static let cutsPerPage = 1_024
    package static let bytesPerList = 128 << 10
    /// False: the sender does not lead; try another master.
    package var isLeader: Bool
    /// Who leads, if the sender knows.
    package var leader: MasterID?
    /// The leader has none of this server's sets: report all of them.
    package var wantsAllSets: Bool
    /// Sets whose configuration in force differs from the one reported.
    package var configurations: [SetView]
    package var drops: [DropOrder]
    package var cuts: [CutOrder]
    /// Files whose ends are to be found, from here on.
    package var ends: [CutOrder]
    package var fills: [FillOrder]
    /// Sets whose members are all elsewhere: what this server has of them is in the way (C14).
    package var discards: [SetConfiguration]
    package var scrub: ScrubOrder
    /// Kept to before any configuration here is (C16).
    package var fences: FenceList
    /// Who the masters are, as far as the sender knows (M17).
    package var masters: Membership
    /// The receiver was removed from the cell: it ends.
    package var isRemoved: Bool

    /// All fields at once.
    package init(
        isLeader: Bool, leader: MasterID?, wantsAllSets: Bool, configurations: [SetView],
        drops: [DropOrder], cuts: [CutOrder], ends: [CutOrder] = [], fills: [FillOrder] = [],
        discards: [SetConfiguration] = [], scrub: ScrubOrder = ScrubOrder(),
        fences: FenceList = FenceList(), masters: Membership = .none, isRemoved: Bool = false
    ) {
        self.isLeader = isLeader
        self.leader = leader
        self.wantsAllSets = wantsAllSets
        self.configurations = configurations
        self.drops = drops
        self.cuts = cuts
        self.ends = ends
        self.fills = fills
        self.discards = discards
        self.scrub = scrub
        self.fences = fences
        self.masters = masters
        self.isRemoved = isRemoved
    }
    package static let fields = Fields(
        "orders",
        Self.init(
            isLeader:leader:wantsAllSets:configurations:drops:cuts:ends:fills:discards:scrub:
            fences:masters:isRemoved:),
        Field("the sender leads", \.isLeader, .flag),
        Field("leading master", \.leader, .optional(.id)),
        Field("all sets are to be reported", \.wantsAllSets, .flag),
        Field(
            "sets that changed", \.configurations,
            .list(.other("set view"), atMost: Limits.reportedSets)),
        Field("drops", \.drops, .list(.other("drop order"), atMost: 4_096)),
        Field("cuts", \.cuts, .list(.other("cut order"), atMost: 4_096)),
        Field("ends to be found", \.ends, .list(.other("cut order"), atMost: 4_096)),
        Field("fills", \.fills, .list(.row, atMost: 4_096)),
        Field(
            "sets whose copies there are in the way", \.discards,
            .list(.other("configuration"), atMost: 4_096)),
        Field("scrub", \.scrub, .other("scrub order")), Field("fences", \.fences, .row),
        Field("masters", \.masters, .other("masters")),
        Field("the receiver was removed from the cell", \.isRemoved, .flag))
}

extension Message where Self: Listed {
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        try self.init(from: &reader)
    }
}
