// HTTP for browsers and Prometheus on a server's ordinary port. The first byte of a connection
// selects its protocol.
//
//   first byte         the connection
//   none for 2 s       is closed
//   of TLS             is encrypted; the first decrypted byte then selects the protocol
//   of a frame         becomes a link
//   of an HTTP method  serves GET and HEAD of HTTP/1.1, if the listener has pages
//
// Invariant: HTTP clients cannot lock out Martlet's clients. Their connections are limited in
// number, and are closed if a request takes too long to arrive.

import Base
import NIOCore
import NIOHTTP1
import NIOPosix
import Synchronization
import Wire

package struct WebRequest: Sendable {
    /// The path and the query string.
    package let target: String
    /// The value of the Authorization header.
    package var authorization: String
    /// The target without its query string.
    package var path: Substring { target.prefix { $0 != "?" } }

    /// The number of the key whose read-only token the request has; 0 for the cell key. That key
    /// may be revoked. Digests compare in constant time.
    package func tokenHolder(in keys: KeyRing) -> UInt64? {
        let given = Digest(sha256: Array(authorization.utf8))
        let number = authorization.drop { $0 != " " }.dropFirst().prefix { $0 != "-" }
        let id = UInt64(number, radix: 16) ?? 0
        let isValid = keys.all.contains { key in
            let own = id == 0 ? key : key.clientKey(CellKey.ClientInfo(id: id, authority: []))
            return given == Digest(sha256: Array("Bearer \(own.pageToken)".utf8))
        }
        return isValid ? id : nil
    }
}

package struct WebReply: Sendable {
    package var status: Int
    /// The value of Content-Type.
    package var type: String
    package var body: [UInt8]
    package var headers: [(String, String)]

    package init(
        status: Int = 200, type: String = "text/plain; charset=utf-8", body: [UInt8],
        headers: [(String, String)] = []
    ) {
        self.status = status
        self.type = type
        self.body = body
        self.headers = headers
    }
    /// A plain text. A final newline is added if it is missing.
    package init(status: Int = 200, _ text: String) {
        self.init(status: status, body: Array((text.hasSuffix("\n") ? text : text + "\n").utf8))
    }
    package static var notFound: WebReply { WebReply(status: 404, "page not found") }
}

/// Handles a request on the connection's event loop. It may reply later, from any thread.
package typealias WebPages =
    @Sendable (WebRequest, @escaping @Sendable (WebReply) -> Void) -> Void

/// Selects the protocol of a connection by its first byte.
final class ProtocolChoice: ChannelInboundHandler, RemovableChannelHandler, @unchecked Sendable {
    typealias InboundIn = ByteBuffer
    /// The services of a listener.
    struct Door: Sendable {
        var owner: any LinkOwner
        var pages: WebPages?
        var counters: TransportCounters
        var keys: KeyRing
        var secure: SecureSide
        let greetings = Greetings()
        var makeLink:
            @Sendable (any Channel, any LinkOwner, _ isSecure: Bool, _ isPrivate: Bool) -> Link
    }
    private static let patience = TimeAmount.nanoseconds(Limits.connectTimeout.nanoseconds)
    /// A browser opens a few connections in advance, and a busy one is slow to use them.
    private static let browser = (connections: 8, patience: TimeAmount.seconds(10))
    /// The first byte of a TLS handshake.
    static let secureStart: UInt8 = 0x16

    private let door: Door
    /// The caller's host if this handler reads decrypted bytes; otherwise nil.
    private let greeter: String?
    private var isSecure: Bool { greeter != nil }
    private var hasChosen = false

    init(_ door: Door, greeter: String? = nil) {
        self.door = door
        self.greeter = greeter
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        if let greeter { door.greetings.end(greeter) }
    }

    func channelActive(context: ChannelHandlerContext) {
        let channel = context.channel
        let mayBeBrowser =
            door.pages != nil
            && greeter.map { door.greetings.count(of: $0) <= Self.browser.connections } == true
        context.eventLoop.scheduleTask(in: mayBeBrowser ? Self.browser.patience : Self.patience) {
            guard !self.hasChosen else { return }
            self.refuse(channel)
        }
    }
    /// The TLS handshake has failed.
    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard !hasChosen else { return }
        refuse(context.channel)
    }
    private func refuse(_ channel: any Channel) {
        hasChosen = true
        door.counters.refusedHandshakes.add(1, ordering: .relaxed)
        channel.close(promise: nil)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = unwrapInboundIn(data)
        guard !hasChosen,
            let first = buffer.getInteger(at: buffer.readerIndex, as: UInt8.self)
        else { return }
        hasChosen = true
        let handlers = context.pipeline.syncOperations
        let channel = context.channel
        let isPrivate = isSecure || (channel.remoteAddress?.isLocal ?? true)
        do {
            // A frame begins with M. No common HTTP method does.
            if first == Self.secureStart, !isSecure {
                let host = channel.remoteAddress?.ipAddress ?? ""
                guard door.greetings.begin(host) else { return refuse(channel) }
                try handlers.addHandler(
                    ProtocolChoice(door, greeter: host), position: .after(self))
                try handlers.addHandler(
                    door.secure.handler(at: channel.localAddress), position: .after(self))
            } else if let pages = door.pages, first != UInt8(ascii: "M"),
                (0x41...0x5A).contains(first)
            {
                let isOpen = isPrivate || door.keys.all.contains { !$0.isSecure }
                try PageHandler.add(to: channel, isOpen ? pages : Self.pointToTLS, door.counters)
            } else {
                try handlers.addHandler(
                    door.makeLink(channel, door.owner, isSecure, isPrivate), position: .after(self))
            }
        } catch {
            return context.close(promise: nil)
        }
        context.fireChannelActive()
        context.fireChannelRead(data)
        handlers.removeHandler(context: context, promise: nil)
    }

    private static let pointToTLS: WebPages = { _, reply in
        reply(WebReply(status: 426, "this cell accepts only TLS from other hosts: use https://"))
    }
}

