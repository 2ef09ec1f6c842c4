// Connections to chunk servers. They are opened on first use and closed when idle; a request waits
// while all connections are in use. No call blocks.
//
// Invariants:
//  1. Every request ends exactly once: with its last reply or with an error.
//  2. Reads and writes have separate connections, so that neither waits behind the other.
//  3. A connection with a pending request is never closed. Closing an idle one loses nothing:
//     permits and sequence numbers are part of each request, and no server becomes a suspect.
//  4. Callbacks and the connector run without the lock.

package import Base
package import ClientPure
import Platform
package import Transport
package import Wire

/// Sends requests to chunk servers. Safe on any thread, including event loops.
package final class ConnectionPool: Sendable {
    package enum Purpose: Hashable { case reading, writing }
    package typealias Receive = @Sendable (Result<Frame, TransportError>) -> Void

    private struct Key: Hashable {
        let server: ServerID
        let address: PeerAddress
        let purpose: Purpose

        /// An address rarely changes, and is slow to hash.
        func hash(into hasher: inout Hasher) { hasher.combine(server) }
    }
    private struct Request {
        let id: UInt64
        let frame: Frame
        let timeouts: RequestTimeouts
        let isMeasured: Bool
        let isUrgent: Bool
    }
    /// The state of one connection, guarded by the pool's lock.
    private final class Channel: @unchecked Sendable {
        enum Phase {
            case waitingForSlot, connecting
            case open(any ServerConnection)
        }
        let id: UInt64
        let key: Key
        var phase = Phase.waitingForSlot
        var receivers: [UInt64: Receive] = [:]
        /// The requests that wait for the connection.
        var unsent: [Request] = []
        var watch = RequestWatch()

        init(id: UInt64, key: Key) { (self.id, self.key) = (id, key) }
    }
    /// Work that follows a change of the state.
    private enum Step {
        case connect(Channel)
        case send(Request, Channel, any ServerConnection)
        case probe(Channel, any ServerConnection)
        case close(any ServerConnection)
        case deliver(Result<Frame, TransportError>, to: Receive)
    }
    private struct State {
        var slots: ConnectionSlots
        var byKey: [Key: Channel] = [:]
        var byID: [UInt64: Channel] = [:]
        /// The channels that may have requests to watch.
        var watched: Set<UInt64> = []
        var lastID: UInt64 = 0
        var isTimerStarted = false
        var isClosed = false
    }
    /// A reply is awaited for longer than any request waits, because it measures the disk.
    private static let transportTimeout = RequestWatch.longestTimeout + .seconds(4)
    /// Servers of all releases refuse an empty read as invalid, without using their disk.
    private static let probe = Frame(kind: .readRequest, head: [])

    private let connector: any ServerConnector
    package let reachability: Reachability
    private let state: Monitor<State>
    private let timer = BackgroundThreads()

    package init(connector: any ServerConnector, reachability: Reachability) {
        self.connector = connector
        self.reachability = reachability
        state = Monitor(State(slots: ConnectionSlots(capacity: connector.connectionLimit)))
    }

    /// Sends a request to the server of a disk; `receive` gets each reply up to the last, or an
    /// error, on any thread. The latency of a request that `isMeasured` counts for the disk.
    /// Unless it `isUrgent`, the request leaves with the next one to that server.
    package func start(
        _ frame: Frame, to location: DiskLocation, for purpose: Purpose,
        _ timeouts: RequestTimeouts, isMeasured: Bool = true,
        isUrgent: Bool = true, receive: @escaping Receive
    ) {
        let key = Key(server: location.server, address: location.address, purpose: purpose)
        let now = BootClock.now()
        let receive: Receive = { [reachability] result in
            if case .failure(let error) = result, error != .overloaded {
                reachability.suspect(location)
            }
            if (try? result.get()).map({ ReadReply.isLast($0) }) ?? true {
                SlowRequests.note(frame, to: location.address, since: now)
            }
            receive(result)
        }
        var needsTimer = false
        change(at: now) { state in
            if state.isClosed { return [.deliver(.failure(.closed("by this side")), to: receive)] }
            needsTimer = !exchange(&state.isTimerStarted, with: true)
            state.lastID += 1
            let request = Request(
                id: state.lastID, frame: frame, timeouts: timeouts, isMeasured: isMeasured,
                isUrgent: isUrgent)
            let channel = Self.channel(key, &state)
            channel.receivers[request.id] = receive
            return Self.submit(request, to: channel, &state, now)
        }
        guard needsTimer else { return }
        let isStarted = timer.start("timeouts") { [self] in
            while timer.pause(.untilPoll) { checkTimeouts() }
        }
        // The next request tries again. Until then, only the transport's own timeout applies.
        if !isStarted { state.withLock { $0.isTimerStarted = false } }
    }

    /// The recent latency of reads from a disk; zero if it is not known.
    package func readLatency(of location: DiskLocation) -> Interval {
        let key = Key(server: location.server, address: location.address, purpose: .reading)
        return state.withLock { $0.byKey[key]?.watch.latency }?.estimate(at: BootClock.now())
            ?? .zero
    }

    /// Ends every connection and every request.
    package func close() {
        let steps = state.withLock { state -> [Step] in
            state.isClosed = true
            return state.byID.sorted { $0.key < $1.key }.flatMap {
                Self.remove($0.value, .closed("by this side"), &state)
            }
        }
        for step in steps { perform(step) }
        timer.close()
    }

    // MARK: Under the lock

    private static func channel(_ key: Key, _ state: inout State) -> Channel {
        if let channel = state.byKey[key] { return channel }
        let channel = Channel(id: state.lastID, key: key)
        state.byKey[key] = channel
        state.byID[channel.id] = channel
        state.slots.request(channel.id)
        return channel
    }

    private static func submit(
        _ request: Request, to channel: Channel, _ state: inout State, _ now: Instant
    ) -> [Step] {
        state.slots.markBusy(channel.id)
        switch channel.phase {
        case .open(let connection) where connection.isOpen:
            watch(request, channel, &state, now)
            return [.send(request, channel, connection)]
        case .open:
            channel.unsent.append(request)
            return [connect(channel, &state, now)]
        case .connecting:
            if request.timeouts.includesConnect { watch(request, channel, &state, now) }
        case .waitingForSlot: break
        }
        channel.unsent.append(request)
        return []
    }

    private static func watch(
        _ request: Request, _ channel: Channel, _ state: inout State, _ now: Instant
    ) {
        channel.watch.begin(request.id, request.timeouts, at: now)
        state.watched.insert(channel.id)
    }

    private static func connect(_ channel: Channel, _ state: inout State, _ now: Instant) -> Step {
        channel.phase = .connecting
        for request in channel.unsent where request.timeouts.includesConnect {
            watch(request, channel, &state, now)
        }
        return .connect(channel)
    }

    /// Closes a channel, and fails its requests.
    private static func remove(
        _ channel: Channel, _ error: TransportError, _ state: inout State
    ) -> [Step] {
        state.byKey[channel.key] = nil
        state.byID[channel.id] = nil
        state.slots.remove(channel.id)
        let failed = exchange(&channel.receivers, with: [:]).sorted { $0.key < $1.key }
        var steps = failed.map { Step.deliver(.failure(error), to: $0.value) }
        if case .open(let connection) = channel.phase { steps.append(.close(connection)) }
        return steps
    }

    /// Ends a request. Returns nil if it has ended before.
    private static func end(
        _ id: UInt64, of channel: Channel, _ state: inout State, _ now: Instant
    ) -> Receive? {
        guard let receive = channel.receivers.removeValue(forKey: id) else { return nil }
        channel.watch.end(id)
        if channel.receivers.isEmpty, case .open = channel.phase {
            state.slots.markIdle(channel.id, at: now)
        }
        return receive
    }

    // MARK: Events

    /// Changes the state, assigns the slots that this has freed, and performs the resulting steps.
    private func change(at now: Instant, _ body: (inout State) -> [Step]) {
        let steps = state.withLock { state in
            var steps = body(&state)
            while !state.isClosed, let action = state.slots.next(at: now) {
                switch action {
                case .open(let id):
                    if let channel = state.byID[id] {
                        steps.append(Self.connect(channel, &state, now))
                    }
                case .close(let id):
                    if let channel = state.byID[id] {
                        steps += Self.remove(channel, .closed("idle"), &state)
                    }
                }
            }
            return steps
        }
        for step in steps { perform(step) }
    }

    private func perform(_ step: Step) {
        switch step {
        case .connect(let channel):
            // The connection retains this closure, and the channel retains the connection.
            let (id, key) = (channel.id, channel.key)
            connector.open(chunkServer: key.server, at: key.address) { [weak self] in
                self?.connected(id, $0)
            }
        case .send(let request, let channel, let connection):
            let (id, since) = (request.id, request.isMeasured ? BootClock.now() : nil)
            connection.start(
                request.frame, timeout: Self.transportTimeout, isUrgent: request.isUrgent,
                isLast: { ReadReply.isLast($0) },
                receive: { self.receive($0, for: id, sentAt: since, on: channel) })
        case .probe(let channel, let connection):
            connection.start(
                Self.probe, timeout: Limits.requestTimeout, isUrgent: true, isLast: { _ in true },
                receive: { result in
                    guard case .success = result else { return }
                    let now = BootClock.now()
                    self.state.withLock { _ in channel.watch.hear(at: now) }
                })
        case .close(let connection): connection.close()
        case .deliver(let result, let receive): receive(result)
        }
    }

    private func connected(_ id: UInt64, _ result: Result<any ServerConnection, TransportError>) {
        let now = BootClock.now()
        change(at: now) { state in
            guard let channel = state.byID[id] else {
                return (try? result.get()).map { [.close($0)] } ?? []
            }
            switch result {
            case .failure(let error): return Self.remove(channel, error, &state)
            case .success(let connection):
                channel.phase = .open(connection)
                channel.watch.hear(at: now)
                if channel.receivers.isEmpty { state.slots.markIdle(id, at: now) }
                let unsent = exchange(&channel.unsent, with: [])
                for request in unsent where !request.timeouts.includesConnect {
                    Self.watch(request, channel, &state, now)
                }
                return unsent.map { .send($0, channel, connection) }
            }
        }
    }

    private func receive(
        _ result: Result<Frame, TransportError>, for id: UInt64, sentAt: Instant?,
        on channel: Channel
    ) {
        let now = BootClock.now()
        change(at: now) { state in
            var isLast = true
            if case .success(let frame) = result {
                isLast = ReadReply.isLast(frame)
                channel.watch.hear(at: now, sample: isLast ? sentAt.map { now - $0 } : nil)
            }
            let receive = isLast ? Self.end(id, of: channel, &state, now) : channel.receivers[id]
            return receive.map { [.deliver(result, to: $0)] } ?? []
        }
    }

    /// Visits only the channels that had requests since the last call.
    private func checkTimeouts() {
        let now = BootClock.now()
        change(at: now) { state in
            var steps: [Step] = []
            for id in state.watched.sorted() {
                guard let channel = state.byID[id], !channel.receivers.isEmpty else {
                    state.watched.remove(id)
                    continue
                }
                let (late, needsProbe) = channel.watch.check(at: now)
                for request in late {
                    guard let receive = Self.end(request, of: channel, &state, now) else {
                        continue
                    }
                    steps.append(.deliver(.failure(.timedOut), to: receive))
                }
                if !late.isEmpty { channel.unsent.removeAll { channel.receivers[$0.id] == nil } }
                if needsProbe, case .open(let connection) = channel.phase {
                    steps.append(.probe(channel, connection))
                }
            }
            return steps
        }
    }
}
