// Paths between a master and its peers that pass small packets and drop large ones (C25).
//
// A TCP connection delivers nothing behind a lost packet. One padded heartbeat therefore silences
// such a path, and the election treats it as broken. Handshakes are small and still succeed.
//
// Invariant: every heartbeat to a master without two-way contact is padded. A new connection over
// the same path thus cannot restore the contact.

import Base
import Node

struct PeerPaths: Sendable {
    private static let paddingInterval = Interval.seconds(1)
    /// A stalled connection is given up and replaced well within this time.
    private static let redialTime = Limits.unheardTime * 3

    private var nextPadding: [MasterID: Instant] = [:]
    /// The handshakes of each peer since the last contact.
    private var handshakes: [Peer: (first: Instant, last: Instant)] = [:]

    /// Whether the heartbeat that is sent now must be padded.
    mutating func padsHeartbeat(to master: MasterID, isReached: Bool, now: Instant) -> Bool {
        guard isReached else { return true }
        noteContact(.master(master))
        guard now >= nextPadding[master] ?? now else { return false }
        nextPadding[master] = now + Self.paddingInterval
        return true
    }

    mutating func noteHandshake(_ peer: Peer, now: Instant) {
        if case .client = peer { return }
        handshakes[peer] = (recentHandshakes(peer, now)?.first ?? now, now)
    }
    mutating func noteContact(_ peer: Peer) { handshakes[peer] = nil }

    /// Whether the peer runs and keeps connecting, although its messages do not get through.
    func isStalled(_ peer: Peer, now: Instant) -> Bool {
        recentHandshakes(peer, now).map { $0.last - $0.first >= Limits.unheardTime / 2 } ?? false
    }

    private func recentHandshakes(_ peer: Peer, _ now: Instant) -> (first: Instant, last: Instant)?
    {
        handshakes[peer].flatMap { now - $0.last < Self.redialTime ? $0 : nil }
    }
}
