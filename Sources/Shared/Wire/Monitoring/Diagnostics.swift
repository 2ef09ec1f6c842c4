// What the leader knows about network faults, keys and clients: the input of `martlet health`.
// Initializers truncate their lists, so that `CellDiagnostics` always fits into one frame.

package import Base

/// Entries of one list of servers, links or sets.
private let listLimit = 4_096

/// One running chunk server cannot connect to another. Equal ends denote its link to the leader.
package struct BrokenLink: Hashable, Listed {
    package var from: ServerID
    package var to: ServerID

    package init(from: ServerID, to: ServerID) {
        self.from = from
        self.to = to
    }
    package static let fields = Fields(
        "broken link", Self.init(from:to:),
        Field("from server", \.from, .id),
        Field("to server", \.to, .id))
}

/// A repair or move that makes no progress.
package struct StalledCopy: Hashable, Listed {
    package var set: SetID
    package var target: DiskID
    package var seconds: UInt32

    package init(set: SetID, target: DiskID, seconds: UInt32) {
        self.set = set
        self.target = target
        self.seconds = seconds
    }
    package static let fields = Fields(
        "stalled copy", Self.init(set:target:seconds:),
        Field("set", \.set, .id),
        Field("target disk", \.target, .id),
        Field("seconds without progress", \.seconds, .integer))
}

/// Faults that hold up replication between chunk servers.
package struct RepairDiagnostics: Hashable, Listed {
    package var brokenLinks: [BrokenLink]
    /// Servers that report to the leader, but that no peer reaches at their address.
    package var unreachable: [ServerID]
    package var stalledCopies: [StalledCopy]
    /// 0 unless the running rebalance plan is stalled.
    package var planStalledSeconds: UInt32

    package init(
        brokenLinks: [BrokenLink] = [], unreachable: [ServerID] = [],
        stalledCopies: [StalledCopy] = [], planStalledSeconds: UInt32 = 0
    ) {
        self.brokenLinks = Array(brokenLinks.prefix(listLimit))
        self.unreachable = Array(unreachable.prefix(listLimit))
        self.stalledCopies = Array(stalledCopies.prefix(listLimit))
        self.planStalledSeconds = planStalledSeconds
    }
    package static let fields = Fields(
        "repair diagnostics", Self.init(brokenLinks:unreachable:stalledCopies:planStalledSeconds:),
        Field("broken links", \.brokenLinks, .list(.row, atMost: listLimit)),
        Field("unreachable servers", \.unreachable, .list(.id, atMost: listLimit)),
        Field("stalled copies", \.stalledCopies, .list(.row, atMost: listLimit)),
        Field("seconds that the plan is stalled", \.planStalledSeconds, .integer))
}

/// The servers that accept two cell keys.
package struct KeyRotation: Hashable, Listed {
    package var masters: [MasterID]
    package var servers: [ServerID]

    package init(masters: [MasterID] = [], servers: [ServerID] = []) {
        self.masters = masters
        self.servers = Array(servers.prefix(listLimit))
    }
    package static let fields = Fields(
        "key rotation", Self.init(masters:servers:),
        Field("masters with two keys", \.masters, .list(.id, atMost: listLimit)),
        Field("chunk servers with two keys", \.servers, .list(.id, atMost: listLimit)))
}

/// A client key that expires soon.
package struct ExpiringKey: Hashable, Listed {
    package var name: String
    package var seconds: UInt32
    package var sessions: UInt32

    package init(name: String, seconds: UInt32, sessions: UInt32) {
        self.name = name
        self.seconds = seconds
        self.sessions = sessions
    }
    package static let fields = Fields(
        "expiring key", Self.init(name:seconds:sessions:),
        Field("name", \.name, .text(atMost: ClientKey.nameLength)),
        Field("seconds left", \.seconds, .integer),
        Field("sessions that use it", \.sessions, .integer))
}

