// The output of a server's core. Node/NodeCore.swift has the input, and the contract.

package import Base

/// Identifies a client connection. A process never reuses an identifier.
package struct ConnectionID: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
}

/// The sender or receiver of a frame.
package enum Peer: Hashable, Sendable {
    case master(MasterID)
    case server(ServerID)
    case client(ConnectionID)

    /// Replaces SipHash, as `Identifier` does.
    package func _rawHashValue(seed: Int) -> Int {
        switch self {
        case .master(let id): id._rawHashValue(seed: ~seed)
        case .server(let id): id._rawHashValue(seed: seed)
        case .client(let id): id._rawHashValue(seed: seed)
        }
    }
}

/// An action that the shell executes for a core.
package enum NodeEffect: Hashable, Sendable {
    case disk(DiskEffect)
    /// Sends a frame at most once; it may be lost. Frames of one kind to one peer keep their order.
    case send(Peer, Frame)
    /// The core's metrics.
    case measured([Measure])
    /// Sets the address of a master or chunk server.
    indirect case address(Peer, PeerAddress)
    /// Tunes the disk's reads for this medium, instead of the detected one.
    case medium(Medium)
    /// Stops the core. The process logs the reason and exits (S4, S9).
    case halt(String)
    /// Writes a line to the log. An alarm needs the attention of an operator.
    case report(String, isAlarm: Bool)
}
