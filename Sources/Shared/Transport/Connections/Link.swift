// One connection on its event loop: frames, handshake, deadlines.
//
//  phase        event                     next
//  waiting      connected                 handshake (the caller sends its hello)
//  handshake    the caller is welcomed    open; the owner gets `linkOpened`
//  handshake    the caller is proven      proven; the owner gets `admit`
//  proven       the owner admits it       open; the owner gets `linkOpened`
//  either       2 s passed                closed
//  any          bad frame, refusal        leaving: notifies the peer, and ignores further input
//  any          closed by this side       leaving, until TLS has shut down
//  leaving      0.5 s passed              closed
//  any          the socket is gone        closed; the owner gets `linkClosed`, once
//
// Invariants:
//  1. A link is confined to its event loop, which makes it Sendable.
//  2. The owner receives frames only while the link is open, and in the order of sending.
//  3. `linkClosed` is the last call that the owner receives.
//  4. No access to an unchecked field calls the owner or the channel, so two cannot overlap.

import Base
import Glibc
import Logging
package import NIOCore
import NIOPosix
import NIOSSL
import Synchronization
package import Wire

/// The user of a link. All calls are made on the link's event loop.
package protocol LinkOwner: AnyObject, Sendable {
    /// A caller is authenticated. The owner must call `link.decide`, now or later.
    func admit(_ peer: ProvenPeer, on link: Link)
    /// The handshake is complete, and `link.peer` is set.
    func linkOpened(_ link: Link)
    func linkReceived(_ frame: Frame, on link: Link)
    /// `unsentBytes` has fallen by `count`.
    func linkSent(_ count: Int, on link: Link)
    /// The link has closed, possibly before it was open. Frames that were sent may be lost.
    func linkClosed(_ link: Link, because error: TransportError)
}

extension LinkOwner {
    package func admit(_ peer: ProvenPeer, on link: Link) { link.decide(refusal: nil) }
    package func linkSent(_ count: Int, on link: Link) {}
}

