// The leader's list of servers, disks and clients that work only in part.

package import Base

/// A client whose requests reach the leader through a follower.
package struct RelayedClient: Hashable, Listed {
    /// Its session is 0 for a command without one.
    package var client: ClientDetail
    package var follower: MasterID

    package init(client: ClientDetail, follower: MasterID) {
        (self.client, self.follower) = (client, follower)
    }
    package static let fields = Fields(
        "relayed client", Self.init(client:follower:), Field("client", \.client, .row),
        Field("follower", \.follower, .id))
}

/// A disk that is slow, or whose server is flapping.
package struct ImpairedDisk: Hashable, Listed {
    package var disk: DiskID
    package var cause: DiskPause.Cause
    package var outages: UInt32
    /// For how much longer it gets no new data; 0 if it is in full use.
    package var pauseSeconds: UInt32

    package init(disk: DiskID, cause: DiskPause.Cause, outages: UInt32, pauseSeconds: UInt32) {
        (self.disk, self.cause) = (disk, cause)
        (self.outages, self.pauseSeconds) = (outages, pauseSeconds)
    }
    package static let fields = Fields(
        "impaired disk", Self.init(disk:cause:outages:pauseSeconds:), Field("disk", \.disk, .id),
        Field("cause", \.cause, .code), Field("outages", \.outages, .integer),
        Field("seconds of the pause left", \.pauseSeconds, .integer))
}

/// The reply to `CellQuery.grayFaults`.
package struct GrayFaults: Hashable, Listed {
    private static let diskLimit = 4_096

    /// Masters that the leader hears, but that do not hear the leader.
    package var masters: [MasterID]
    package var disks: [ImpairedDisk]
    package var clients: [RelayedClient]

    package init(
        masters: [MasterID] = [], disks: [ImpairedDisk] = [], clients: [RelayedClient] = []
    ) {
        self.masters = masters
        self.disks = Array(disks.prefix(Self.diskLimit))
        self.clients = Array(clients.prefix(CellDiagnostics.clientLimit))
    }
    package static let fields = Fields(
        "gray faults", Self.init(masters:disks:clients:),
        Field("deaf masters", \.masters, .list(.id, atMost: Limits.masters)),
        Field("impaired disks", \.disks, .list(.row, atMost: diskLimit)),
        Field("relayed clients", \.clients, .list(.row, atMost: CellDiagnostics.clientLimit)))
}
