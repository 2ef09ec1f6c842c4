// A process that uses the cell through the real client (`FileSystem`), with its threads, timeouts
// and retries: only its network and its clock are the world's.

import Base
import Client
import ClientKernel
import ClientSessions
import Node
import Platform
import Transport
import Wire

/// The process; see the head of the file.
final class SimProcess: SimClient, @unchecked Sendable {
    let number: Int
    let world: World
    private let masters: Int
    private(set) var place = 0
    private var planned: [Int: () -> Void] = [:]
    private var plans = 0
    private(set) var threads: SimThreads!
    private(set) var files: FileSystem!
    private(set) var kernelCache: KernelCache!
    private var requests: [UInt64: Request] = [:]
    private var lastRequest: UInt64 = 0
    private(set) var isDead = false
    /// The number of requests sent, by name.
    var sent: [String: Int] = [:]
    /// The longest chain of requests in which each was sent after the reply to the previous one.
    private(set) var roundTrips = 0
    /// The stored bytes in requests and replies.
    var payloadBytes = 0
    /// Faults of a story: a change to each request, and the messages that never arrive.
    var rewrite: (Frame) -> Frame = { $0 }
    var losesRequest: (Frame) -> Bool = { _ in false }
    var losesReply: (Frame) -> Bool = { _ in false }
    /// The number of writes to the network in which a real connection would send the read requests.
    var readBatches = 0
    /// The nodes for which a real connection would still hold read requests back.
    fileprivate(set) var delayedReads: Set<Int> = []

    /// A request on its way.
    private struct Request {
        let connection: SimConnection
        /// Its place in the chain of `roundTrips`.
        let round: Int
        let isLast: @Sendable (Frame) -> Bool
        let receive: @Sendable (Result<Frame, TransportError>) -> Void
    }

    init(
        number: Int, world: World, masters: [MasterMember], options: ClientOptions,
        keyID: UInt64? = nil,
        random: inout SeededRandom
    ) {
        self.number = number
        self.world = world
        self.masters = masters.count
        place = world.attach(self, at: number)
        world.keyIDs[place] = keyID
        threads = SimThreads(world: world, random: &random) { [unowned self] delay, body in
            plan(after: delay, body)
        }
        let targets = masters.map { MasterTarget(id: $0.id, address: $0.address) }
        asHost {
            files = FileSystem(
                masters: targets, options: options,
                connector: SimConnector(process: self, isRestricted: keyID != nil))
            kernelCache = KernelCache(files)
        }
    }

    /// Runs something as one of the client's event loops would.
    private func asHost(_ body: () -> Void) {
        Host.current = threads
        body()
        Host.current = nil
    }

    /// Starts a thread of the program.
    func start(_ body: @escaping @Sendable () -> Void) { _ = threads.start(body) }
    /// The process is killed.
    func die() {
        isDead = true
        planned = [:]
        requests = [:]
    }
    func end() {
        die()
        threads.abandon()
        (files, kernelCache) = (nil, nil)
    }

    // MARK: Time

    fileprivate func plan(after delay: Interval, _ body: @escaping () -> Void) {
        guard !isDead else { return }
        plans += 1
        planned[plans] = body
        world.plan(timer: plans, client: place, after: delay)
    }
    func timer(_ token: Int) {
        guard let body = planned.removeValue(forKey: token) else { return }
        asHost(body)
    }

    // MARK: Network

    /// Where the server of an address is.
    fileprivate func node(_ address: PeerAddress) -> Int? {
        guard let number = Int(address.network.dropFirst()) else { return nil }
        return address.network.first == "m" ? number - 1 : masters + number
    }
    fileprivate func identity(of node: Int) -> PeerIdentity {
        switch world.nodes[node].peer {
        case .master(let id):
            PeerIdentity(cell: ReplicasScenario.cell, role: .master, node: UInt64(id.rawValue))
        case .server(let id):
            PeerIdentity(cell: ReplicasScenario.cell, role: .chunkServer, node: id.rawValue)
        case .client: preconditionFailure("a client listens")
        }
    }
    fileprivate func isReachable(_ node: Int) -> Bool {
        !world.network[place, node].isBlocked && !world.network[node, place].isBlocked
    }
    fileprivate func isUp(_ node: Int) -> Bool { world.nodes[node].isUp }