/// One connection; see the table above.
package final class Link: ChannelInboundHandler, @unchecked Sendable {
    package typealias InboundIn = ByteBuffer

    private enum Phase {
        case waiting
        indirect case calling(CallerHandshake)
        indirect case listening(ListenerHandshake)
        indirect case proven(ProvenPeer)
        case open
        case leaving
        case closed
    }
    private static let handshakeTime = TimeAmount.nanoseconds(Limits.connectTimeout.nanoseconds)
    private static let leavingTime = TimeAmount.milliseconds(500)
    private static var trackedBatch: Int { 32 << 10 }

    package let eventLoop: any EventLoop
    /// The dialed address, or that of the caller, for messages.
    package let name: String
    /// Set when the link is open.
    package private(set) var peer: ProvenPeer?
    /// Bytes that were given to `send` and have not reached the kernel, plus up to
    /// `trackedBatch` that may have.
    package var unsentBytes: Int { unsent }
    /// The IP address of the other end, or "unix".
    package var remoteHost: String { context?.remoteAddress?.hostAddress ?? "unix" }
    /// The time of the last read.
    @exclusivity(unchecked) package private(set) var lastRead = NIODeadline.now()
    /// Whether reading is paused for backpressure. A pause must not last much longer than a second,
    /// because unread bytes count toward the peer's TCP_USER_TIMEOUT.
    package private(set) var isPaused = false
    /// The owner's identifier for the link.
    package var tag: ConnectionID {
        get { ownerTag }
        set { ownerTag = newValue }
    }
    /// Called if the link closes before it was open.
    var onFailedHandshake: (() -> Void)?

    private let counters: TransportCounters
    /// The link uses TLS.
    private let isSecure: Bool
    @exclusivity(unchecked) private var owner: (any LinkOwner)?
    @exclusivity(unchecked) private var phase = Phase.waiting
    private var opening: Phase
    private var context: ChannelHandlerContext?
    private let parser = FrameParser()
    @exclusivity(unchecked) private var queue: SendQueue
    // Other modules would ignore the attribute, so they reach these three through accessors.
    @exclusivity(unchecked) private var unsent = 0
    @exclusivity(unchecked) private var ownerTag = ConnectionID(rawValue: 0)
    @exclusivity(unchecked) private var awaitsFlush = false
    @exclusivity(unchecked) private var isWriting = false
    /// The bytes that were written since the last write with a promise.
    @exclusivity(unchecked) private var untrackedBytes = 0
    private var error: TransportError?
    /// The key that authenticated the link.
    @exclusivity(unchecked) private var pass: KeyRing.Pass?
    /// When `delayAcknowledgements` next sets the socket option; never on a Unix socket.
    private var nextAcknowledgementDelay = NIODeadline.distantFuture
    private var nextOversizeLog = NIODeadline.distantPast

    private init(
        _ opening: Phase, isSecure: Bool, name: String, owner: any LinkOwner,
        counters: TransportCounters, on eventLoop: any EventLoop
    ) {
        self.opening = opening
        self.isSecure = isSecure
        self.name = name
        self.owner = owner
        self.counters = counters
        self.eventLoop = eventLoop
        queue = SendQueue(isPaced: isSecure)
    }
    /// The side that dialed.
    static func calling(
        _ handshake: CallerHandshake, isSecure: Bool, name: String, owner: any LinkOwner,
        counters: TransportCounters, on eventLoop: any EventLoop
    ) -> Link {
        Link(
            .calling(handshake), isSecure: isSecure, name: name, owner: owner, counters: counters,
            on: eventLoop)
    }
    /// The side that was dialed.
    static func listening(
        _ handshake: ListenerHandshake, isSecure: Bool, name: String, owner: any LinkOwner,
        counters: TransportCounters, on eventLoop: any EventLoop
    ) -> Link {
        Link(
            .listening(handshake), isSecure: isSecure, name: name, owner: owner, counters: counters,
            on: eventLoop)
    }

    /// Whether frames can be sent.
    package var isOpen: Bool { if case .open = phase { true } else { false } }
    /// Whether the owner has received `linkClosed`.
    var isClosed: Bool { if case .closed = phase { true } else { false } }

    /// Welcomes an authenticated caller, or refuses it. Does nothing if it has left meanwhile.
    package func decide(refusal: Refused?) {
        guard case .proven(let peer) = phase else { return }
        if let refusal { return follow(.refuse(refusal)) }
        reply(Welcome().frame())
        // A failed write closes the link at once.
        if case .proven = phase { follow(.done(peer)) }
    }

    /// Queues a frame for the next `flush`. The frame is dropped unless the link is open. An
    /// oversized frame is dropped and logged, and the link stays open for other messages.
    package func send(_ frame: Frame) {
        guard isOpen else { return }
        guard let problem = frame.sizeProblem else { return gather(frame) }
        counters.badFrames.add(1, ordering: .relaxed)
        guard NIODeadline.now() >= nextOversizeLog else { return }
        nextOversizeLog = .now() + .seconds(10)
        Logger(label: "transport").error("not sent to \(name): \(problem)")
    }
    /// Ends an open link whose cell key has left the key file. Returns whether it did.
    @discardableResult
    package func closeIfKeyRetired() -> Bool {
        guard isOpen, pass?.isGood() == false else { return false }
        refuse(Refused(reason: .wrongKey, text: "the cell key has changed"))
        return true
    }
    /// Stops or starts reading from the peer.
    package func pause(_ isPaused: Bool) {
        guard isPaused != self.isPaused, let context else { return }
        self.isPaused = isPaused
        // Fails only on a channel that is closed, and then nothing is read anyway.
        try? context.channel.syncOptions?.setOption(.autoRead, value: !isPaused)
    }
    /// Lets TCP acknowledge several frames at once. It does so by itself only on a connection that
    /// carries replies, and a server replies to another server on a connection of its own. Linux
    /// resets the option after 40 ms of silence, so the owner calls this for each frame.
    package func delayAcknowledgements() {
        guard lastRead >= nextAcknowledgementDelay else { return }
        nextAcknowledgementDelay = lastRead + .milliseconds(20)
        // This fails only on a closed channel.
        try? context?.channel.syncOptions?.setOption(.tcpOption(Self.quickAck), value: 0)
    }
    /// Closes the link. The owner then receives `linkClosed`.
    package func close(because error: TransportError = .closed("by this side")) {
        if self.error == nil { self.error = error }
        if let context {
            phase = .leaving
            queue.stopPacing()
            flush()
            context.close(promise: nil)
        } else {
            finish()
        }
    }
    /// Sends the reason to the peer, and closes the link.
    package func refuse(_ refusal: Refused) {
        guard let context, error == nil else { return close() }
        error = .refused(refusal.reason, refusal.text)
        phase = .leaving
        gather(refusal.frame())
        queue.stopPacing()
        flush()
        // With unread bytes from the peer, an immediate close would reset the connection. The reset
        // could overtake the refusal.
        context.close(mode: .output, promise: nil)
        eventLoop.scheduleTask(in: Self.leavingTime) { self.context?.close(promise: nil) }
    }

    private func gather(_ frame: Frame) {
        unsent += Frame.headerSize + frame.bodyLength
        queue.append(frame)
    }
    /// Notes that the owner will call `flush`. Returns false if it has already said so.
    package func expectFlush() -> Bool { !exchange(&awaitsFlush, with: true) }
    /// Sends the queued frames.
    package func flush() {
        awaitsFlush = false
        // A batch usually completes within its write. The loop then continues without recursion.
        guard !exchange(&isWriting, with: true) else { return }
        defer { isWriting = false }
        while let context, queue.beginBatch() {
            var count = 0
            var next = queue.take(counting: &count)
            while !next.isLast {
                context.write(NIOAny(next.buffer), promise: nil)
                next = queue.take(counting: &count)
            }
            counters.sent.add(UInt64(count), ordering: .relaxed)
            // A promise costs as much as a small write. Writes complete in order, so a later
            // promise accounts for this one.
            count += exchange(&untrackedBytes, with: 0)
            guard count >= Self.trackedBatch else {
                untrackedBytes = count
                queue.finishBatch()
                context.writeAndFlush(NIOAny(next.buffer), promise: nil)
                continue
            }
            let promise = eventLoop.makePromise(of: Void.self)
            // A failed write also closes the channel, which tells the owner.
            promise.futureResult.whenComplete { [count] _ in
                self.unsent -= count
                self.queue.finishBatch()
                self.owner?.linkSent(count, on: self)
                self.flush()
            }
            context.writeAndFlush(NIOAny(next.buffer), promise: promise)
        }
    }

    /// The connection could not be made.
    func failed(_ error: TransportError) {
        if self.error == nil { self.error = error }
        finish()
    }
    private func finish() {
        if case .closed = phase { return }
        phase = .closed
        context = nil
        if peer == nil { onFailedHandshake?() }
        let owner = owner
        self.owner = nil
        owner?.linkClosed(self, because: error ?? .closed("by the peer"))
    }
}