/// How a client is connected, and the faults that it reports.
package struct ClientDetail: Hashable, Listed {
    package var session: SessionID
    package var label: String
    /// The name of its client key; empty for the cell key.
    package var key: String
    /// Empty until the client has contacted this leader.
    package var address: String
    package var keyFingerprints: [UInt64]
    package var unreachable: [ServerID]
    package var lostFiles: UInt32
    /// The first paths of those files.
    package var lostPaths: [String]

    package init(
        session: SessionID, label: String = "", key: String = "", address: String = "",
        keyFingerprints: [UInt64] = [], unreachable: [ServerID] = [], lostFiles: UInt32 = 0,
        lostPaths: [String] = []
    ) {
        self.session = session
        self.label = label
        self.key = key
        self.address = address
        self.keyFingerprints = Array(keyFingerprints.prefix(Hello.mostKeys))
        self.unreachable = Array(unreachable.prefix(Self.serverLimit))
        self.lostFiles = lostFiles
        self.lostPaths = lostPaths
    }
    private static let serverLimit = 64

    package static let fields = Fields(
        "client detail",
        Self.init(session:label:key:address:keyFingerprints:unreachable:lostFiles:lostPaths:),
        Field("session", \.session, .id),
        Field("label", \.label, .text(atMost: Limits.label)),
        Field("key name", \.key, .text(atMost: ClientKey.nameLength)),
        Field("host address", \.address, .text(atMost: 300)),
        Field("key fingerprints", \.keyFingerprints, .list(.integer, atMost: Hello.mostKeys)),
        Field("unreachable servers", \.unreachable, .list(.id, atMost: serverLimit)),
        Field("files with lost writes", \.lostFiles, .integer),
        Field(
            "lost paths", \.lostPaths,
            .list(.text(atMost: ClientReport.pathLength), atMost: ClientReport.pathCount)))
}

/// The reply to `CellQuery.diagnostics`.
package struct CellDiagnostics: Hashable, Listed {
    package var policy: CellPolicy
    package var repair: RepairDiagnostics
    package var rotation: KeyRotation
    package var expiringKeys: [ExpiringKey]
    /// Clients that cannot reach a server or have lost writes.
    package var clients: [ClientDetail]
    package var volumes: [VolumeFault]
    /// The reply to `VolumeQuery.staleMirrors`, which is not part of the encoding.
    package var staleMirrors: [VolumeStatus] = []

    package init(
        policy: CellPolicy = CellPolicy(), repair: RepairDiagnostics = RepairDiagnostics(),
        rotation: KeyRotation = KeyRotation(), expiringKeys: [ExpiringKey] = [],
        clients: [ClientDetail] = [], volumes: [VolumeFault] = []
    ) {
        self.policy = policy
        self.repair = repair
        self.rotation = rotation
        self.expiringKeys = Array(expiringKeys.prefix(ClientKey.bound))
        self.clients = Array(clients.prefix(Self.clientLimit))
        self.volumes = Array(volumes.prefix(VolumeFault.limit))
    }
    package static let clientLimit = 64

    package static let fields = Fields(
        "diagnostics", Self.init(policy:repair:rotation:expiringKeys:clients:volumes:),
        Field("cell policy", \.policy, .row),
        Field("repair diagnostics", \.repair, .row),
        Field("key rotation", \.rotation, .row),
        Field("expiring keys", \.expiringKeys, .list(.row, atMost: ClientKey.bound)),
        Field("clients with faults", \.clients, .list(.row, atMost: clientLimit)),
        Field("volumes with faults", \.volumes, .list(.row, atMost: VolumeFault.limit)))
}

/// A volume that is nearly full, or whose scheduled snapshot is overdue.
package struct VolumeFault: Hashable, Listed {
    package var path: [UInt8]
    /// The share of its quota that is used, if that is worth a warning; otherwise 0.
    package var percent: UInt8
    /// For how long a snapshot has been due, if that is worth a warning; otherwise 0.
    package var overdueSeconds: UInt32

    package init(path: [UInt8], percent: UInt8, overdueSeconds: UInt32) {
        (self.path, self.percent, self.overdueSeconds) = (path, percent, overdueSeconds)
    }
    package static let limit = 32

    package static let fields = Fields(
        "volume fault", Self.init(path:percent:overdueSeconds:),
        Field("path", \.path, .list(.integer, atMost: Limits.symlinkTarget)),
        Field("percent of the quota", \.percent, .integer),
        Field("seconds overdue", \.overdueSeconds, .integer))
}