    fileprivate func send(
        _ frame: Frame, on connection: SimConnection, timeout: Interval,
        isLast: @escaping @Sendable (Frame) -> Bool,
        receive: @escaping @Sendable (Result<Frame, TransportError>) -> Void
    ) {
        lastRequest += 1
        sent[RequestNames.all[RequestNames.number(of: frame)], default: 0] += 1
        var frame = rewrite(frame)
        payloadBytes += frame.payloadLength
        frame.request = lastRequest
        requests[lastRequest] = Request(
            connection: connection, round: roundTrips + 1, isLast: isLast, receive: receive)
        let request = lastRequest
        plan(after: timeout) { [unowned self] in
            requests.removeValue(forKey: request)?.receive(.failure(.timedOut))
        }
        if !losesRequest(frame) { world.send(frame, fromClient: place, to: connection.node) }
    }
    func received(_ frame: Frame, from node: Int) {
        guard let request = requests[frame.request], request.connection.node == node else { return }
        if losesReply(frame) { return }
        roundTrips = max(roundTrips, request.round)
        payloadBytes += frame.payloadLength
        if request.isLast(frame) { requests[frame.request] = nil }
        asHost { request.receive(.success(frame)) }
    }
    func disconnected(from node: Int) { asHost { close { $0.node == node } } }
    fileprivate func close(_ isMeant: (SimConnection) -> Bool) {
        let lost = requests.filter { isMeant($0.value.connection) }.sorted { $0.key < $1.key }
        for (number, request) in lost {
            request.connection.isOpen = false
            requests[number] = nil
        }
        for (_, request) in lost { request.receive(.failure(.closed("by the simulation"))) }
    }
}

/// A way from a process to one server.
private final class SimConnection: ServerConnection, @unchecked Sendable {
    private let process: SimProcess
    let node: Int
    private let run: UInt32
    var isOpen: Bool {
        get { !isClosed && process.world.nodes[node].run == run }
        set { isClosed = !newValue }
    }
    private var isClosed = false
    var version: UInt16 { Release.current.version }

    init(_ process: SimProcess, _ node: Int) {
        self.process = process
        self.node = node
        run = process.world.nodes[node].run
    }
    func close() {
        isClosed = true
        process.close { $0 === self }
    }
    func start(
        _ frame: Frame, timeout: Interval, isUrgent: Bool,
        isLast: @escaping @Sendable (Frame) -> Bool,
        receive: @escaping @Sendable (Result<Frame, TransportError>) -> Void
    ) {
        guard isOpen else { return receive(.failure(.closed("before"))) }
        if frame.kind == .readRequest, isUrgent {
            process.readBatches += 1
            process.delayedReads.remove(node)
        } else if frame.kind == .readRequest {
            process.delayedReads.insert(node)
        }
        process.send(frame, on: self, timeout: timeout, isLast: isLast, receive: receive)
    }
    func call(
        _ frame: Frame, timeout: Interval, isCancelled: () -> Bool
    ) throws(TransportError) -> Frame {
        try process.threads.wait(isCancelled) { done in
            start(frame, timeout: timeout, isUrgent: true, isLast: { _ in true }, receive: done)
        }
    }
}

/// How a process gets its connections.
private struct SimConnector: ServerConnector, @unchecked Sendable {
    unowned let process: SimProcess
    let isRestricted: Bool
    var keyFingerprints: [UInt64] { [] }

    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void
    ) {
        guard let node = process.node(address) else {
            return result(.failure(.unreachable(address: address.network, reason: "unknown")))
        }
        let isReachable = process.isReachable(node)
        process.plan(after: isReachable ? .microseconds(300) : Limits.connectTimeout) {
            guard isReachable else {
                return result(
                    .failure(.silent(address: address.network, time: Limits.connectTimeout)))
            }
            guard process.isUp(node), expects(process.identity(of: node)) else {
                return result(.failure(.unreachable(address: address.network, reason: "down")))
            }
            result(.success(SimConnection(process, node)))
        }
    }
    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        isCancelled: () -> Bool
    ) throws(TransportError) -> any ServerConnection {
        try process.threads.wait(isCancelled) { open(address, expects: expects, result: $0) }
    }
    func shutDown() {}
}

extension SimThreads {
    /// What an event loop brings, for a thread that waits for it.
    private final class Answer<Value>: @unchecked Sendable {
        var result: Result<Value, TransportError>?
    }
    fileprivate func wait<Value>(
        _ isCancelled: () -> Bool,
        _ begin: (@escaping @Sendable (Result<Value, TransportError>) -> Void) -> Void
    ) throws(TransportError) -> Value {
        answers += 1
        let answer = Answer<Value>()
        begin { [self] result in
            answer.result = result
            wake(ObjectIdentifier(answer))
        }
        while true {
            if let result = answer.result { return try result.get() }
            if isCancelled() { throw .cancelled }
            sleep(for: ObjectIdentifier(answer), until: now + .milliseconds(100))
        }
    }
}
