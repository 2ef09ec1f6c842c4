// Paths between masters that pass small packets and drop large ones (C25).
//
// A TCP connection delivers nothing behind a lost packet. One padded heartbeat therefore silences
// such a path, and the election treats it as broken.
//
// Invariant: every heartbeat to a master without two-way contact is padded. A new connection over
// the same path thus cannot restore the contact.

import Base
import Consensus

struct PeerPaths: Sendable {
    private static let paddingInterval = Interval.seconds(1)

    private var nextPadding: [MasterID: Instant] = [:]
    private var deafSince: [MasterID: Instant] = [:]

    /// Whether the heartbeat that is sent now must be padded.
    mutating func padsHeartbeat(to master: MasterID, _ contact: PeerContact, now: Instant) -> Bool {
        deafSince[master] = contact == .inbound ? deafSince[master] ?? now : nil
        guard contact != .twoWay || now >= nextPadding[master] ?? now else { return false }
        nextPadding[master] = now + Self.paddingInterval
        return true
    }

    /// Whether the link to a master has worked only inbound for longer than a reconnection takes.
    func isDeaf(_ master: MasterID, now: Instant) -> Bool {
        deafSince[master].map { now - $0 >= Limits.unheardTime } ?? false
    }
}
