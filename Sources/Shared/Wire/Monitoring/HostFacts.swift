// What the leader knows about the processes of a cell and their hosts.

package import Base

private let textLimit = 600

/// A process that runs the previous release, or a server that the upgrade still waits for.
package struct OlderRelease: Hashable, Listed {
    package var role: PeerRole
    /// The id of the master, the chunk server or the session.
    package var node: UInt64
    package var version: UInt16
    /// The label of a session, or the IP address of a refused process.
    package var origin: String
    /// The cell needs a later protocol, so the process cannot connect.
    package var isRefused: Bool

    package init(
        role: PeerRole, node: UInt64, version: UInt16, origin: String = "", isRefused: Bool = false
    ) {
        (self.role, self.node, self.version) = (role, node, version)
        (self.origin, self.isRefused) = (origin.clipped(to: textLimit), isRefused)
    }
    package static let fields = Fields(
        "older release", Self.init(role:node:version:origin:isRefused:),
        Field("role", \.role, .code), Field("node or session", \.node, .integer),
        Field("protocol version", \.version, .integer),
        Field("label or address", \.origin, .text(atMost: textLimit)),
        Field("refused", \.isRefused, .flag))
}

/// What a server tells the masters about its host, every few seconds.
package struct HostReport: Message, Listed {
    package static let kind = FrameKind.hostReport
    private static let diskLimit = 4

    package var wall: Timestamp
    package var lacksInodes: Bool
    /// Why the process does not use some of the disks on its command line.
    package var unusedDisks: [String]
    /// The sender is a master whose log has waited several seconds for a flush.
    package var logHangs: Bool

    package init(wall: Timestamp, lacksInodes: Bool, unusedDisks: [String], logHangs: Bool = false)
    {
        (self.wall, self.lacksInodes, self.logHangs) = (wall, lacksInodes, logHangs)
        self.unusedDisks = unusedDisks.prefix(Self.diskLimit).map { $0.clipped(to: textLimit) }
    }
    package static let fields = Fields(
        "host report", Self.init(wall:lacksInodes:unusedDisks:logHangs:),
        Field("wall clock", \.wall, .other("time")), Field("no free inode", \.lacksInodes, .flag),
        Field(
            "why disks are not used", \.unusedDisks,
            .list(.text(atMost: textLimit), atMost: diskLimit)),
        Field("the log hangs", \.logHangs, .flag))
}

/// The last report of a master or a disk whose host has a fault.
package struct HostFault: Hashable, Listed {
    package var role: PeerRole
    package var node: UInt64
    package var report: HostReport
    /// The seconds by which its clock is ahead of the leader's; 0 within the tolerance.
    package var skew: Int64

    package init(role: PeerRole, node: UInt64, report: HostReport, skew: Int64) {
        (self.role, self.node, self.report, self.skew) = (role, node, report, skew)
    }
    package static let fields = Fields(
        "host fault", Self.init(role:node:report:skew:), Field("role", \.role, .code),
        Field("node", \.node, .integer), Field("host report", \.report, .row),
        Field("seconds ahead of the leader, signed", \.skew, .integer))
}

/// The reply to `CellQuery.hosts`. The initializer truncates the lists, so that they fit a frame.
package struct HostFacts: Hashable, Listed {
    private static let releaseLimit = 1_024
    package static let faultLimit = 128

    /// Refused processes come first.
    package var releases: [OlderRelease]
    package var faults: [HostFault]
    /// The disks that have gone back in time (C30).
    package var outdatedDisks: [DiskID]
    /// The clients that cannot store their writes, while other clients wait for them (K40).
    package var blockingClients: [SessionID]
    /// The masters' log has gone back in time (M22).
    package var hasLostEntries: Bool
    /// The busy share that the leader's event loop has reached in each of the last five minutes.
    package var busyPercent: UInt8

    package init(
        releases: [OlderRelease] = [], faults: [HostFault] = [], outdatedDisks: [DiskID] = [],
        blockingClients: [SessionID] = [], hasLostEntries: Bool = false, busyPercent: UInt8 = 0
    ) {
        (self.hasLostEntries, self.busyPercent) = (hasLostEntries, busyPercent)
        self.releases = Array(releases.prefix(Self.releaseLimit))
        self.faults = Array(faults.prefix(Self.faultLimit))
        self.outdatedDisks = Array(outdatedDisks.prefix(Self.faultLimit))
        self.blockingClients = Array(blockingClients.prefix(Self.faultLimit))
    }
    package static let fields = Fields(
        "host facts",
        Self.init(releases:faults:outdatedDisks:blockingClients:hasLostEntries:busyPercent:),
        Field("older releases", \.releases, .list(.row, atMost: releaseLimit)),
        Field("faults", \.faults, .list(.row, atMost: faultLimit)),
        Field("outdated disks", \.outdatedDisks, .list(.id, atMost: faultLimit)),
        Field("blocking clients", \.blockingClients, .list(.id, atMost: faultLimit)),
        Field("the log has lost entries", \.hasLostEntries, .flag),
        Field("busy percentage of the leader", \.busyPercent, .integer))
}
