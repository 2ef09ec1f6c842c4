// Asks servers how they are, again and again, over connections that stay.

package import Base
import Synchronization
import Transport
package import Wire

/// Safe from any thread; `close` it at the end.
package final class MeasureReader: Sendable {
    private let dialer: Dialer
    private let connections = Mutex<[PeerAddress: PeerConnection]>([:])

    package init(of target: CellTarget) {
        dialer = Dialer(clientOf: target.cell, target.keys)
    }
    package func close() { dialer.shutDown() }

    /// What a server measured; nil: it does not answer, or is of an older release. Blocks, some
    /// seconds at the most.
    package func read(_ address: PeerAddress) -> [Measure]? {
        var connection = connections.withLock { $0[address] }
        if connection?.isOpen != true {
            connection = try? dialer.connect(to: address)
            connections.withLock { $0[address] = connection }
        }
        guard let connection, connection.version >= Hello.withFacts,
            let frame = try? connection.call(Measures().frame(), timeout: Limits.requestTimeout)
        else { return nil }
        return (try? Measures(frame))?.list
    }
}
