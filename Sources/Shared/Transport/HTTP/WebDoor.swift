// Pages for browsers and Prometheus, on the ports that servers have anyway: the first bytes of a
// connection tell what is spoken there.
//
//   first bytes        the connection
//   none for 2 s       closed
//   of TLS             encrypted from here on, and looked at anew within
//   of a frame         a link, as if it had been one from the start
//   a letter of HTTP   HTTP/1.1, where the listener has pages; questions only
//
// Invariant: whoever asks for pages can't keep clients out: so many have a connection at a time,
// and each loses it when a question takes too long.

import Base
import NIOCore
import NIOHTTP1
import NIOPosix
import Synchronization
import Wire

/// What a browser asks for.
package struct WebRequest: Sendable {
    /// With the part behind the question mark.
    package let target: String
    /// The value of the Authorization header.
    package let authorization: String
    /// Without the part behind the question mark.
    package var path: Substring { target.prefix { $0 != "?" } }

    /// Whether the request has the read-only token of a key. Digests compare in constant time.
    package func hasToken(of keys: KeyRing) -> Bool {
        let given = Digest(sha256: Array(authorization.utf8))
        return keys.all.contains { given == Digest(sha256: Array("Bearer \($0.pageKey)".utf8)) }
    }
}

/// What it gets.
package struct WebReply: Sendable {
    package var status: Int
    /// The type of the content.
    package var type: String
    package var body: [UInt8]
    package var headers: [(String, String)]

    /// Success, unless it is said.
    package init(
        status: Int = 200, type: String = "text/plain; charset=utf-8", body: [UInt8],
        headers: [(String, String)] = []
    ) {
        self.status = status
        self.type = type
        self.body = body
        self.headers = headers
    }
    /// A text, which ends with its last line.
    package init(status: Int = 200, _ text: String) {
        self.init(status: status, body: Array((text.hasSuffix("\n") ? text : text + "\n").utf8))
    }
    package static var notFound: WebReply { WebReply(status: 404, "page not found") }
}

/// Answers a question, on the connection's event loop; the answer may come later, from any thread.
package typealias WebPages =
    @Sendable (WebRequest, @escaping @Sendable (WebReply) -> Void) -> Void

/// Looks at the first bytes of a connection.
final class ProtocolChoice: ChannelInboundHandler, RemovableChannelHandler, @unchecked Sendable {
    typealias InboundIn = ByteBuffer
    /// What a listener has behind it.
    struct Door: Sendable {
        var pages: WebPages?
        var counters: TransportCounters
        var keys: KeyRing
        var secure: SecureSide
        let greetings = Greetings()
        var makeLink: @Sendable (any Channel, _ isSecure: Bool, _ isPrivate: Bool) -> Link
    }
    private static let patience = TimeAmount.nanoseconds(Limits.connectTimeout.nanoseconds)
    /// A browser opens a few connections in advance, and a busy one is slow to use them.
    private static let browser = (connections: 8, patience: TimeAmount.seconds(10))
    /// How TLS begins: with a handshake.
    static let secureStart: UInt8 = 0x16

    private let door: Door
    /// The host, where it looks at what TLS decrypted.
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
    /// TLS came to nothing.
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
            // Frames begin with an M, as no method of HTTP does that anybody has.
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
                    door.makeLink(channel, isSecure, isPrivate), position: .after(self))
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

/// Answers questions by HTTP. Each waits for the answer to the one before: who does not, or does
/// not read answers, loses the connection, so no more than one is ever held for him.
private final class PageHandler: ChannelInboundHandler, @unchecked Sendable {
    typealias InboundIn = HTTPServerRequestPart
    typealias OutboundOut = HTTPServerResponsePart
    /// Connections at a time, and how long a question may take to come: Prometheus asks every 15 s.
    private static let most: UInt64 = 64
    private static let patience = TimeAmount.seconds(20)

    private let pages: WebPages
    private var request: HTTPRequestHead?
    /// Questions that came, so that a late look finds out whether one did.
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

    /// Ends the connection as soon as no whole question came for some time.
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

/// Pages of a process that has no other port.
package final class WebDoor: Sendable {
    private let group: EventLoops
    /// Where it listens, the real port included.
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
