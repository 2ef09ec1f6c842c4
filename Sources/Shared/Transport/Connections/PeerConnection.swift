// A connection for ordinary threads. It multiplexes calls over one link by their request IDs.
//
// Invariants:
//  1. Every request that was accepted ends exactly once: with its last reply or with an error.
//  2. An unanswered request has an unknown outcome (S7). Only the error `overloaded` guarantees
//     that nothing was sent.
//  3. At most `Limits.requestsPerConnection` requests and `Limits.unsentBytes` bytes wait (S10).

package import Base
import NIOCore
import Platform
package import Wire

/// A connection to one peer. Safe from any thread; `close` it when it is no longer needed.
package final class PeerConnection: LinkOwner, Sendable {
    private typealias Reply = Result<Frame, TransportError>
    private enum Receiver {
        /// A thread that blocks until it has the last reply.
        case waiter(Waiter<Reply>)
        case closure(
            deadline: Instant, isLast: @Sendable (Frame) -> Bool,
            receive: @Sendable (Result<Frame, TransportError>) -> Void)
    }
    private struct State {
        var receivers: [UInt64: Receiver] = [:]
        var lastRequest: UInt64 = 0
        var outbox: [Frame] = []
        var outboxBytes = 0
        /// A task that sends the outbox is scheduled.
        var isSending = false
        /// A task that expires overdue requests is scheduled.
        var isSweeping = false
        var peer: ProvenPeer?
        var end: TransportError?
    }
    private static let sweepTime = TimeAmount.milliseconds(50)

    private let eventLoop: any EventLoop
    private let state = Locked(State())
    /// Set once, on the loop, before anything is sent.
    private let link: NIOLoopBoundBox<Link?>
    private let opened: @Sendable (Result<PeerConnection, TransportError>) -> Void

    init(
        on eventLoop: any EventLoop,
        opened: @escaping @Sendable (Result<PeerConnection, TransportError>) -> Void
    ) {
        self.eventLoop = eventLoop
        self.opened = opened
        link = NIOLoopBoundBox.makeBoxSendingValue(nil, eventLoop: eventLoop)
    }
    /// Sets the link that is being dialed. It must be called on the event loop.
    func attach(_ link: Link) {
        if state.withLock({ $0.end == nil }) { self.link.value = link }
    }

    /// The peer's identity; nil until the handshake is complete.
    package var peer: PeerIdentity? { state.withLock { $0.peer?.identity } }
    /// The negotiated protocol version.
    package var version: UInt16 {
        state.withLock { $0.peer?.version } ?? Hello.versions.lowerBound
    }
    /// Whether requests can still be made.
    package var isOpen: Bool { state.withLock { $0.end == nil && $0.peer != nil } }
    /// Why the connection has closed; nil until then.
    package var end: TransportError? { state.withLock { $0.end } }

    /// Ends the connection; requests that wait fail with `closed`.
    package func close() {
        eventLoop.execute { self.link.value?.close() }
    }

    /// Assigns a request ID, sends the request and waits for its reply. It polls `isCancelled` at
    /// least every 100 ms. It must not run on an event loop.
    /// Errors: timedOut, closed, refused, cancelled, overloaded.
    package func call(
        _ frame: Frame, timeout: Interval, isCancelled: () -> Bool = { false }
    ) throws(TransportError) -> Frame {
        var reply: Frame?
        try call(frame, timeout: timeout, isCancelled: isCancelled) { frame in
            reply = frame
            return true
        }
        guard let reply else { throw .closed("without a reply") }
        return reply
    }
    /// Like `call`, for a request with several replies. It passes each reply to `receive` on the
    /// calling thread, until that returns true.
    package func call(
        _ frame: Frame, timeout: Interval, isCancelled: () -> Bool = { false },
        receive: (Frame) -> Bool
    ) throws(TransportError) {
        let waiter = Waiter<Reply>()
        let deadline = monotonicNow() + timeout
        let request = try enqueue(frame, .waiter(waiter))
        defer { state.withLock { _ = $0.receivers.removeValue(forKey: request) } }
        while true {
            let reply = try waiter.next(deadline: deadline, isCancelled: isCancelled)
            if receive(try reply.get()) { return }
        }
    }
    /// Sends a request without waiting. `receive` gets each reply up to the one that satisfies
    /// `isLast`, or an error. It runs on the event loop, and must not block. If nothing was sent,
    /// it gets the error at once, on the calling thread. A request that is not urgent is sent with
    /// the next one, or after 50 ms. The errors are those of `call`, except `cancelled`.
    package func start(
        _ frame: Frame, timeout: Interval, isUrgent: Bool = true,
        isLast: @escaping @Sendable (Frame) -> Bool = { _ in true },
        receive: @escaping @Sendable (Result<Frame, TransportError>) -> Void
    ) {
        let deadline = monotonicNow() + timeout
        do throws(TransportError) {
            _ = try enqueue(
                frame, .closure(deadline: deadline, isLast: isLast, receive: receive),
                isUrgent: isUrgent)
        } catch {
            receive(.failure(error))
        }
    }

    private func enqueue(
        _ frame: Frame, _ receiver: Receiver, isUrgent: Bool = true
    ) throws(TransportError) -> UInt64 {
        if let problem = frame.sizeProblem { throw .refused(.badFrame, problem) }
        var frame = frame
        var mustSend = false
        var mustSweep = false
        let result: Result<UInt64, TransportError> = state.withLock { state in
            if let end = state.end { return .failure(end) }
            guard state.receivers.count < Limits.requestsPerConnection,
                state.outboxBytes < Limits.unsentBytes
            else { return .failure(.overloaded) }
            state.lastRequest += 1
            frame.request = state.lastRequest
            state.receivers[frame.request] = receiver
            state.outbox.append(frame)
            state.outboxBytes += frame.bodyLength
            mustSend = isUrgent && !state.isSending
            state.isSending = state.isSending || isUrgent
            if case .closure = receiver, !state.isSweeping {
                mustSweep = true
                state.isSweeping = true
            }
            return .success(frame.request)
        }
        let request = try result.get()
        if mustSend { eventLoop.execute { self.sendOutbox() } }
        if mustSweep { scheduleSweep() }
        return request
    }

    // The remaining functions run on the event loop.

    private func sendOutbox() {
        guard let link = link.value else { return }
        // While the peer does not read, frames stay in the outbox, which is bounded.
        guard link.unsentBytes < Limits.unsentBytes / 8 else {
            eventLoop.scheduleTask(in: .milliseconds(1)) { self.sendOutbox() }
            return
        }
        let frames = state.withLock { state in
            state.isSending = false
            state.outboxBytes = 0
            defer { state.outbox = [] }
            return state.outbox
        }
        for frame in frames { link.send(frame) }
        link.flush()
    }

    private func scheduleSweep() {
        eventLoop.scheduleTask(in: Self.sweepTime) { self.sweep() }
    }
    private func sweep() {
        let now = monotonicNow()
        var late: [Receiver] = []
        let goesOn = state.withLock { state in
            var goesOn = false
            for (request, receiver) in state.receivers {
                guard case .closure(let deadline, _, _) = receiver else { continue }
                if deadline <= now {
                    late.append(receiver)
                    state.receivers[request] = nil
                } else {
                    goesOn = true
                }
            }
            state.isSweeping = goesOn
            return goesOn
        }
        sendOutbox()
        for receiver in late { deliver(.failure(.timedOut), to: receiver) }
        if goesOn { scheduleSweep() }
    }

    private func deliver(_ reply: Reply, to receiver: Receiver) {
        switch receiver {
        case .waiter(let waiter): waiter.add(reply)
        case .closure(_, _, let receive): receive(reply)
        }
    }

    package func linkOpened(_ link: Link) {
        state.withLock { $0.peer = link.peer }
        opened(.success(self))
    }
    /// Delivers a reply to its caller. Drops it if the request has already ended.
    package func linkReceived(_ frame: Frame, on link: Link) {
        let receiver: Receiver? = state.withLock { state in
            guard let receiver = state.receivers[frame.request] else { return nil }
            if case .closure(_, let isLast, _) = receiver, isLast(frame) {
                state.receivers[frame.request] = nil
            }
            return receiver
        }
        if let receiver { deliver(.success(frame), to: receiver) }
    }
    /// Fails all pending requests.
    package func linkClosed(_ link: Link, because error: TransportError) {
        self.link.value = nil
        let (wasOpen, receivers) = state.withLock { state in
            state.end = error
            state.outbox = []
            defer { state.receivers = [:] }
            return (state.peer != nil, state.receivers)
        }
        if !wasOpen { opened(.failure(error)) }
        for (_, receiver) in receivers { deliver(.failure(error), to: receiver) }
    }
}
