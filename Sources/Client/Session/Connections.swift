// The client's interface to the network. Transport and the simulator implement it.

package import Base
package import Transport
package import Wire

/// A connection to one server. Safe on any thread.
package protocol ServerConnection: AnyObject, Sendable {
    /// Whether requests can still be made.
    var isOpen: Bool { get }
    /// The negotiated protocol version.
    var version: UInt16 { get }
    /// Closes the connection. Pending requests fail.
    func close()
    /// Sends a request and waits for its reply.
    /// Errors: timedOut, closed, refused, cancelled, overloaded.
    func call(
        _ frame: Frame, timeout: Interval, isCancelled: () -> Bool
    ) throws(TransportError) -> Frame
    /// Sends a request. `receive` gets each reply until `isLast` is true, or an error. A request
    /// that is not `isUrgent` may be delayed briefly, to be sent with the next one.
    func start(
        _ frame: Frame, timeout: Interval, isUrgent: Bool,
        isLast: @escaping @Sendable (Frame) -> Bool,
        receive: @escaping @Sendable (Result<Frame, TransportError>) -> Void)
}
extension PeerConnection: ServerConnection {}

extension Result<any ServerConnection, TransportError> {
    /// Tests whether a new connection carries large packets, and closes it.
    func testPath(_ completion: @escaping @Sendable (_ works: Bool) -> Void) {
        guard case .success(let connection) = self else { return completion(false) }
        connection.start(
            PathProbe(.test, server: ServerID(rawValue: 0)).frame(), timeout: Limits.requestTimeout,
            isUrgent: true, isLast: { _ in true },
            receive: { echo in
                connection.close()
                completion((try? echo.get()) != nil)
            })
    }
}

/// Opens connections. `expects` checks the identity of the peer.
package protocol ServerConnector: Sendable {
    /// Whether the client authenticates with a client key instead of the cell key.
    var isRestricted: Bool { get }
    /// The fingerprints of the keys that this client can use, newest first.
    var keyFingerprints: [UInt64] { get }
    /// The number of connections to chunk servers that a client may keep open.
    var connectionLimit: Int { get }
    /// Connects and waits for it. Errors: unreachable, silent, refused, cancelled.
    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        isCancelled: () -> Bool
    ) throws(TransportError) -> any ServerConnection
    /// Connects asynchronously. `result` must not block.
    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void)
    /// Like `open(_:expects:result:)`, for a connection that carries file data.
    func open(
        chunkServer server: ServerID, at address: PeerAddress,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void)
    /// Ends every connection.
    func shutDown()
}
extension ServerConnector {
    /// Half of the process's descriptors. The upper bound limits the memory for buffers.
    package var connectionLimit: Int { min(max(Dialer.descriptorLimit / 2, 1), 512) }

    package func open(
        chunkServer server: ServerID, at address: PeerAddress,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void
    ) {
        open(address, expects: { $0.isChunkServer(server) }, result: result)
    }
}

extension PeerIdentity {
    fileprivate func isChunkServer(_ server: ServerID) -> Bool {
        role == .chunkServer && node == server.rawValue
    }
}

extension Dialer: ServerConnector {
    package var keyFingerprints: [UInt64] { credentials.keys.fingerprints }
    package var isRestricted: Bool { credentials.keys.current.client != nil }
    package func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        isCancelled: () -> Bool
    ) throws(TransportError) -> any ServerConnection {
        try connect(to: address, expects: expects, isCancelled: isCancelled)
    }
    package func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void
    ) {
        connect(to: address, expects: expects) { outcome in
            result(outcome.map { connection in connection })
        }
    }
    package func open(
        chunkServer server: ServerID, at address: PeerAddress,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void
    ) {
        connectForData(
            to: address, expects: { $0.isChunkServer(server) },
            result: { outcome in result(outcome.map { connection in connection }) })
    }
}
