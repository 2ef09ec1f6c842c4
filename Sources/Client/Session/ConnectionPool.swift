// Connections to chunk servers, opened on first use. No call blocks.
//
// Invariants:
//  1. Every request ends exactly once: with its last reply or with an error.
//  2. Reads and writes have separate connections, so that neither waits behind the other.

import Base
import Platform
import Transport
import Wire

/// Sends requests to chunk servers. Safe on any thread, including event loops.
final class ConnectionPool: Sendable {
    enum Purpose: Hashable { case reading, writing }
    typealias Receive = @Sendable (Result<Frame, TransportError>) -> Void

    private struct Key: Hashable {
        let server: ServerID
        let address: PeerAddress
        let purpose: Purpose
    }
    private enum Place {
        /// With the requests that wait for the connection.
        case connecting([Begin])
        case open(any ServerConnection)
    }
    private typealias Begin = @Sendable (Result<any ServerConnection, TransportError>) -> Void
    private let connector: any ServerConnector
    let reachability: Reachability
    private let places = Monitor<[Key: Place]>([:])

    init(connector: any ServerConnector, reachability: Reachability) {
        self.connector = connector
        self.reachability = reachability
    }

    /// Sends a request to the server of a disk; `receive` gets each reply up to the last, or an
    /// error, on an event loop or at once.
    func start(
        _ frame: Frame, to location: DiskLocation, for purpose: Purpose, timeout: Interval,
        receive: @escaping Receive
    ) {
        let key = Key(server: location.server, address: location.address, purpose: purpose)
        let since = BootClock.now()
        let receive: Receive = { [reachability] result in
            if case .failure(let error) = result, error != .overloaded {
                reachability.suspect(location)
            }
            if (try? result.get()).map({ ReadReply.isLast($0) }) ?? true {
                SlowRequests.note(frame, to: location.address, since: since)
            }
            receive(result)
        }
        let begin: Begin = { result in
            switch result {
            case .success(let connection):
                connection.start(
                    frame, timeout: timeout, isUrgent: true, isLast: { ReadReply.isLast($0) },
                    receive: receive)
            case .failure(let error): receive(.failure(error))
            }
        }
        enum Step {
            case use(any ServerConnection)
            case dial, wait
        }
        let step = places.withLock { places -> Step in
            switch places[key] {
            case .open(let connection) where connection.isOpen: return .use(connection)
            case .connecting(var waiting):
                waiting.append(begin)
                places[key] = .connecting(waiting)
                return .wait
            case .open, nil:
                places[key] = .connecting([begin])
                return .dial
            }
        }
        switch step {
        case .use(let connection): begin(.success(connection))
        case .wait: break
        case .dial:
            // The connection retains this closure, and the pool retains the connection.
            connector.open(chunkServer: key.server, at: key.address) { [weak self] in
                self?.dialed(key, $0)
            }
        }
    }

    private func dialed(_ key: Key, _ result: Result<any ServerConnection, TransportError>) {
        let waiting = places.withLock { places in
            guard case .connecting(let waiting) = places[key] else {
                preconditionFailure("a connection that was not requested")
            }
            if case .success(let connection) = result {
                places[key] = .open(connection)
            } else {
                places[key] = nil
            }
            return waiting
        }
        for begin in waiting { begin(result) }
    }

    /// Ends every connection.
    func close() {
        for place in places.withLock({ Array($0.values) }) {
            if case .open(let connection) = place { connection.close() }
        }
    }
}
