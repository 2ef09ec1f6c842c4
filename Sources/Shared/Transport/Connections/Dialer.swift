// Opens connections to peers. It uses the Unix socket of a peer on the same machine. It uses TCP
// for other peers, and if that socket is dead or belongs to another server.

package import Base
import Glibc
package import NIOCore
import NIOPosix
package import Platform
package import Wire

/// Opens connections under one identity. Safe from any thread.
package final class Dialer: Sendable {
    /// The number of descriptors that this process may open.
    package static var descriptorLimit: Int { Int(getdtablesize()) }

    package let credentials: Credentials
    package let counters: TransportCounters
    /// The loop of all connections except those for file data.
    package let eventLoop: any EventLoop
    private let ownGroup: EventLoops?
    /// The loops for file data; nil if that shares the loops of `ownGroup`.
    private let dataGroup: EventLoops?
    private let secure: SecureSide
    private let resolver: HostResolver

    /// Starts a thread with the dialer's own event loop. The caller must call `shutDown`.
    package convenience init(identity: PeerIdentity, keys: KeyRing) {
        self.init(credentials: Credentials(identity: identity, keys: keys))
    }
    /// Like `init(starting:)`, but a failure to start a thread ends the process.
    package convenience init(
        credentials: Credentials, resolver: HostResolver = .system, loops: Int = 1
    ) {
        do throws(ThreadError) {
            try self.init(starting: credentials, resolver: resolver, loops: loops)
        } catch {
            error.exitProcess()
        }
    }
    /// Starts the dialer's own event loops, of which up to `loops` carry file data. From four on,
    /// the masters' replies have a further loop, so that they never wait behind data. The caller
    /// must call `shutDown`.
    package convenience init(
        starting credentials: Credentials, resolver: HostResolver = .system, loops: Int
    ) throws(ThreadError) {
        let isDivided = loops >= 4
        let group = try EventLoops(starting: "dialer", upTo: isDivided ? 1 : loops)
        // Without a further thread, the data shares the first loop.
        let data = isDivided ? try? EventLoops(starting: "dialer-data", upTo: loops) : nil
        self.init(
            credentials: credentials, on: group.next(), counters: TransportCounters(),
            ownGroup: group, dataGroup: data, resolver: resolver)
    }
    /// Uses an existing event loop.
    package convenience init(
        credentials: Credentials, on eventLoop: any EventLoop, counters: TransportCounters
    ) {
        self.init(credentials: credentials, on: eventLoop, counters: counters, ownGroup: nil)
    }
    private init(
        credentials: Credentials, on eventLoop: any EventLoop, counters: TransportCounters,
        ownGroup: EventLoops?, dataGroup: EventLoops? = nil, resolver: HostResolver = .system
    ) {
        self.resolver = resolver
        self.credentials = credentials
        self.eventLoop = eventLoop
        self.counters = counters
        self.ownGroup = ownGroup
        self.dataGroup = dataGroup
        secure = SecureSide(calling: credentials.keys)
    }
    /// Ends the dialer's own threads and every connection on them. Blocks; not for event loops.
    package func shutDown() {
        dataGroup?.shutDown()
        ownGroup?.shutDown()
    }

    /// Starts a connection. It must be called on the dialer's loop. The owner then receives
    /// `linkOpened` or `linkClosed`. `expects` checks the peer's identity, in addition to its cell.
    package func dial(
        _ way: Way, owner: any LinkOwner,
        expects: (@Sendable (PeerIdentity) -> Bool)? = nil
    ) -> Link {
        dial(way, on: eventLoop, owner: owner, expects: expects)
    }
    private func dial(
        _ way: Way, on eventLoop: any EventLoop, owner: any LinkOwner,
        expects: (@Sendable (PeerIdentity) -> Bool)?
    ) -> Link {
        eventLoop.preconditionInEventLoop()
        let address = way.address
        let isSecure = credentials.keys.current.isSecure && address.isElsewhere
        let link = Link.calling(
            CallerHandshake(credentials, version: way.version, expects: expects),
            isSecure: isSecure, name: address.display, owner: owner, counters: counters,
            on: eventLoop)
        let addHandlers: @Sendable (any Channel) throws -> Void = { [secure] channel in
            let handlers = channel.pipeline.syncOperations
            if isSecure { try handlers.addHandler(secure.handler()) }
            try handlers.addHandler(link)
        }
        // The owner must not be notified of a failure before this function has returned the link.
        let fail: @Sendable (any Error) -> Void = { error in
            link.eventLoop.execute { link.failed(.init(connecting: link.name, error)) }
        }
        if let socket = address.usableSocket {
            ClientBootstrap(group: eventLoop)
                .connectTimeout(.nanoseconds(Limits.connectTimeout.nanoseconds))
                .channelInitializer { channel in
                    channel.eventLoop.makeCompletedFuture { try addHandlers(channel) }
                }
                .connect(unixDomainSocketPath: socket).whenFailure(fail)
        } else if let name = NetworkName(address.network) {
            ConnectionRace(to: name, for: link, resolver: resolver, addHandlers: addHandlers)
                .start()
        } else {
            fail(BadAddress())
        }
        return link
    }

    /// Connects and waits for it. The lookup, the connection and the handshake each have a timeout.
    /// Not for event loops. Errors: unreachable, silent, refused, cancelled.
    package func connect(
        to address: PeerAddress, expects: (@Sendable (PeerIdentity) -> Bool)? = nil,
        isCancelled: () -> Bool = { false }
    ) throws(TransportError) -> PeerConnection {
        let waiter = Waiter<Result<PeerConnection, TransportError>>()
        connect(to: address, expects: expects) { waiter.add($0) }
        // This limit applies only if the event loop has stopped.
        let isName = NetworkName(address.network)?.isLiteral == false
        let limit = Limits.connectTimeout * 3 + (isName ? HostResolver.timeout : .zero)
        let deadline = monotonicNow() + limit
        do throws(TransportError) {
            return try waiter.next(deadline: deadline, isCancelled: isCancelled).get()
        } catch {
            waiter.abandon { late in if case .success(let connection) = late { connection.close() }
            }
            throw error == .timedOut
                ? .silent(address: address.display, time: limit) : error
        }
    }
    /// Tries each route in turn, and calls `result` on the event loop.
    package func connect(
        to address: PeerAddress, expects: (@Sendable (PeerIdentity) -> Bool)? = nil,
        result: @escaping @Sendable (Result<PeerConnection, TransportError>) -> Void
    ) {
        connect(by: Way(to: address), to: address, expects: expects, result: result)
    }
    /// Like `connect(to:expects:result:)`, but begins with this route.
    package func connect(
        by way: Way, to address: PeerAddress, expects: (@Sendable (PeerIdentity) -> Bool)? = nil,
        result: @escaping @Sendable (Result<PeerConnection, TransportError>) -> Void
    ) {
        connect(by: way, to: address, on: eventLoop, expects: expects, result: result)
    }
    /// Like `connect(to:expects:result:)`, but uses the loops for file data in turn.
    package func connectForData(
        to address: PeerAddress, expects: (@Sendable (PeerIdentity) -> Bool)? = nil,
        result: @escaping @Sendable (Result<PeerConnection, TransportError>) -> Void
    ) {
        let loop = (dataGroup ?? ownGroup)?.next() ?? eventLoop
        connect(by: Way(to: address), to: address, on: loop, expects: expects, result: result)
    }
    private func connect(
        by way: Way, to address: PeerAddress, on eventLoop: any EventLoop,
        expects: (@Sendable (PeerIdentity) -> Bool)?,
        result: @escaping @Sendable (Result<PeerConnection, TransportError>) -> Void
    ) {
        let connection = PeerConnection(on: eventLoop) { outcome in
            guard case .failure(let error) = outcome,
                let next = way.next(after: error, to: address)
            else { return result(outcome) }
            self.connect(by: next, to: address, on: eventLoop, expects: expects, result: result)
        }
        eventLoop.execute {
            connection.attach(self.dial(way, on: eventLoop, owner: connection, expects: expects))
        }
    }
}

private struct BadAddress: Error, CustomStringConvertible {
    var description: String { "the address must have the form HOST:PORT" }
}
