// The clients that are connected to this master, directly or through a follower.

import Base
import Node
import Supervisor
import Wire

struct ClientConnections: Sendable {
    /// The client key of each connection that does not use the cell key.
    private var keys: [ConnectionID: UInt64] = [:]
    private(set) var usage = ClientUse()
    private(set) var relay: ClientRelay
    /// The number of this turn's effects that `routeReplies` has examined.
    private var routed = 0

    init(run: UInt64) { relay = ClientRelay(run: run) }

    mutating func authenticate(_ connection: ConnectionID, key: UInt64) { keys[connection] = key }

    mutating func close(_ connection: ConnectionID, _ context: inout MasterContext) {
        keys[connection] = nil
        if let notice = relay.close(connection) { context.effects.append(notice) }
    }

    /// Decodes and counts a request.
    mutating func accept(_ frame: Frame, from peer: Peer) throws(DecodeError) -> ClientRequest {
        var address = ReplyAddress(peer: peer, request: frame.request)
        if case .client(let connection) = peer { address.key = keys[connection] ?? 0 }
        let message = try MetadataRequest(frame)
        usage.add(message.session, key: address.key)
        return ClientRequest(address: address, message: message)
    }

    // MARK: Relaying (C27)

    /// Forwards a request only to the leader that the client names, so that the client notices
    /// every change of leader (K13). Returns false if the request cannot be forwarded.
    mutating func forward(
        _ frame: Frame, of connection: ConnectionID, at host: String, to leader: MasterID?,
        _ context: inout MasterContext
    ) -> Bool {
        guard let leader, frame.isForwarded(to: leader), context.isConnected(.master(leader))
        else { return false }
        let (key, version) = (keys[connection] ?? 0, context.versions[.client(connection)])
        context.effects.append(
            relay.forward(
                frame, of: connection, key: key, version: version ?? Hello.versions.upperBound,
                host: host, to: leader))
        return true
    }

    /// Delivers a relayed reply, or turns a relayed request into the events of a connection.
    mutating func unwrap(_ frame: Frame, from master: MasterID, _ context: inout MasterContext)
        throws(DecodeError) -> [NodeEvent]
    {
        let envelope = try RelayEnvelope(of: frame)
        routeReplies(&context)
        guard envelope.content == .reply else {
            return relay.accept(frame, envelope, from: master, now: context.now)
        }
        if let reply = relay.deliver(frame, envelope) { context.effects.append(reply) }
        return []
    }

    mutating func expireRelayed(_ context: inout MasterContext) -> [NodeEvent] {
        routeReplies(&context)
        return relay.expire(now: context.now)
    }

    /// Ends the turn and returns its effects.
    mutating func takeEffects(from context: inout MasterContext) -> [NodeEffect] {
        routeReplies(&context)
        routed = 0
        let effects = exchange(&context.effects, with: [])
        // A busy turn is usually followed by another one.
        if effects.count > 16 { context.effects.reserveCapacity(effects.count) }
        return effects
    }

    /// Redirects replies for relayed clients to their followers. Call it before a route changes.
    private mutating func routeReplies(_ context: inout MasterContext) {
        let first = exchange(&routed, with: context.effects.count)
        for index in first..<routed where relay.hasRemotes {
            guard case .send(let peer, let frame) = context.effects[index] else { continue }
            context.effects[index] = relay.route(frame, to: peer)
        }
    }
}
