// Reads the metrics of servers repeatedly, over persistent connections.

package import Base
import Platform
import Transport
package import Wire

/// Safe on any thread. The owner must call `close`.
package final class MeasureReader: Sendable {
    private let dialer: Dialer
    private let connections = Locked<[PeerAddress: PeerConnection]>([:])

    package init(of target: CellTarget) throws(ClientError) {
        dialer = try Dialer.start(clientOf: target.cell, target.keys)
    }
    package func close() { dialer.shutDown() }

    /// Returns a server's metrics, or nil if it does not reply. Blocks for at most a few seconds.
    package func read(_ address: PeerAddress) -> [Measure]? {
        var connection = connections.withLock { $0[address] }
        if connection?.isOpen != true {
            connection = try? dialer.connect(to: address)
            connections.withLock { $0[address] = connection }
        }
        guard let connection,
            let frame = try? connection.call(Measures().frame(), timeout: Limits.requestTimeout)
        else { return nil }
        return (try? Measures(frame))?.list
    }
}
