// Sends the permit secret and the changes of the list of valid keys to chunk servers (S13).
//
// Updates are not acknowledged. Each one names the version that it starts from, and a server that
// has another version says so. An update without changes follows every second, so a server also
// notices the loss of the last change.

import Base
import MasterState
import Wire

struct KeyListSender: Sendable {
    private static let interval = Interval.seconds(1)

    /// The version that each server has if nothing was lost, and when it was last sent.
    private var servers: [ServerID: (version: UInt64, sent: Instant?)] = [:]
    private var sortedList: (version: UInt64, ids: [UInt64]) = (0, [])
    private var announced: UInt64?

    mutating func lose(_ server: ServerID) { servers[server] = nil }
    mutating func receive(_ request: KeyListRequest, from server: ServerID) {
        servers[server] = (request.version, nil)
    }

    /// Returns false if this version was announced, and no other one was sent since.
    mutating func announce(_ version: UInt64) -> Bool {
        defer { announced = version }
        return announced != version
    }
    func wasSent(_ version: UInt64, to server: ServerID) -> Bool {
        servers[server]?.version == version
    }

    /// The frame that must precede the server's next orders, if any. Records that it is sent.
    mutating func frame(for server: ServerID, _ secret: PermitSecret, _ context: MasterContext)
        -> Frame?
    {
        guard context.isConnected(.server(server)) else { return nil }
        let (list, last) = (context.metadata.keys.list, servers[server])
        if !context.isSmallCell, let sent = last?.sent, last?.version == list.version,
            context.now - sent < Self.interval
        {
            return nil
        }
        servers[server] = (list.version, context.now)
        // A revocation can restore the announced version, and must then be announced too.
        if announced != list.version { announced = nil }
        // After an election or a reconnection, a server most likely has the current list.
        // A small cell can afford the whole list, which saves a restarted server a round trip.
        let base = last?.version ?? (context.isSmallCell ? 0 : list.version)
        guard base != 0, let changes = list.changes(since: base) else {
            return KeyListUpdate(
                secret: secret, base: 0, version: list.version, added: sorted(list)
            )
            .frame()
        }
        return KeyListUpdate(
            secret: secret, base: base, version: list.version, added: changes.added,
            removed: changes.removed
        ).frame()
    }

    private mutating func sorted(_ list: VersionedKeyList) -> [UInt64] {
        if sortedList.version != list.version { sortedList = (list.version, list.ids.sorted()) }
        return sortedList.ids
    }
}