/// Serves HTTP requests, one at a time. A client that pipelines requests, or does not read the
/// replies, loses its connection. At most one reply is therefore buffered for each client.
private final class PageHandler: ChannelInboundHandler, @unchecked Sendable {
    typealias InboundIn = HTTPServerRequestPart
    typealias OutboundOut = HTTPServerResponsePart
    /// The connection limit, and the time to wait for a request. Prometheus scrapes every 15 s.
    private static let most: UInt64 = 64
    private static let patience = TimeAmount.seconds(20)

    private let pages: WebPages
    private var request: HTTPRequestHead?
    /// The number of requests so far, by which the timer detects an idle connection.
    private var questions = 0
    private var isAnswering = false
    private var look: Scheduled<Void>?

    private init(_ pages: @escaping WebPages) { self.pages = pages }

    static func add(
        to channel: any Channel, _ pages: @escaping WebPages, _ counters: TransportCounters
    ) throws {
        guard counters.pages.load(ordering: .relaxed) < most else {
            counters.refusedHandshakes.add(1, ordering: .relaxed)
            throw ChannelError.inappropriateOperationForState
        }
        counters.pages.add(1, ordering: .relaxed)
        channel.closeFuture.whenComplete { _ in counters.pages.subtract(1, ordering: .relaxed) }
        let handlers = channel.pipeline.syncOperations
        try handlers.configureHTTPServerPipeline(withPipeliningAssistance: false)
        try handlers.addHandler(PageHandler(pages))
    }

    func channelActive(context: ChannelHandlerContext) { endIfSilent(context.channel) }
    func channelInactive(context: ChannelHandlerContext) { look?.cancel() }

    /// Closes the connection after a period without a complete request.
    private func endIfSilent(_ channel: any Channel) {
        let known = questions
        look = channel.eventLoop.scheduleTask(in: Self.patience) {
            if self.questions == known {
                channel.close(promise: nil)
            } else {
                self.endIfSilent(channel)
            }
        }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        switch unwrapInboundIn(data) {
        case .head(let head): request = head
        case .body: break
        case .end:
            guard let head = request, !isAnswering else { return context.close(promise: nil) }
            questions += 1
            request = nil
            isAnswering = true
            let bound = NIOLoopBound(context, eventLoop: context.eventLoop)
            let loop = context.eventLoop
            guard head.method == .GET || head.method == .HEAD else {
                return answer(head, WebReply(status: 405, "these pages are read only"), context)
            }
            let question = WebRequest(
                target: head.uri, authorization: head.headers.first(name: "authorization") ?? "")
            pages(question) { reply in
                loop.execute { self.answer(head, reply, bound.value) }
            }
        }
    }

    private func answer(
        _ head: HTTPRequestHead, _ reply: WebReply, _ context: ChannelHandlerContext
    ) {
        guard context.channel.isActive else { return }
        var headers = HTTPHeaders([
            ("content-type", reply.type), ("content-length", "\(reply.body.count)"),
            ("cache-control", "no-store"), ("x-content-type-options", "nosniff"),
        ])
        for (name, value) in reply.headers { headers.replaceOrAdd(name: name, value: value) }
        if !head.isKeepAlive { headers.add(name: "connection", value: "close") }
        let status = HTTPResponseStatus(statusCode: reply.status)
        context.write(
            wrapOutboundOut(
                .head(HTTPResponseHead(version: head.version, status: status, headers: headers))),
            promise: nil)
        if head.method != .HEAD {
            let buffer = context.channel.allocator.buffer(bytes: reply.body)
            context.write(wrapOutboundOut(.body(.byteBuffer(buffer))), promise: nil)
        }
        let promise = context.eventLoop.makePromise(of: Void.self)
        let channel = context.channel
        promise.futureResult.whenComplete { _ in
            self.isAnswering = false
            if !head.isKeepAlive { channel.close(promise: nil) }
        }
        context.writeAndFlush(wrapOutboundOut(.end(nil)), promise: promise)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        context.close(promise: nil)
    }
}

/// An HTTP server for a process that has no other port.
package final class WebDoor: Sendable {
    private let group: EventLoops
    /// The bound address, with the actual port.
    package let address: String

    /// Blocks until it listens. Error: cannotListen.
    package init(on address: String, _ pages: @escaping WebPages) throws(TransportError) {
        guard let name = NetworkName(address) else {
            throw .cannotListen(address: address, reason: "expected HOST:PORT")
        }
        group = EventLoops("web")
        let counters = TransportCounters()
        let bootstrap = ServerBootstrap(group: group.next())
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try PageHandler.add(to: channel, pages, counters)
                }
            }
        do {
            let channel = try bootstrap.bind(host: name.host, port: name.port).wait()
            self.address = channel.localAddress.map(NetworkName.text) ?? address
        } catch {
            group.shutDown()
            throw .cannotListen(address: address, reason: describe(error))
        }
    }
}