// MARK: Events from SwiftNIO
extension Link {
    package func handlerAdded(context: ChannelHandlerContext) { self.context = context }
    package func handlerRemoved(context: ChannelHandlerContext) {
        // If the connection was never established, `failed` closes the link with the reason.
        if case (.waiting, .calling, nil) = (phase, opening, error) {
            self.context = nil
        } else {
            finish()
        }
    }

    package func channelActive(context: ChannelHandlerContext) {
        guard case .waiting = phase, error == nil else { return close() }
        phase = opening
        prepareSocket(context.channel)
        if case .calling(let handshake) = phase { reply(handshake.opening) }
        eventLoop.scheduleTask(in: Self.handshakeTime) { self.endSlowHandshake() }
        context.fireChannelActive()
    }
    /// Enlarges a Unix socket's buffer to several data frames, so that each wake-up moves more. The
    /// default holds less than two. Without TLS, reads go directly into the parser's buffers.
    private func prepareSocket(_ channel: any Channel) {
        guard let options = channel.syncOptions else { return }
        let isLocal = [channel.localAddress, channel.remoteAddress].contains {
            $0?.protocol == .unix
        }
        // These calls fail only on a closed channel. The kernel sizes TCP's buffers itself.
        if isLocal {
            try? options.setOption(.socketOption(.so_sndbuf), value: Self.socketBytes)
        } else {
            try? options.setOption(.tcpOption(Self.userTimeout), value: Self.unheardTime)
            nextAcknowledgementDelay = .distantPast
        }
        // Ciphertext cannot be read into the parser's buffers.
        if isSecure {
            try? options.setOption(.recvAllocator, value: Self.encryptedReads)
            try? channel.pipeline.syncOperations.addHandler(CiphertextSlicer(), position: .first)
        } else {
            try? options.setOption(.recvAllocator, value: parser)
        }
        try? options.setOption(.maxMessagesPerRead, value: Self.readsPerTurn)
    }
    private static var socketBytes: SocketOptionValue { 1 << 20 }
    private static let userTimeout = NIOBSDSocket.Option(rawValue: TCP_USER_TIMEOUT)
    private static let quickAck = NIOBSDSocket.Option(rawValue: TCP_QUICKACK)
    private static let unheardTime = SocketOptionValue(
        Limits.unheardTime.nanoseconds / 1_000_000)
    private static var readsPerTurn: UInt { 16 }
    private static var encryptedReads: AdaptiveRecvByteBufferAllocator {
        AdaptiveRecvByteBufferAllocator(minimum: 2 << 10, initial: 16 << 10, maximum: 256 << 10)
    }

