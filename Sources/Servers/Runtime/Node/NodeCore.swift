// The contract between a server's pure core and the shell that runs it. The simulator runs the
// same core (T7). One loop owns one core: it collects all pending input, steps the core once, and
// executes the effects in order.
//
// Invariants:
//  1. A core sends a message that promises durability only in or after the step in which the disk
//     reports the completion (S2).
//  2. A core that has halted is never stepped again.

package import Base
package import LogStore
import Transport
package import Wire

package enum NodeEvent: Hashable, Sendable {
    /// The files on the core's disk. This is always the first event.
    indirect case start(DiskInventory)
    case disk(DiskOperation, DiskResult)
    case frame(from: Peer, Frame)
    /// A server, or a client of the previous release, has connected with this protocol version.
    case connected(Peer, version: UInt16)
    /// The client uses the client key with this number. The event precedes the client's frames.
    case clientKey(ConnectionID, key: UInt64)
    /// The last connection with the peer has closed. Frames that were sent may be lost.
    case disconnected(Peer)
    /// A request for metrics. The core answers with `measured` in the same step.
    case measure(MeasureScope)
    /// The surroundings have changed. The shell checks them about once a second.
    indirect case surroundings(NodeSurroundings)
    /// This is the last step. The shell executes only its disk effects, and waits for them.
    case stop
}

/// Facts that only the shell can observe, and that the core reports to others.
package struct NodeSurroundings: Hashable, Sendable {
    /// The file system of the disk's folder and its free space. The core fills in `spare`.
    package var space: DiskSpace
    package var connections: ConnectionCounts
    /// The resident memory of this process, as a share of the host's memory or the cgroup's limit.
    package var memoryPercent: UInt8 = 0
    /// `LoopLoad.sustainedPercent` of the event loop or of a socket thread, whichever is higher.
    package var busyPercent: UInt8 = 0
    /// The cell keys that this process accepts, newest first.
    package var keys: [CellKey] = []
    /// Connected masters and chunk servers that accept two cell keys. Only masters receive it.
    package var rotatingPeers: Set<Peer> = []
    /// The IP address of each connected client, or "unix". Only masters receive it.
    package var clientHosts: [ConnectionID: String] = [:]
    /// The processes that this server has recently refused for their release.
    package var refused: [OlderRelease] = []
    /// The faults of this master's host, and of the hosts of connected servers.
    package var hostFaults: [PeerIdentity: HostFault] = [:]
    /// The last reports of this master, and of the servers that have been connected to it.
    package var encryption: [PeerIdentity: EncryptionReport] = [:]
    /// The last label of each disk that has been connected to this master.
    package var diskLabels: [ServerID: DiskLabel] = [:]

    /// Surroundings without keys or clients.
    package init(space: DiskSpace, connections: ConnectionCounts) {
        self.space = space
        self.connections = connections
    }

    /// Signs a gateway's certificate, for a core that has no cryptography of its own.
    package func certify(_ request: CertificateRequest) -> [[UInt8]] {
        request.chain(signedWith: keys)
    }
}

package struct NodeTime: Hashable, Sendable {
    /// CLOCK_BOOTTIME.
    package var now: Instant
    /// The wall clock, which is used only for file timestamps (M14).
    package var wall: Timestamp
    package init(now: Instant, wall: Timestamp) {
        self.now = now
        self.wall = wall
    }
}

/// Steps a core, and returns its effects and the time of its next step. The core's own module
/// creates this closure. Generic code in another module would copy the core and look up its type in
/// each turn.
package typealias CoreStep = ([NodeEvent], NodeTime) -> (effects: [NodeEffect], wakeTime: Instant)

/// The interface through which a loop uses its core.
package struct HostedCore {
    let step: CoreStep
    let validKeys: () -> ValidKeys
    let isUpgraded: () -> Bool
    let logHangs: () -> Bool
    let readiness: (() -> Readiness)?

    /// All closures refer to the same core. Once it `isUpgraded`, the loop refuses servers of the
    /// previous release. Without `readiness`, the pages answer /ready.
    package init(
        step: @escaping CoreStep, validKeys: @escaping () -> ValidKeys,
        isUpgraded: @escaping () -> Bool = { false },
        logHangs: @escaping () -> Bool = { false },
        readiness: (() -> Readiness)? = nil
    ) {
        self.step = step
        self.validKeys = validKeys
        self.isUpgraded = isUpgraded
        self.logHangs = logHangs
        self.readiness = readiness
    }
}

/// A server without its sockets, disk and clock.
package protocol NodeCore {
    /// Processes the events since the last step. An empty list is a timer tick. The shell steps the
    /// core at `wakeTime` at the latest.
    mutating func step(_ events: [NodeEvent], at time: NodeTime) -> [NodeEffect]
    /// When the core must be stepped even without events.
    var wakeTime: Instant { get }
}

extension NodeCore {
    /// Steps the core and returns its wake time too. A separate query would copy the core.
    package mutating func turn(
        _ events: [NodeEvent], _ time: NodeTime
    ) -> (effects: [NodeEffect], wakeTime: Instant) {
        let effects = step(events, at: time)
        return (effects, wakeTime)
    }
}
