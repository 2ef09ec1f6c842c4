// Forwards the requests of clients that reach a follower but not the leader (C27, decision 0055).
// The leader gives each such client a connection of its own, and treats it like any other.
//
// Invariants:
//  1. The client's key is the one that the follower has authenticated.
//  2. The leader takes the requests of a connection in order, and at most once.
//  3. A reply reaches only the connection of its request, even if the follower has restarted.

import Base
import Node
import Wire

struct ClientRelay: Sendable {
    /// The leader's state for one relayed client.
    struct Remote: Sendable {
        let follower: MasterID
        fileprivate(set) var envelope: RelayEnvelope
        /// The last session ID seen in the client's requests.
        fileprivate(set) var session = SessionID.none
        /// The times of the first and the last request since the client was last idle.
        fileprivate var first: Instant
        fileprivate var last: Instant
    }
    private struct Origin: Hashable, Sendable {
        var follower: MasterID
        var run: UInt64
        var connection: UInt64
    }
    /// The longest expected interval between two requests of a client that has a session.
    private static let activeTime = Limits.sessionRenewal + Limits.requestTimeout
    /// The minimum duration of relaying that is reported. A busy leader can cause shorter relaying.
    private static let briefUse = Interval.milliseconds(500)

    private let run: UInt64
    private var sequence: UInt64 = 0
    /// On a follower: the destination and envelope of each client's last forwarded request.
    private var forwarded: [ConnectionID: (leader: MasterID, envelope: RelayEnvelope)] = [:]
    private var connections: [Origin: ConnectionID] = [:]
    private var remotes: [ConnectionID: Remote] = [:]
    /// The last ID given to a relayed connection. IDs count down, to avoid those of direct ones.
    private var lastConnection = UInt64.max
    private var nextSweep = Instant.zero

    init(run: UInt64) { self.run = run }

    // MARK: The follower

    mutating func forward(
        _ frame: Frame, of connection: ConnectionID, key: UInt64, version: UInt16, host: String,
        to leader: MasterID
    ) -> NodeEffect {
        sequence += 1
        let envelope = RelayEnvelope(
            .request, run: run, connection: connection.rawValue, sequence: sequence, key: key,
            version: version, host: host)
        forwarded[connection] = (leader, envelope)
        return .send(.master(leader), envelope.wrap(frame))
    }

    func deliver(_ reply: Frame, _ envelope: RelayEnvelope) -> NodeEffect? {
        let connection = ConnectionID(rawValue: envelope.connection)
        guard envelope.run == run, forwarded[connection] != nil else { return nil }
        return .send(.client(connection), reply.unwrapped(as: .metadataReply))
    }

    /// Notifies the leader that a client has disconnected.
    mutating func close(_ connection: ConnectionID) -> NodeEffect? {
        guard var last = forwarded.removeValue(forKey: connection) else { return nil }
        sequence += 1
        (last.envelope.content, last.envelope.sequence) = (.closed, sequence)
        return .send(.master(last.leader), last.envelope.wrap(nil))
    }

    // MARK: The leader

    /// Turns a follower's frame into the events of a direct connection.
    mutating func accept(
        _ frame: Frame, _ envelope: RelayEnvelope, from follower: MasterID, now: Instant
    ) -> [NodeEvent] {
        let origin = Origin(follower: follower, run: envelope.run, connection: envelope.connection)
        if connections[origin] == nil { lastConnection -= 1 }
        let id = connections[origin] ?? ConnectionID(rawValue: lastConnection)
        guard envelope.sequence > remotes[id]?.envelope.sequence ?? 0 else { return [] }
        var remote =
            remotes[id] ?? Remote(follower: follower, envelope: envelope, first: now, last: now)
        if now - remote.last >= Self.activeTime { remote.first = now }
        (remote.envelope, remote.last) = (envelope, now)
        // The session ID is the first field. The core rejects malformed requests later.
        var head = ByteReader(frame.head)
        if let session = try? head.read(SessionID.self), session != .none {
            remote.session = session
        }
        (connections[origin], remotes[id]) = (id, remote)
        guard envelope.content == .request else { return [.disconnected(.client(id))] }
        var events: [NodeEvent] = envelope.key == 0 ? [] : [.clientKey(id, key: envelope.key)]
        if envelope.version < Hello.versions.upperBound {
            events.append(.connected(.client(id), version: envelope.version))
        }
        return events + [.frame(from: .client(id), frame.unwrapped(as: .metadataRequest))]
    }

    var hasRemotes: Bool { !remotes.isEmpty }

    /// Sends a frame to a peer, or to the follower of a relayed client.
    func route(_ frame: Frame, to peer: Peer) -> NodeEffect {
        guard case .client(let id) = peer, var remote = remotes[id] else {
            return .send(peer, frame)
        }
        remote.envelope.content = .reply
        return .send(.master(remote.follower), remote.envelope.wrap(frame))
    }

    /// Closes idle relayed connections, because the follower that relayed them may have died.
    mutating func expire(now: Instant) -> [NodeEvent] {
        guard !remotes.isEmpty, now >= nextSweep else { return [] }
        nextSweep = now + Self.activeTime
        let idle = remotes.filter { now - $0.value.last >= Limits.sessionTerm }.keys.sorted()
        for id in idle { remotes[id] = nil }
        connections = connections.filter { [remotes] in remotes[$0.value] != nil }
        return idle.map { .disconnected(.client($0)) }
    }

    func host(of connection: ConnectionID) -> String? { remotes[connection]?.envelope.host }

    /// The clients that currently use a relay, oldest connection first.
    func active(now: Instant) -> [Remote] {
        remotes.sorted { $0.key > $1.key }.map(\.value).filter { remote in
            let idle = now - remote.last
            // Include a sessionless command, such as `martlet health`, while it awaits its reply.
            let isAsking = remote.session == .none && idle < Self.briefUse
            let isLasting = remote.last - remote.first >= Self.briefUse && idle < Self.activeTime
            return remote.envelope.content == .request && (isAsking || isLasting)
        }
    }
}
