// Why a connection, or a call over it, came to nothing.

package import Base
package import Wire

/// Why a connection, or a call over it, came to nothing.
package enum TransportError: Error, Hashable, Sendable, CustomStringConvertible {
    /// Nobody answers there: the address and what the system said.
    case unreachable(address: String, reason: String)
    /// The address, or who listens there, said nothing for so long.
    case silent(address: String, time: Interval)
    /// An address that cannot be listened on: taken, or not this machine's.
    case cannotListen(address: String, reason: String)
    /// The peer, or this side of it, ended the handshake.
    case refused(Refused.Reason, String)
    /// No answer in time. Whether the request took effect is unknown (S7).
    case timedOut
    /// The connection ended before the answer came. The outcome is unknown (S7).
    case closed(String)
    /// The caller did not want to wait any longer. The outcome is unknown (S7).
    case cancelled
    /// `Limits.requestsPerConnection` requests wait already; nothing was sent (S10).
    case overloaded

    /// Whether another way to the same peer may do better: nobody, or somebody else, was at the end
    /// of this one. A peer that hangs does so at all of its addresses.
    package var isOfWay: Bool {
        switch self {
        case .unreachable, .refused, .closed: true
        case .silent, .cannotListen, .timedOut, .cancelled, .overloaded: false
        }
    }

    /// For people.
    package var description: String {
        switch self {
        case .unreachable(let address, let reason): "cannot reach \(address): \(reason)"
        case .silent(let address, let time):
            "no answer from \(address) in \(time.nanoseconds / 1_000_000_000) s"
        case .cannotListen(let address, let reason): "cannot listen on \(address): \(reason)"
        case .refused(_, let text): "refused: \(text)"
        case .timedOut: "no answer in time"
        case .closed(let reason): "connection closed: \(reason)"
        case .cancelled: "cancelled"
        case .overloaded: "too many requests are pending on this connection"
        }
    }
}

extension Refused {
    /// The client key or token is permanently invalid. The text is part of the protocol: clients
    /// of version 5 cannot decode another reason.
    package static let revokedKey = Refused(
        reason: .wrongKey, text: "the key was revoked or has expired")
    /// The server does not know the client key, but it may be behind: the client tries again.
    package static let unknownKey = Refused(
        reason: .overloaded, text: "the server does not know this client key, or not yet")
}

extension TransportError {
    /// The error of a connection that a master ended with `Refused.revokedKey`.
    package static let revokedKey = TransportError.refused(.wrongKey, Refused.revokedKey.text)
}
