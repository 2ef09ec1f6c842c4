// The connection statistics of a process, for logs and status reports.

import Synchronization

/// A snapshot of the counters, which start with the process.
package struct TransportStatistics: Hashable, Sendable {
    /// Frames that were malformed, unexpected or incomplete when the connection ended. Each closed
    /// its connection. Outgoing frames that were dropped for their size also count.
    package var badFrames: UInt64
    /// Handshakes that this side refused, or that took too long.
    package var refusedHandshakes: UInt64
    /// Connections that were accepted by a listener, before their handshake.
    package var accepted: UInt64
    /// Accepted connections that are open now.
    package var open: UInt64
    /// The bytes that were received and sent.
    package var received: UInt64
    package var sent: UInt64
}

/// The counters of a process or of one listener; safe from any thread.
package final class TransportCounters: Sendable {
    let badFrames = Atomic<UInt64>(0)
    let refusedHandshakes = Atomic<UInt64>(0)
    let accepted = Atomic<UInt64>(0)
    let open = Atomic<UInt64>(0)
    let received = Atomic<UInt64>(0)
    let sent = Atomic<UInt64>(0)
    /// Open HTTP connections.
    let pages = Atomic<UInt64>(0)

    package init() {}

    package var statistics: TransportStatistics {
        TransportStatistics(
            badFrames: badFrames.load(ordering: .relaxed),
            refusedHandshakes: refusedHandshakes.load(ordering: .relaxed),
            accepted: accepted.load(ordering: .relaxed),
            open: open.load(ordering: .relaxed), received: received.load(ordering: .relaxed),
            sent: sent.load(ordering: .relaxed))
    }
}
