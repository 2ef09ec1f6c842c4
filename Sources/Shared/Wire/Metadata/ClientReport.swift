// The periodic report of a client to the leader, and the space reservation that answers it.

package import Base

/// The state of a client that the leader needs for placement and for `martlet health`.
package struct ClientReport: Hashable, Listed {
    /// Chunk servers to which the client cannot connect.
    package var unreachable: [ServerID]
    /// Replica sets with pending writes whose primary is one of those servers.
    package var blockedSets: [SetID]
    /// The number of files that lost accepted changes since the client started.
    package var lostFiles: UInt32
    /// The first paths of those files, quoted for a terminal.
    package var lostPaths: [String]
    package var keyFingerprints: [UInt64]
    /// The size of the requested space reservation; 0 while the client is not writing.
    package var wantedBytes: UInt64
    /// Whether the reply should name replica sets for new files.
    package var wantsSets: Bool
    /// The mode of a mount (K46). `fields` omits it, because protocol 8 lacks it.
    package var writesBack: Bool?

    /// The defaults describe an idle, healthy client.
    package init(
        unreachable: [ServerID] = [], blockedSets: [SetID] = [], lostFiles: UInt32 = 0,
        lostPaths: [String] = [], keyFingerprints: [UInt64] = [], wantedBytes: UInt64 = 0,
        wantsSets: Bool = false
    ) {
        self.unreachable = unreachable
        self.blockedSets = blockedSets
        self.lostFiles = lostFiles
        self.lostPaths = lostPaths
        self.keyFingerprints = keyFingerprints
        self.wantedBytes = wantedBytes
        self.wantsSets = wantsSets
    }

    /// The maximum number of servers, and of replica sets, in a report.
    package static let listLength = 256
    package static let pathCount = 4
    package static let pathLength = 256

    package static let fields = Fields(
        "client report",
        Self.init(
            unreachable:blockedSets:lostFiles:lostPaths:keyFingerprints:wantedBytes:wantsSets:),
        Field("unreachable servers", \.unreachable, .list(.id, atMost: listLength)),
        Field("blocked sets", \.blockedSets, .list(.id, atMost: listLength)),
        Field("lost files", \.lostFiles, .integer),
        Field("lost paths", \.lostPaths, .list(.text(atMost: pathLength), atMost: pathCount)),
        Field("key fingerprints", \.keyFingerprints, .list(.integer, atMost: Hello.mostKeys)),
        Field("wanted bytes", \.wantedBytes, .integer), Field("wants sets", \.wantsSets, .flag))
}

/// Permission to return from `close` before the data is stored (K18).
package struct SpaceReservation: Hashable, Listed {
    /// A reservation is valid for this long after the client sent its report.
    package static let term = Interval.seconds(2)
    /// The maximum length of `excludedDisks`.
    package static let diskCount = 4_096

    /// The amount of buffered data that the reservation covers.
    package var bytes: UInt64
    /// Disks with too little free space. The reservation covers no replica set that uses one.
    package var excludedDisks: [DiskID]
    /// Replica sets for new files, if the report asked for them.
    package var sets: [SetView]
    /// The disks on which a mount must not buffer a write at all (K52). `fields` omits them,
    /// because protocol 8 lacks them.
    package var nearlyFullDisks: [DiskID] = []

    /// The default reserves nothing.
    package init(bytes: UInt64 = 0, excludedDisks: [DiskID] = [], sets: [SetView] = []) {
        self.bytes = bytes
        self.excludedDisks = excludedDisks
        self.sets = sets
    }

    package static let fields = Fields(
        Self.init, Field(\.bytes), Field(\.excludedDisks, atMost: diskCount),
        Field(\.sets, atMost: Limits.reservedSets))
}

extension ClientReport: Supplemented {
    package var supplement: Bool? {
        get { writesBack }
        set { writesBack = newValue }
    }
}

extension SpaceReservation: Supplemented {
    package var supplement: [DiskID] {
        get { nearlyFullDisks }
        set { nearlyFullDisks = newValue }
    }
}
