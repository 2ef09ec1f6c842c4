// One HTTP connection, on its event loop. It moves bytes between the socket and the steps of one
// exchange at a time.
//
// Invariants:
//  1. The socket is read only while the exchange has room for input, and the next step runs only
//     when the earlier output has mostly left. So a slow client holds bounded memory and no thread.
//  2. Every exchange is stepped to its end, also after the connection has closed.
//  3. The HTTP parser keeps a bounded number of bytes in every state. It stops after a request for
//     an upgrade, so that request is the last of its connection.

import Base
import DequeModule
import NIOCore
import NIOHTTP1
import Platform
import S3Protocol
import Transport

final class S3Connection: ChannelDuplexHandler, @unchecked Sendable {
    typealias InboundIn = HTTPServerRequestPart
    typealias OutboundIn = Never
    typealias OutboundOut = HTTPServerResponsePart

    /// The state of the current request.
    private final class Transfer: @unchecked Sendable {
        let exchange: Exchange
        let head: HTTPRequestHead?
        var input = Exchange.Input()
        /// The memory of the input that the exchange has not consumed yet.
        var buffered = 0
        var window = Exchange.narrowWindow
        var next: Exchange.Output.Next? = .step(after: .zero)
        var expectsContinue: Bool
        var keepsAlive: Bool
        /// Writes that have not left yet.
        var writes = 0
        var entry = AccessLog.Entry()

        init(_ exchange: Exchange, _ head: HTTPRequestHead?) {
            (self.exchange, self.head) = (exchange, head)
            let isCurrent = head?.version == .http1_1
            expectsContinue =
                isCurrent && exchange.request?["expect"]?.lowercased() == "100-continue"
            keepsAlive =
                isCurrent && head?.isKeepAlive == true
                && head?.headers.contains(name: "upgrade") == false && head?.method != .CONNECT
        }
    }
    private static let checkInterval = TimeAmount.seconds(2)
    /// What a buffer costs beside its bytes.
    private static let bufferOverhead = 256
    private static let truncated = S3Error(
        .incompleteBody, "The connection ended before the end of the request.")

    private let gateway: Gateway
    private let eventLoop: any EventLoop
    private var context: ChannelHandlerContext?
    private var inbox: Deque<Result<HTTPServerRequestPart, S3Error>> = []
    private var transfer: Transfer?
    /// Nil for a connection without TLS from another host.
    private var privacy: HTTPListener.PrivateConnection?
    private var hasInputEnded = false
    private var wantsRead = false
    /// The response is sent. The rest of the request is discarded, so that the client can read it.
    private var isLingering = false
    private var lastProgress = BootClock.now()
    private var unsent = 0
    private var check: RepeatedTask?
    private var remote = ""

    init(_ gateway: Gateway, on eventLoop: any EventLoop) {
        (self.gateway, self.eventLoop) = (gateway, eventLoop)
    }

    static func add(to channel: any Channel, _ gateway: Gateway) throws {
        var limits = NIOHTTPDecoderLimitConfiguration()
        (limits.maxHeaderFieldSize, limits.maxHeaderListSize) = (S3Limits.headers, S3Limits.headers)
        limits.maxHeaderFieldCount = S3Limits.headerCount
        let decoder = HTTPRequestDecoder(
            leftOverBytesStrategy: .dropBytes, limitConfiguration: limits)
        try channel.pipeline.syncOperations.addHandlers(
            HTTPResponseEncoder(),
            ByteToMessageHandler(decoder, maximumBufferSize: 2 * S3Limits.headers),
            S3Connection(gateway, on: channel.eventLoop))
    }

    func channelActive(context: ChannelHandlerContext) {
        self.context = context
        gateway.meter.connect(context.channel)?.close(promise: nil)
        remote = context.remoteAddress?.ipAddress ?? ""
        check = context.eventLoop.scheduleRepeatedTask(
            initialDelay: Self.checkInterval, delay: Self.checkInterval
        ) { _ in self.checkProgress() }
    }

    func channelInactive(context: ChannelHandlerContext) {
        guard self.context != nil else { return }
        gateway.meter.disconnect(context.channel)
        check?.cancel()
        (self.context, check, inbox) = (nil, nil, [])
        transfer?.input.failure = Self.truncated
        proceed()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let part = unwrapInboundIn(data)
        guard !isLingering else {
            if case .end = part { context.close(promise: nil) }
            return
        }
        inbox.append(.success(part))
    }

