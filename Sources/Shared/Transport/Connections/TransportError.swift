// The errors of connections and of the calls over them.

package import Base
package import Wire

package enum TransportError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The connection attempt failed, with the system's reason.
    case unreachable(address: String, reason: String)
    /// The connection attempt or the handshake timed out.
    case silent(address: String, time: Interval)
    /// The address is in use, or does not belong to this machine.
    case cannotListen(address: String, reason: String)
    /// One of the two sides refused the connection.
    case refused(Refused.Reason, String)
    /// No answer in time. Whether the request took effect is unknown (S7).
    case timedOut
    /// The connection ended before the answer came. The outcome is unknown (S7).
    case closed(String)
    /// The caller did not want to wait any longer. The outcome is unknown (S7).
    case cancelled
    /// The connection already has `Limits.requestsPerConnection` requests; nothing was sent (S10).
    case overloaded

    /// Whether another route to the peer may succeed, because this one reached no server or the
    /// wrong one. A hung peer is silent at all of its addresses.
    package var isOfWay: Bool {
        switch self {
        case .unreachable, .refused, .closed: true
        case .silent, .cannotListen, .timedOut, .cancelled, .overloaded: false
        }
    }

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
    /// The client key or token is permanently invalid. The text is part of the protocol, because
    /// clients distinguish this refusal from a wrong key by its text.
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
