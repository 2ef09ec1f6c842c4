// The connections between this process and one master or chunk server. Each lane is one outbound
// connection.
//
//  state of a lane   event                                next state
//  idle              a frame, after the backoff           dialing; frames are queued
//  idle              a frame, during the backoff          idle; the frame is dropped
//  dialing           the connection opens                 open; the queue is sent
//  dialing           it fails, and another way remains    dialing that way
//  dialing, open     the connection closes                idle; the backoff doubles
//
// Invariants:
//  1. Frames of one kind use one lane and keep their order (see `NodeEffect.send`).
//  2. If the peer's address is known, frames are sent on outbound connections. Otherwise they are
//     sent on a connection that the peer opened.
//  3. A connection is closed when more than `Limits.unsentBytes` wait for it (S10).
//  4. The configured address of a master remains the last way to it. A master that once advertised
//     a wrong address could otherwise never correct it.

import Base
import NIOCore
import Transport
import Wire

/// Selects an outbound connection. With two, control messages do not queue behind file data.
enum LaneName: Int, CaseIterable {
    case control = 0
    case bulk = 1

    init(_ frame: Frame) {
        self = frame.kind == .replication || frame.kind == .relayed ? .bulk : .control
    }
}

/// One outbound connection.
private struct Lane {
    var link: Link?
    /// The way to the peer that is being tried. Nil: the next attempt starts with the best one.
    var way: Way?
    var queue: [Frame] = []
    var queuedBytes = 0
    var wait = Limits.retryFirst
    var nextDial = NIODeadline.uptimeNanoseconds(0)
}

/// The lanes and inbound connections of one peer. Used on the event loop only.
final class PeerRoute {
    let peer: Peer
    private(set) var address: PeerAddress?
    /// The network address from the command line, without a socket.
    private var configured: PeerAddress?
    private let dial: (Way, LaneName) -> Link
    private var lanes = [Lane](repeating: Lane(), count: LaneName.allCases.count)
    private(set) var inbound: [any NodeLink] = []
    /// The number of connections that have completed their handshake.
    private(set) var openLinks = 0

    init(peer: Peer, dial: @escaping (Way, LaneName) -> Link) {
        self.peer = peer
        self.dial = dial
    }

    /// Sets the address that the command line gives for the peer.
    func configure(_ address: PeerAddress) {
        if !address.network.isEmpty {
            configured = PeerAddress(network: address.network, socket: "", machine: "")
        }
        move(to: address)
    }

    /// Changes the peer's address.
    func move(to address: PeerAddress) {
        guard address != self.address else { return }
        self.address = address
        for index in lanes.indices {
            lanes[index].nextDial = .uptimeNanoseconds(0)
            lanes[index].wait = Limits.retryFirst
            // An attempt in progress continues with the first way to the new address.
            lanes[index].way = nil
            lanes[index].link?.close(because: .closed("the peer moved"))
        }
    }

    /// Sends, queues or drops a frame. Returns the link that must be flushed.
    func send(_ frame: Frame) -> (any NodeLink)? {
        guard let address else {
            guard let link = inbound.last else { return nil }
            return Self.give(frame, to: link)
        }
        let name = LaneName(frame)
        let index = name.rawValue
        if let link = lanes[index].link {
            if link.isOpen { return Self.give(frame, to: link) }
        } else {
            guard NIODeadline.now() >= lanes[index].nextDial else { return nil }
            let way = Way(to: address)
            lanes[index].way = way
            lanes[index].link = dial(way, name)
        }
        lanes[index].queuedBytes += frame.bodyLength
        if lanes[index].queuedBytes <= Limits.unsentBytes { lanes[index].queue.append(frame) }
        return nil
    }
    static func give(_ frame: Frame, to link: any NodeLink) -> (any NodeLink)? {
        guard link.unsentBytes <= Limits.unsentBytes else {
            link.close(because: .closed("the peer does not read"))
            return nil
        }
        link.send(frame)
        return link
    }

    func opened(_ link: any NodeLink, lane name: LaneName?) {
        openLinks += 1
        guard let name else { return inbound.append(link) }
        let index = name.rawValue
        guard lanes[index].link === link else { return }
        lanes[index].wait = Limits.retryFirst
        let queue = lanes[index].queue
        lanes[index].queue = []
        lanes[index].queuedBytes = 0
        for frame in queue { link.send(frame) }
        link.flush()
    }
    /// After a failed attempt, dials the next way to the peer and keeps the queue. Returns false if
    /// no way remains.
    func triesAnotherWay(than link: any NodeLink, lane name: LaneName, _ error: TransportError)
        -> Bool
    {
        let index = name.rawValue
        guard let address, link.peer == nil, lanes[index].link === link else { return false }
        let next = lanes[index].way.map { $0.next(after: error, to: address) } ?? Way(to: address)
        guard let next = next ?? fallback(after: lanes[index].way) else { return false }
        lanes[index].way = next
        lanes[index].link = dial(next, name)
        return true
    }
    private func fallback(after way: Way?) -> Way? {
        guard let configured, configured.network != address?.network, way?.address != configured
        else { return nil }
        return Way(to: configured)
    }
    /// Removes a closed link. Returns true if it was the peer's last open connection.
    func closed(_ link: any NodeLink, lane name: LaneName?) -> Bool {
        if let name, lanes[name.rawValue].link === link {
            var lane = lanes[name.rawValue]
            lane.link = nil
            lane.way = nil
            lane.queue = []
            lane.queuedBytes = 0
            lane.nextDial = .now() + .nanoseconds(lane.wait.nanoseconds)
            lane.wait = min(lane.wait * 2, Limits.retryLast)
            lanes[name.rawValue] = lane
        }
        inbound.removeAll { $0 === link }
        guard link.peer != nil else { return false }
        openLinks -= 1
        return openLinks == 0
    }
    /// Whether this is the first failure since the peer was last reached. Only that one is logged.
    func isFirstFailure(of name: LaneName) -> Bool {
        lanes[name.rawValue].wait == Limits.retryFirst
    }
    /// All connections in both directions, open or not.
    var links: [any NodeLink] { lanes.compactMap { $0.link as (any NodeLink)? } + inbound }
}
