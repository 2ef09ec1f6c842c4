// Accepts connections on a TCP port, a Unix socket or both, and creates a link for each.
//
// Invariants:
//  1. No input from a caller closes the listener. Until it is authenticated, a caller costs at most
//     `Limits.handshakeHead` bytes.
//  2. An existing Unix socket is removed only if no process listens on it.
//  3. A caller beyond the connection limit is refused with the reason. Only beyond a further
//     `refusalRoom` connections is it disconnected without one.

package import Base
import Glibc
import Logging
package import NIOCore
import NIOPosix
import Synchronization
import Wire

/// An event loop that takes over accepted connections, with the owner of their links.
package struct LinkHome: Sendable {
    let eventLoop: any EventLoop
    let owner: any LinkOwner

    package init(_ eventLoop: any EventLoop, owner: any LinkOwner) {
        (self.eventLoop, self.owner) = (eventLoop, owner)
    }
}

/// An open listener. Safe from any thread.
package final class Listener: Sendable {
    private static let refusalRoom = 256

    /// The bound address. If port 0 was requested, it has the port that the kernel chose.
    package let address: PeerAddress
    private let channels: [any Channel]
    /// The bound `host:port`s that other machines can reach.
    package var publicAddresses: [String] {
        channels.compactMap(\.localAddress).filter { !$0.isLocal }.map(NetworkName.text)
    }

    private init(address: PeerAddress, channels: [any Channel]) {
        self.address = address
        self.channels = channels
    }

    /// Listens on `network` (`host:port`) and on `socket` (a path), unless they are empty. Links
    /// run on `eventLoop`, and belong to `owner`. `pages` answers HTTP requests. `names` are the
    /// server's other addresses, for its certificate and for callers on this machine.
    /// `home` runs on `eventLoop`, and may move the connection of a host to another loop.
    /// The call blocks, so it must not run on an event loop. It throws `cannotListen`.
    package static func open(
        network: String, socket: String, credentials: Credentials, owner: any LinkOwner,
        counters: TransportCounters, on eventLoop: any EventLoop, names: [String] = [],
        pages: WebPages? = nil, resolver: HostResolver = .system,
        connectionLimit: Int = Limits.connections,
        home: @escaping @Sendable (_ host: String) -> LinkHome? = { _ in nil }
    ) throws(TransportError) -> Listener {
        let endpoints = network.isEmpty ? [] : try resolve(network, resolver)
        let door = ProtocolChoice.Door(
            owner: owner, pages: pages, counters: counters, keys: credentials.keys,
            secure: SecureSide(
                listening: credentials.keys,
                names: (names + [network]).compactMap { NetworkName($0)?.host })
        ) { channel, owner, isSecure, isPrivate in
            let isFull = counters.open.load(ordering: .relaxed) > connectionLimit
            return Link.listening(
                ListenerHandshake(
                    credentials, host: channel.remoteAddress?.hostAddress ?? "unix",
                    isPrivate: isPrivate), isSecure: isSecure,
                name: channel.remoteAddress.map(NetworkName.text) ?? "unix",
                owner: isFull ? FullListener(limit: connectionLimit) : owner,
                counters: counters, on: channel.eventLoop)
        }
        let bootstrap = bootstrap(door, eventLoop, limit: connectionLimit + refusalRoom, home)
        var channels: [any Channel] = []
        var address = PeerAddress(network: "", socket: socket, machine: Machine.bootID)
        do throws(TransportError) {
            // Peers try the Unix socket first, so it is bound before the port.
            if !socket.isEmpty {
                try clear(socket)
                channels.append(
                    try wait(socket, for: bootstrap.bind(unixDomainSocketPath: socket)))
            }
            if !network.isEmpty {
                let tcp = bootstrap.childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
                    .childChannelOption(.socketOption(.so_keepalive), value: 1)
                let bound = try bind(tcp, to: endpoints, of: network)
                channels += bound
                address.network = bound.first?.localAddress.map(NetworkName.text) ?? network
                for alias in loopbackAliases(names, of: bound, resolver) {
                    do {
                        channels.append(try tcp.bind(to: alias).wait())
                    } catch {
                        warn(notListeningOn: alias, error)
                    }
                }
            }
        } catch {
            if !channels.isEmpty, !socket.isEmpty { unlink(socket) }
            for channel in channels { channel.close(promise: nil) }
            throw error
        }
        return Listener(address: address, channels: channels)
    }
    /// Stops accepting connections, and removes the Unix socket. Existing connections stay open.
    package func close() {
        for channel in channels { channel.close(promise: nil) }
        if !address.socket.isEmpty { unlink(address.socket) }
    }

    /// The addresses of `host:port`, loopback addresses last.
    static func resolve(
        _ network: String, _ resolver: HostResolver
    ) throws(TransportError) -> [SocketAddress] {
        guard let name = NetworkName(network) else {
            throw .cannotListen(address: network, reason: "expected HOST:PORT")
        }
        switch resolver.resolve([name.host])[0] {
        case .failure(let failure): throw .cannotListen(address: network, reason: "\(failure)")
        case .success(let found):
            return (found.filter { !$0.isLocal } + found.filter(\.isLocal))
                .map { $0.withPort(name.port) }
        }
    }

    /// The loopback addresses that this machine gives to the server's names, as Debian does with
    /// 127.0.1.1. Local callers dial them, while all other hosts dial the bound address.
    private static func loopbackAliases(
        _ names: [String], of channels: [any Channel], _ resolver: HostResolver
    ) -> Set<SocketAddress> {
        let bound = channels.compactMap(\.localAddress)
        guard let first = bound.first, let port = first.port, !first.isLocal, !first.isWildcard
        else { return [] }
        let hosts = names.compactMap { NetworkName($0) }
            .filter { $0.port == port && !$0.isLiteral }.map(\.host)
        // Such entries come from /etc/hosts, so a slow name server is not worth waiting for.
        let found = resolver.resolve(hosts, within: .seconds(2)).flatMap { (try? $0.get()) ?? [] }
        return Set(found.filter(\.isLocal).map { $0.withPort(port) }).subtracting(bound)
    }

    private static func warn(notListeningOn address: SocketAddress, _ error: any Error) {
        Logger(label: "transport").warning(
            "not listening on \(NetworkName.text(address)): \(describe(error))")
    }

    /// Binds one port on each of the addresses that this machine has, and on at least one.
    static func bind(
        _ bootstrap: ServerBootstrap, to endpoints: [SocketAddress], of network: String
    ) throws(TransportError) -> [any Channel] {
        var channels: [any Channel] = []
        for endpoint in endpoints {
            let port = channels.first?.localAddress?.port ?? endpoint.port ?? 0
            do {
                channels.append(try bootstrap.bind(to: endpoint.withPort(port)).wait())
            } catch {
                let code = (error as? IOError)?.errnoCode
                let isForeign = code == EADDRNOTAVAIL || code == EAFNOSUPPORT
                // A loopback address is no substitute for a network address.
                let isLast = endpoint == endpoints.last { $0.isLocal == endpoint.isLocal }
                if isForeign, !channels.isEmpty || !isLast {
                    warn(notListeningOn: endpoint, error)
                    continue
                }
                for channel in channels { channel.close(promise: nil) }
                throw .cannotListen(address: network, reason: describe(error))
            }
        }
        return channels
    }

    private static func bootstrap(
        _ door: ProtocolChoice.Door, _ eventLoop: any EventLoop, limit: Int,
        _ home: @escaping @Sendable (String) -> LinkHome?
    ) -> ServerBootstrap {
        ServerBootstrap(group: eventLoop)
            .serverChannelOption(.backlog, value: 1_024)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .serverChannelInitializer { channel in
                // Without free descriptors, this handler waits a second instead of spinning.
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
                }
            }
            .childChannelInitializer { channel in
                guard let home = home(channel.remoteAddress?.hostAddress ?? "unix") else {
                    return serve(channel, door, limit: limit)
                }
                return channel.eventLoop.makeCompletedFuture {
                    try move(channel, to: home, door, limit: limit)
                }
            }
    }
    private static func serve(_ channel: any Channel, _ door: ProtocolChoice.Door, limit: Int)
        -> EventLoopFuture<Void>
    {
        channel.eventLoop.makeCompletedFuture {
            try door.counters.count(channel, limit: limit)
            try channel.pipeline.syncOperations.addHandler(ProtocolChoice(door))
        }
    }
    /// A channel cannot change its loop, so a new channel takes over its socket, with the options.
    private static func move(
        _ channel: any Channel, to home: LinkHome, _ door: ProtocolChoice.Door, limit: Int
    ) throws {
        let copy = try channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(
            of: NIOBSDSocket.Handle.self
        ) { fcntl($0, F_DUPFD_CLOEXEC, 0) }
        guard let copy, copy >= 0 else { throw TooManyConnections() }
        channel.close(promise: nil)
        var door = door
        door.owner = home.owner
        // A failure closes the socket, and the caller dials again.
        _ = ClientBootstrap(group: home.eventLoop)
            .channelInitializer { [door] in serve($0, door, limit: limit) }
            .withConnectedSocket(copy)
    }
    private static func wait(
        _ address: String, for channel: EventLoopFuture<any Channel>
    ) throws(TransportError) -> any Channel {
        do {
            return try channel.wait()
        } catch {
            throw .cannotListen(address: address, reason: describe(error))
        }
    }

    /// Removes a Unix socket that a dead process left behind.
    private static func clear(_ path: String) throws(TransportError) {
        guard path.utf8.count <= PeerAddress.socketPathBound else {
            let bound = PeerAddress.socketPathBound
            throw .cannotListen(address: path, reason: "a socket path is limited to \(bound) bytes")
        }
        var status = stat()
        guard lstat(path, &status) == 0 else { return }
        guard status.st_mode & S_IFMT == S_IFSOCK else {
            throw .cannotListen(address: path, reason: "the path exists and is not a socket")
        }
        guard !answers(path) else {
            throw .cannotListen(address: path, reason: "another process is listening on it")
        }
        unlink(path)
    }
    private static func answers(_ path: String) -> Bool {
        let socket = Glibc.socket(
            AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue), 0)
        guard socket >= 0 else { return true }
        defer { Glibc.close(socket) }
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: path.utf8) }
        let result = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(socket, $0, socklen_t(MemoryLayout<sockaddr_un>.size))
            }
        }
        return result == 0 || errno != ECONNREFUSED
    }
}

private struct TooManyConnections: Error {}

extension TransportCounters {
    /// Counts an accepted connection until it closes. Throws if `limit` others are open.
    func count(_ channel: any Channel, limit: Int) throws {
        guard open.load(ordering: .relaxed) < limit else {
            refusedHandshakes.add(1, ordering: .relaxed)
            throw TooManyConnections()
        }
        accepted.add(1, ordering: .relaxed)
        open.add(1, ordering: .relaxed)
        channel.closeFuture.whenComplete { _ in self.open.subtract(1, ordering: .relaxed) }
    }
}

/// Owns the links beyond the connection limit, and refuses them at the end of their handshake.
private final class FullListener: LinkOwner {
    private let limit: Int

    init(limit: Int) { self.limit = limit }
    func admit(_ peer: ProvenPeer, on link: Link) {
        let text = "the server has reached its limit of \(limit) connections; unmount some clients"
        link.decide(refusal: Refused(reason: .overloaded, text: text))
    }
    func linkOpened(_ link: Link) { preconditionFailure("a refused link was opened") }
    func linkReceived(_ frame: Frame, on link: Link) {}
    func linkClosed(_ link: Link, because error: TransportError) {}
}