    package func channelInactive(context: ChannelHandlerContext) {
        if error == nil, parser.isInFrame { counters.badFrames.add(1, ordering: .relaxed) }
        finish()
        context.fireChannelInactive()
    }
    package func errorCaught(context: ChannelHandlerContext, error: any Error) {
        close(because: (error as? NIOSSLError)?.failure ?? .closed(describe(error)))
    }

    package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        var buffer = unwrapInboundIn(data)
        lastRead = .now()
        counters.received.add(UInt64(buffer.readableBytes), ordering: .relaxed)
        if closeIfKeyRetired() { return }
        do throws(DecodeError) {
            while isListening, buffer.readableBytes > 0, let frame = try parser.next(&buffer) {
                try receive(frame)
            }
        } catch {
            counters.badFrames.add(1, ordering: .relaxed)
            refuse(Refused(reason: .badFrame, text: "\(error)"))
        }
    }

    private var isListening: Bool {
        switch phase {
        case .calling, .listening, .proven, .open: true
        case .waiting, .leaving, .closed: false
        }
    }

    private func receive(_ frame: Frame) throws(DecodeError) {
        switch phase {
        case .calling(var handshake):
            let step = try handshake.receive(frame)
            phase = .calling(handshake)
            follow(step)
        case .listening(var handshake):
            let step = try handshake.receive(frame)
            phase = .listening(handshake)
            follow(step)
        case .proven:
            throw .invalid(field: "frame kind", value: UInt64(frame.kind.rawValue))
        case .open:
            switch frame.kind {
            case .hello, .challenge, .proof, .welcome:
                throw .invalid(field: "frame kind", value: UInt64(frame.kind.rawValue))
            case .refused:
                let refusal = try Refused(frame)
                close(because: .refused(refusal.reason, refusal.text))
            default:
                owner?.linkReceived(frame, on: self)
            }
        case .waiting, .leaving, .closed:
            break
        }
    }

    private func follow(_ step: HandshakeStep) {
        switch step {
        case .send(let frame):
            reply(frame)
        case .proven(let peer):
            if case .listening(let handshake) = phase { pass = handshake.pass }
            phase = .proven(peer)
            owner?.admit(peer, on: self)
        case .done(let peer):
            if case .calling(let handshake) = phase { pass = handshake.pass }
            self.peer = peer
            parser.headBound = Limits.frameHead
            phase = .open
            owner?.linkOpened(self)
        case .refuse(let refusal):
            counters.refusedHandshakes.add(1, ordering: .relaxed)
            if refusal.reason == .badFrame { counters.badFrames.add(1, ordering: .relaxed) }
            refuse(refusal)
        case .refused(let refusal):
            close(because: .refused(refusal.reason, refusal.text))
        }
    }
    private func reply(_ frame: Frame) {
        gather(frame)
        flush()
    }

    private func endSlowHandshake() {
        switch phase {
        case .calling, .listening, .proven:
            counters.refusedHandshakes.add(1, ordering: .relaxed)
            close(because: .silent(address: name, time: Limits.connectTimeout))
        case .waiting, .open, .leaving, .closed:
            break
        }
    }
}

extension Frame {
    /// Why no peer would accept this frame; nil if it is within the limits.
    package var sizeProblem: String? {
        guard head.count > Limits.frameHead || payloadLength > Limits.framePayload else {
            return nil
        }
        return "a \(kind) message of \(bodyLength) bytes exceeds the frame size limit"
    }
}

/// The system's description of an error, for messages.
func describe(_ error: any Error) -> String {
    switch error {
    case let error as IOError: String(cString: strerror(error.errnoCode))
    case ChannelError.connectTimeout: "no answer"
    default: "\(error)"
    }
}