    func channelReadComplete(context: ChannelHandlerContext) { proceed() }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if let event = event as? HTTPListener.PrivateConnection { privacy = event }
        guard case ChannelEvent.inputClosed = event else { return }
        hasInputEnded = true
        proceed()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        let failure: S3Error
        switch error {
        // The rest of an invalid request is discarded, so that the client can read the response.
        case ByteToMessageDecoderError.dataReceivedInErrorState: return
        case HTTPParserError.invalidEOFState: failure = Self.truncated
        case HTTPParserError.headerOverflow, is ByteToMessageDecoderError.PayloadTooLargeError:
            failure = S3Error(
                .headersTooLarge, "A request is limited to 1,024 headers with 16 KiB in all.")
        case let error as HTTPParserError:
            failure = S3Error(.badRequest, "The request is not valid HTTP: \(error).")
        default: return context.close(promise: nil)
        }
        if isLingering { return }
        inbox.append(.failure(failure))
        proceed()
    }

    func read(context: ChannelHandlerContext) {
        wantsRead = true
        readIfPossible()
    }

    private func readIfPossible() {
        let hasRoom = transfer.map { $0.buffered < $0.window } ?? true
        guard wantsRead, isLingering || inbox.isEmpty && hasRoom else { return }
        wantsRead = false
        context?.read()
    }

    /// Takes what has arrived, and starts the next step if it can run.
    private func proceed() {
        while let item = inbox.first, transfer?.input.isComplete != true {
            inbox.removeFirst()
            accept(item)
        }
        if let transfer {
            if hasInputEnded, !transfer.input.isComplete, transfer.input.failure == nil {
                transfer.input.failure = Self.truncated
            }
            schedule(transfer)
        } else if hasInputEnded {
            context?.close(promise: nil)
        }
        readIfPossible()
    }

    private func accept(_ item: Result<HTTPServerRequestPart, S3Error>) {
        lastProgress = BootClock.now()
        switch item {
        case .success(.head(let head)):
            begin(Result { () throws(S3Error) in try parse(head) }, head)
        case .success(.body(let buffer)):
            guard let transfer else { return }
            transfer.entry.received += UInt64(buffer.readableBytes)
            transfer.expectsContinue = false
            if case .end? = transfer.next { return }
            transfer.input.buffers.append(buffer)
            transfer.buffered += buffer.readableBytes + Self.bufferOverhead
        case .success(.end(let trailer)):
            transfer?.input.isComplete = true
            if trailer?.isEmpty == false {
                transfer?.input.failure = .unsupported("An HTTP trailer")
            }
        case .failure(let error):
            if transfer == nil { begin(.failure(error), nil) }
            transfer?.input.failure = error
        }
    }

    private func begin(_ request: Result<S3Request, S3Error>, _ head: HTTPRequestHead?) {
        let new = Transfer(Exchange(request, from: remote, in: gateway), head)
        (transfer, new.entry.isSigned) = (new, new.exchange.keyID != nil)
        if !gateway.meter.beginRequest(on: context?.channel, isSigned: new.entry.isSigned) {
            new.exchange.turnAway()
            new.keepsAlive = false
        }
    }

    private func parse(_ head: HTTPRequestHead) throws(S3Error) -> S3Request {
        var request = try S3Request(
            method: head.method.rawValue, target: head.uri,
            headers: head.headers.map { HTTPField($0.lowercased(), $1) }, domain: gateway.domain,
            isLenient: gateway.isLenient)
        guard privacy != nil || gateway.allowsPlain || Admission.isHealthCheck(request) else {
            throw S3Error(.accessDenied, "This cell requires TLS except on loopback; use https://.")
        }
        request.isEncrypted = privacy?.isEncrypted == true
        return request
    }

    private func schedule(_ transfer: Transfer) {
        let input = transfer.input
        switch transfer.next {
        case nil: return
        case .input?:
            guard !input.buffers.isEmpty || input.isComplete || input.failure != nil else { return }
        case .step?:
            guard transfer.writes <= 1 || input.failure != nil else { return }
        case .end?, .disconnect?:
            if transfer.writes == 0 { finish(transfer) }
            return
        }
        (transfer.next, transfer.input.buffers) = (nil, [])
        let (loop, taken) = (eventLoop, transfer.buffered)
        let step: WorkerPool.Job = {
            let output = transfer.exchange.step(input)
            loop.execute { self.apply(output, to: transfer, taken: taken) }
        }
        if transfer.exchange.isImmediate { return step() }
        gateway.workers.submit(for: transfer.exchange.tenant, step)
    }

    private func apply(_ output: Exchange.Output, to transfer: Transfer, taken: Int) {
        lastProgress = BootClock.now()
        transfer.entry.error = output.error
        switch output.next {
        case .input(let window):
            (transfer.window, transfer.buffered) = (window, transfer.buffered - taken)
            sendContinue(transfer)
        case .step(let delay) where delay > .zero:
            eventLoop.scheduleTask(in: .nanoseconds(delay.nanoseconds)) {
                transfer.next = output.next
                self.proceed()
            }
            return
        case .step: break
        case .end: (transfer.buffered, transfer.input.buffers) = (0, [])
        case .disconnect: context?.close(promise: nil)
        }
        write(output, of: transfer)
        transfer.next = output.next
        proceed()
    }

    private func sendContinue(_ transfer: Transfer) {
        guard exchange(&transfer.expectsContinue, with: false) else { return }
        let head = HTTPResponseHead(version: .http1_1, status: .continue)
        context?.writeAndFlush(wrapOutboundOut(.head(head)), promise: nil)
    }

    private func write(_ output: Exchange.Output, of transfer: Transfer) {
        var parts: [HTTPServerResponsePart] = []
        if let response = output.head {
            transfer.entry.status = response.status
            transfer.keepsAlive =
                transfer.keepsAlive && transfer.input.isComplete && transfer.input.failure == nil
                && !gateway.meter.isDraining
            // Without the interim response, botocore misreads the connection's next response.
            if transfer.keepsAlive { sendContinue(transfer) }
            var headers = HTTPHeaders(response.headers.map { ($0.name, $0.value) })
            if !transfer.keepsAlive { headers.add(name: "connection", value: "close") }
            let status = HTTPResponseStatus(statusCode: response.status)
            let version = transfer.head?.version ?? .http1_1
            parts.append(.head(.init(version: version, status: status, headers: headers)))
        }
        if let body = output.body, transfer.head?.method != .HEAD {
            transfer.entry.sent += UInt64(body.readableBytes)
            parts.append(.body(.byteBuffer(body)))
        }
        if case .end = output.next { parts.append(.end(nil)) }
        guard let context, let last = parts.popLast() else { return }
        for part in parts { context.write(wrapOutboundOut(part), promise: nil) }
        transfer.writes += 1
        context.writeAndFlush(wrapOutboundOut(last)).whenComplete { result in
            transfer.writes -= 1
            self.lastProgress = BootClock.now()
            if case .failure = result { self.context?.close(promise: nil) }
            if transfer.next != nil { self.proceed() }
        }
    }

    private func finish(_ transfer: Transfer) {
        self.transfer = nil
        gateway.record(transfer.entry, of: transfer.exchange, from: remote)
        if let context { gateway.meter.noteIdle(context.channel) }
        guard transfer.keepsAlive else {
            (isLingering, inbox) = (true, [])
            if transfer.input.isComplete || hasInputEnded { context?.close(promise: nil) }
            return
        }
        proceed()
    }

    /// Ends a connection whose client has made no progress while it was its turn.
    private func checkProgress() {
        guard let context else { return }
        let pending = (try? context.channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
        if exchange(&unsent, with: pending) != pending { lastProgress = BootClock.now() }
        let limit = transfer?.writes ?? 0 > 0 ? S3Limits.readerPause : S3Limits.silence
        guard BootClock.now() - lastProgress >= limit else { return }
        guard let transfer, transfer.writes == 0 else { return context.close(promise: nil) }
        guard case .input? = transfer.next else { return }
        transfer.input.failure = S3Error(.requestTimeout, "The client sent nothing for 20 seconds.")
        proceed()
    }
}
