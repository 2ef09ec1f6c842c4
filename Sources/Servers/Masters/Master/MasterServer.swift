// Runs a `MasterCore` on an event loop with a real disk and sockets.

package import Base
package import Logging
package import Node

/// A running master.
package final class MasterServer: Sendable {
    private let loop: NodeLoop

    private init(_ loop: NodeLoop) { self.loop = loop }

    /// Opens the master's directory, listens and joins the cell. Blocks until the core's first
    /// step. `halted` receives the reason for a fatal error once; the process should then exit.
    package static func start(
        _ server: ServerConfiguration, _ master: MasterConfiguration, logger: Logger,
        halted: @escaping @Sendable (String) -> Void
    ) throws(NodeError) -> MasterServer {
        let loop = try NodeLoop.start(server, logger: logger, halted: halted) { _ in
            var core = MasterCore(master)
            return HostedCore(
                step: { core.turn($0, $1) }, validKeys: { core.validKeys },
                isUpgraded: { core.isUpgraded }, logHangs: { core.logHangs },
                readiness: { core.readiness })
        }
        return MasterServer(loop)
    }

    /// The suffix of a halt message that forbids a restart, because the master's metadata is wrong.
    package static let mustStayDown = "its disk must not be used again"

    /// The listening address, with the port that was actually bound.
    package var address: PeerAddress { loop.address }

    /// Closes the connections and waits for the threads. All acknowledged changes are durable.
    package func stop() { loop.stop() }
}
