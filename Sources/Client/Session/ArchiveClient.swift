// Connections to chunk servers for reading the metadata archive. It contacts no master.

package import Base
import Platform
import Transport
package import Wire

/// Safe on any thread. The owner must call `close`.
package final class ArchiveClient: Sendable {
    private static let retryPause = Interval.milliseconds(200)

    private let dialer: Dialer
    private let timeout: Interval
    private let connections = Locked<[PeerAddress: PeerConnection]>([:])
    private let closed = Latch()

    package init(of target: CellTarget, timeout: Interval) throws(ClientError) {
        dialer = try Dialer.start(clientOf: target.cell, target.keys)
        self.timeout = timeout
    }

    package func close() {
        closed.signal()
        dialer.shutDown()
    }

    /// Waits for a disk that is busy or is still reading its log. An error names the address.
    package func ask(_ address: PeerAddress, _ query: ArchiveQuery) throws(ClientError)
        -> ArchiveReply
    {
        let (connection, end) = (try connection(to: address), BootClock.now() + timeout)
        repeat {
            do {
                let reply = try ArchiveReply(connection.call(query.frame(), timeout: timeout))
                if reply != .refused(.notServing), reply != .refused(.busy) { return reply }
            } catch {
                throw .unreachable("\(address.network): \(error)")
            }
        } while BootClock.now() < end && !closed.wait(atMost: Self.retryPause)
        throw .unreachable("\(address.network) is still starting, or is overloaded")
    }

    private func connection(to address: PeerAddress) throws(ClientError) -> PeerConnection {
        if let known = connections.withLock({ $0[address] }), known.isOpen { return known }
        let connection: PeerConnection
        do throws(TransportError) {
            connection = try dialer.connect(to: address)
        } catch {
            switch error {
            case .unreachable, .silent: throw .unreachable("\(error)")
            default: throw .unreachable("\(address.network): \(error)")
            }
        }
        guard connection.peer?.role == .chunkServer else {
            connection.close()
            throw .unreachable(address.network + " is not a chunk server")
        }
        connections.withLock { $0[address] = connection }
        return connection
    }

    /// Closes one connection, so that a survey of thousands of disks needs few descriptors.
    package func disconnect(from address: PeerAddress) {
        connections.withLock { $0.removeValue(forKey: address) }?.close()
    }
}
