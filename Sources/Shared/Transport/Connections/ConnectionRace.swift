// Connects to a host with any number of addresses, in the manner of RFC 8305: the next address is
// tried when one fails or is silent for 250 ms, and the first connection wins.
//
// Invariants:
//  1. Only the winning channel gets the link and TLS; all other channels are closed.
//  2. The connect timeout applies to each address and excludes the name lookup.

import Base
import NIOCore
import NIOPosix
import Platform

/// One attempt to give a link its TCP connection. Used on the link's event loop only.
final class ConnectionRace: @unchecked Sendable {
    private static let stagger = TimeAmount.milliseconds(250)

    private let name: NetworkName
    private let link: Link
    private let resolver: HostResolver
    private let addHandlers: @Sendable (any Channel) throws -> Void
    private var addresses: [SocketAddress] = []
    private var started = 0
    private var errors: [(address: SocketAddress, error: any Error)] = []
    private var hasWinner = false
    private var timer: Scheduled<Void>?

    init(
        to name: NetworkName, for link: Link, resolver: HostResolver,
        addHandlers: @escaping @Sendable (any Channel) throws -> Void
    ) {
        self.name = name
        self.link = link
        self.resolver = resolver
        self.addHandlers = addHandlers
    }

    func start() {
        let lookup = Lookup(self)
        let timer = link.eventLoop.scheduleTask(in: .nanoseconds(HostResolver.timeout.nanoseconds))
        {
            self.resolver.stopWaiting(for: self.name.host)
        }
        // The timer fails when the event loop shuts down; a late answer must not use the loop.
        timer.futureResult.whenFailure { _ in lookup.abandon() }
        self.timer = timer
        resolver.resolve(name.host) { lookup.deliver($0) }
    }

    private func resolved(_ answer: HostResolver.Answer) {
        timer?.cancel()
        switch answer {
        case .success(let found):
            addresses = found
            tryNextAddress()
        case .failure(let failure):
            link.failed(.unreachable(address: link.name, reason: "\(failure)"))
        }
    }

    private func tryNextAddress() {
        timer?.cancel()
        timer = nil
        guard !hasWinner, !link.isClosed, started < addresses.count else { return }
        let index = started
        started += 1
        if started < addresses.count {
            timer = link.eventLoop.scheduleTask(in: Self.stagger) { self.tryNextAddress() }
        }
        ClientBootstrap(group: link.eventLoop)
            .connectTimeout(.nanoseconds(Limits.connectTimeout.nanoseconds))
            .channelOption(.tcpOption(.tcp_nodelay), value: 1)
            .channelOption(.socketOption(.so_keepalive), value: 1)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(Contender(self, index))
                }
            }
            .connect(to: addresses[index].withPort(name.port))
            .whenFailure { self.failed(index, $0) }
    }

    private func failed(_ index: Int, _ error: any Error) {
        guard !hasWinner else { return }
        errors.append((addresses[index], error))
        guard errors.count == addresses.count else { return tryNextAddress() }
        guard !name.isLiteral else { return link.failed(.init(connecting: link.name, error)) }
        let reasons = errors.map { "\($0.address.ipAddress ?? ""): \(describe($0.error))" }
        link.failed(.unreachable(address: link.name, reason: reasons.joined(separator: "; ")))
    }

    /// Gives the link to a channel that has connected. False if the channel is not needed.
    private func claim(_ channel: any Channel, _ index: Int) -> Bool {
        guard !hasWinner, !link.isClosed else { return false }
        hasWinner = true
        for loser in addresses[..<index] { resolver.demote(loser, of: name.host) }
        // An address that accepts connections may still have a hung or foreign server behind it.
        link.onFailedHandshake = { [resolver, host = name.host, address = addresses[index]] in
            resolver.demote(address, of: host)
        }
        do {
            try addHandlers(channel)
            return true
        } catch {
            link.failed(.init(connecting: link.name, error))
            return false
        }
    }

    /// Carries the answer from the resolver's thread to the event loop.
    private final class Lookup: Sendable {
        private let race: Locked<ConnectionRace?>

        init(_ race: ConnectionRace) { self.race = Locked(race) }
        func abandon() { race.withLock { $0 = nil } }
        func deliver(_ answer: HostResolver.Answer) {
            race.withLock { slot in
                guard let race = slot else { return }
                slot = nil
                race.link.eventLoop.execute { race.resolved(answer) }
            }
        }
    }

    /// The only handler of a channel until it has connected.
    private final class Contender: ChannelInboundHandler, RemovableChannelHandler {
        typealias InboundIn = ByteBuffer
        private let race: ConnectionRace
        private let index: Int

        init(_ race: ConnectionRace, _ index: Int) { (self.race, self.index) = (race, index) }
        func channelActive(context: ChannelHandlerContext) {
            guard race.claim(context.channel, index) else { return context.close(promise: nil) }
            context.fireChannelActive()
            context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
        }
    }
}

extension TransportError {
    /// The failure of a connect(2) to `address`.
    init(connecting address: String, _ error: any Error) {
        if case ChannelError.connectTimeout = error {
            self = .silent(address: address, time: Limits.connectTimeout)
        } else {
            self = .unreachable(address: address, reason: describe(error))
        }
    }
}
