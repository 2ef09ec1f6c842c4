// A port for a service that speaks HTTP, with or without TLS. The first byte of each connection
// tells which.

import Glibc
package import NIOCore
import NIOPosix
import NIOSSL
import Platform

/// A certificate chain with its key, which can be replaced while the listener runs.
package final class ServerCertificate: Sendable {
    /// By the dialed address. The one for nil serves all others.
    let contexts = Locked<[String?: NIOSSLContext]>([:])

    package init() {}

    /// Both are in PEM. After an error, the earlier certificate stays in use.
    package func replace(chain: [UInt8], key: [UInt8]) throws {
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: try NIOSSLCertificate.fromPEMBytes(chain).map { .certificate($0) },
            privateKey: .privateKey(try NIOSSLPrivateKey(bytes: key, format: .pem)))
        configuration.trustRoots = .certificates([])
        configuration.minimumTLSVersion = .tlsv12
        let new = try SecureSide.context(configuration)
        contexts.withLock { $0 = [nil: new] }
    }
}

package final class HTTPListener: Sendable {
    package enum Security: Sendable {
        case none
        /// The cell's authority issues certificates for these host names. `*.DOMAIN` is allowed.
        case cell(KeyRing, names: [String])
        case given(ServerCertificate)
    }
    /// An event that precedes the data of a connection that is encrypted or from this machine.
    package struct PrivateConnection: Sendable {
        package let isEncrypted: Bool
    }

    fileprivate typealias MakeTLS = @Sendable (any Channel) throws -> (any ChannelHandler)?

    /// Where it listens, with the real port.
    package let address: String
    private let channels: [any Channel]

    /// Blocks until it listens. `configure` adds the service's handlers to each connection.
    /// Beyond `connections`, callers are disconnected at once. Error: cannotListen.
    package init(
        on address: String, security: Security, connections limit: Int,
        configure: @escaping @Sendable (any Channel) throws -> Void
    ) throws(TransportError) {
        let endpoints = try Listener.resolve(address, .system)
        // A bootstrap spreads its connections only over a group of NIO's own.
        let loops = MultiThreadedEventLoopGroup(numberOfThreads: EventLoops.forData)
        let (counters, makeTLS) = (TransportCounters(), Self.makeTLS(security))
        let reads = AdaptiveRecvByteBufferAllocator(
            minimum: 2_048, initial: 16_384, maximum: 1 << 18)
        let bootstrap = ServerBootstrap(group: loops)
            .serverChannelOption(.backlog, value: 1_024)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .serverChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
                }
            }
            .childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
            // The kernel would buffer megabytes for a slow client, and hide its progress.
            .childChannelOption(.tcpOption(.init(rawValue: TCP_NOTSENT_LOWAT)), value: 128 << 10)
            .childChannelOption(.allowRemoteHalfClosure, value: true)
            .childChannelOption(.recvAllocator, value: reads)
            .childChannelOption(.maxMessagesPerRead, value: 1)
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try counters.count(channel, limit: limit)
                    try channel.pipeline.syncOperations.addHandler(TLSChoice(makeTLS))
                    try configure(channel)
                }
            }
        channels = try Listener.bind(bootstrap, to: endpoints, of: address)
        self.address = channels.first?.localAddress.map(NetworkName.text) ?? address
    }

    private static func makeTLS(_ security: Security) -> MakeTLS {
        switch security {
        case .none: return { _ in nil }
        case .cell(let keys, let names):
            let side = SecureSide(listening: keys, names: names)
            return { try side.handler(at: $0.localAddress) }
        case .given(let certificate):
            return { channel in
                let dialed = channel.localAddress?.hostAddress
                return certificate.contexts.withLock { $0[dialed] ?? $0[nil] }
                    .map { NIOSSLServerHandler(context: $0) }
            }
        }
    }

    /// Accepts no more connections. Those that are open stay.
    package func close() {
        for channel in channels { channel.close(promise: nil) }
    }
}

/// Adds TLS to a connection that begins with a handshake.
private final class TLSChoice: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    private let makeTLS: HTTPListener.MakeTLS

    init(_ makeTLS: @escaping HTTPListener.MakeTLS) { self.makeTLS = makeTLS }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let handlers = context.pipeline.syncOperations
        let isSecure = unwrapInboundIn(data).readableBytesView.first == ProtocolChoice.secureStart
        if isSecure {
            do {
                guard let tls = try makeTLS(context.channel) else {
                    throw ChannelError.operationUnsupported
                }
                try handlers.addHandler(tls, position: .after(self))
            } catch {
                return context.fireErrorCaught(error)
            }
        }
        if isSecure || context.remoteAddress?.isLocal == true {
            let event = HTTPListener.PrivateConnection(isEncrypted: isSecure)
            context.fireUserInboundEventTriggered(event)
        }
        context.fireChannelRead(data)
        handlers.removeHandler(context: context, promise: nil)
    }
}
