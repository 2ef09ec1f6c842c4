// The virtual time and the network of a modelled cell. Frames arrive in order after a fixed delay.
// `World` is not used, because it keeps state for every pair of its nodes.

import Base
import Node
import Wire

/// A master, a disk or a client of a modelled cell.
protocol CellEndpoint: AnyObject {
    var isUp: Bool { get }
    func receive(_ frame: Frame, from peer: Peer)
    /// The connection to the peer was closed or refused.
    func lose(_ peer: Peer)
}

/// Owns the endpoints, which refer back to it without ownership.
final class CellNetwork {
    private static let latency = Interval.microseconds(100)

    let meter = CellMeter()
    private(set) var now = Instant.zero + .seconds(1)
    private var queue = EventQueue<() -> Void>()
    private var endpoints: [Peer: any CellEndpoint] = [:]
    /// The keys of `endpoints`, in a reproducible order.
    private var peers: [Peer] = []
    /// The client keys with which endpoints connect. All others have the cell key.
    private(set) var clientKeys: [Peer: UInt64] = [:]

    func attach(_ endpoint: any CellEndpoint, as peer: Peer, key: UInt64 = 0) {
        if key != 0 { clientKeys[peer] = key }
        endpoints[peer] = endpoint
        peers.append(peer)
    }

    func after(_ delay: Interval, _ action: @escaping () -> Void) {
        queue.plan(action, at: now + delay)
    }

    func run(for length: Interval) throws(CellFailure) {
        let end = now + max(length, .zero)
        while meter.failure == nil, queue.nextTime ?? end < end, let (time, action) = queue.next() {
            now = time
            action()
        }
        if let failure = meter.failure { throw failure }
        now = end
    }

    /// A client notices that a stopped master refuses its connection. A server only times out.
    func send(_ frame: Frame, from sender: Peer, to receiver: Peer) {
        meter.addFrame(frame)
        guard let endpoint = endpoints[receiver] else { return }
        after(Self.latency) { [unowned self] in
            if endpoint.isUp {
                endpoint.receive(frame, from: sender)
            } else if case .client = sender {
                endpoints[sender]?.lose(receiver)
            }
        }
    }

    /// Closes the connections of a process that has exited.
    func disconnect(_ peer: Peer) {
        after(Self.latency) { [unowned self] in
            for other in peers where other != peer { endpoints[other]?.lose(peer) }
        }
    }
}
