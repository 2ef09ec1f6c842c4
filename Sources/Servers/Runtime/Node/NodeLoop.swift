// The shell of a server: one event loop that owns one core, its disk and its connections.
//
// A turn collects all events since the last turn, steps the core once, executes its effects in
// order, and flushes each connection once. A master on a large host leaves the sockets of most
// accepted connections to `SocketThreads`.
//
// Invariants:
//  1. Only the event loop accesses the core, and the connections that no socket thread has.
//  2. The core is stepped at its wake time at the latest, and never after it has halted.
//  3. No two live processes with the same identity are connected to this server (S8).
//  4. Connections with a retired cell key or an invalid client key end within about a second.
//  5. An upgraded master has no connection with a server of the previous release.
//  6. The loop polls its sockets between turns, however busy the core is (`PollGate`).

package import Base
import DiskIO
import LogStore
package import Logging
import NIOCore
import NIOPosix
import Platform
package import Transport
package import Wire

/// Tracks whether the masters accept this process as a member of their cell.
private struct Admission {
    let masters: [MasterID]
    /// At least one master has accepted it.
    var isIn = false
    var refusals: [MasterID: String] = [:]
    /// A majority has refused it for a wrong key or cell. Retrying cannot help.
    var isHopeless: Bool { !isIn && refusals.count * 2 > masters.count }
}

/// A running server. `start` creates one, and `stop` ends it.
package final class NodeLoop: LinkOwner, @unchecked Sendable {
    private enum LinkUse {
        case client(ConnectionID, key: UInt64)
        /// An outbound connection has a lane.
        case node(PeerRoute, LaneName?)
    }

    /// The advertised address. By default it is the listening address, with the actual port.
    package private(set) var address = PeerAddress(network: "", socket: "", machine: "")
    /// Connection statistics. Any thread may read them.
    package let counters = TransportCounters()

    private let identity: PeerIdentity
    private let group: EventLoops
    private let eventLoop: any EventLoop
    private let dialer: Dialer
    private let sockets: SocketThreads
    private let disk: PosixDisk
    private let logger: Logger
    private let halted: @Sendable (String) -> Void
    private let unusedDisks: @Sendable () -> [String]
    private let wallError: (@Sendable () -> Interval)?
    private let mailbox: Mailbox<NodeEvent>
    /// Virtual machines under one `--host` may use the same number for different file systems.
    private let fileSystemSalt: UInt64
    /// Like `address`, this is set once, before `start` returns.
    private var listener: Listener?

    // Only the event loop accesses the remaining fields. No access to an unchecked field calls back
    // into the loop, so two accesses cannot overlap.
    private var core: HostedCore?
    /// Nil if the disk's threads perform all reads.
    private var reader: AsyncReader?
    private var wakeTime = Instant(nanoseconds: .max)
    @exclusivity(unchecked) private var inbox: [NodeEvent] = []
    /// When the first request of the coming turn arrived. The others count from then too.
    private var arrival: Instant?
    private var isTurnScheduled = false
    private var polls = PollGate()
    private var isStopped = false
    private var wake: (task: Scheduled<Void>, timer: WakeTimer)?
    private var routes: [Peer: PeerRoute] = [:]
    @exclusivity(unchecked) private var uses: [ConnectionID: LinkUse] = [:]
    private var lastTag: UInt64 = 0
    @exclusivity(unchecked) private var clients: [ConnectionID: any NodeLink] = [:]
    @exclusivity(unchecked) private var budget = ClientBudget()
    private var meter = LoopMeter()
    private var load = LoopLoad()
    /// The links to flush at the end of the turn, in order of their first frame.
    @exclusivity(unchecked) private var unflushed: [any NodeLink] = []
    private var admission: Admission
    private var gate = KeyGate()
    /// The connections that wait for metrics.
    private var measuring: Set<ConnectionID> = []
    private var hosts = HostWatch()
    private let isBesideKey: Bool
    /// Nil for a master.
    private let label: DiskLabel?
    private var isUpgraded = false
    /// After a change, the core receives this at the start of the next turn.
    private var surroundings = NodeSurroundings(space: DiskSpace(), connections: ConnectionCounts())
    private var hasNewSurroundings = true
    /// Failed handshakes that may still be logged; grows by one each second.
    private var refusalLogQuota = NodeLoop.refusalLogBurst
    private static let refusalLogBurst = 100
    private var nextLook = Instant.zero

    /// Opens the disk's folder, listens, and starts the core. `makeCore` runs on the loop and
    /// receives the advertised address. `halted` is called once, on the loop, when the core halts;
    /// the process should then exit. Blocks until the core's first step, so it must not be called
    /// on an event loop.
    package static func start(
        _ configuration: ServerConfiguration, logger: Logger,
        halted: @escaping @Sendable (String) -> Void,
        makeCore: @escaping @Sendable (PeerAddress) -> sending HostedCore
    ) throws(NodeError) -> NodeLoop {
        Memory.keepFreed()
        let mailbox = Mailbox<NodeEvent>()
        let disk: PosixDisk
        do throws(StorageError) {
            disk = try PosixDisk(
                folder: configuration.folder, capacity: configuration.capacity,
                mayBeReadOnly: configuration.identity.role == .chunkServer,
                key: configuration.keys.storage, logger: logger
            ) { mailbox.add(.disk($0, $1)) }
        } catch {
            throw .storage(error)
        }
        let node = NodeLoop(configuration, disk, mailbox, logger, halted)
        if configuration.identity.role == .chunkServer { node.startReader() }
        do throws(TransportError) {
            try node.startPollGate()
            let listener = try Listener.open(
                network: configuration.network, socket: configuration.socket,
                credentials: node.dialer.credentials, owner: node, counters: node.counters,
                on: node.eventLoop, names: configuration.names,
                pages: { [pages = configuration.pages] request, reply in
                    node.eventLoop.execute { node.answer(request, pages, reply) }
                },
                home: { node.sockets.home(for: $0, open: node.counters.statistics.open) })
            node.listener = listener
            node.address = configuration.advertisedAddress(of: listener)
        } catch {
            node.stop()
            throw .transport(error)
        }
        let address = node.address
        let wake: @Sendable () -> Void = { node.eventLoop.execute { node.turn() } }
        mailbox.open(wake)
        node.sockets.open(wake)
        let first = node.eventLoop.submit {
            node.core = makeCore(address)
            node.inbox.insert(.start(node.disk.inventory), at: 0)
            node.turn()
        }
        // The task does not throw, and the loop is running.
        try? first.wait()
        return node
    }

    private init(
        _ configuration: ServerConfiguration, _ disk: PosixDisk, _ mailbox: Mailbox<NodeEvent>,
        _ logger: Logger, _ halted: @escaping @Sendable (String) -> Void
    ) {
        self.disk = disk
        self.mailbox = mailbox
        self.logger = logger
        self.halted = halted
        (unusedDisks, wallError) = (configuration.unusedDisks, configuration.wallError)
        admission = Admission(masters: configuration.masters.map(\.id))
        identity = configuration.identity
        isBesideKey = configuration.keyPath.map(disk.sharesDevice) ?? false
        label =
            configuration.identity.role == .master
            ? nil
            : Hardware.label(
                of: ServerID(rawValue: configuration.identity.node), in: configuration.folder,
                on: configuration.host ?? hostName())
        fileSystemSalt =
            configuration.host == nil
            ? 0 : UInt64(Checksum(of: Array(Machine.bootID.utf8)).value) << 32
        group = EventLoops("server")
        eventLoop = group.next()
        sockets = SocketThreads(configuration.socketThreads, logger: logger)
        dialer = Dialer(
            credentials: Credentials(identity: configuration.identity, keys: configuration.keys),
            on: eventLoop, counters: counters)
        HostResolver.system.prefetch(configuration.masters.map(\.address))
        let own = Self.peer(configuration.identity)
        for master in configuration.masters where Peer.master(master.id) != own {
            route(.master(master.id)).configure(master.address)
        }
    }

    /// Runs before the loop has any work.
    private func startReader() {
        reader = AsyncReader(disk)
        guard let signal = reader?.signal else {
            return logger.info("asynchronous reads are not available on this disk; using threads")
        }
        do {
            try ReadSignal.watch(signal, on: eventLoop) {
                self.reader?.collect { self.add(.disk($0, $1)) }
            }
        } catch {
            logger.notice("cannot wait for asynchronous reads: \(error); using threads")
            exchange(&reader, with: nil)?.close()
        }
    }

    /// Runs before the loop has any work.
    private func startPollGate() throws(TransportError) {
        do {
            try polls.start(on: eventLoop) { if self.polls.reopen() { self.scheduleTurn() } }
        } catch {
            throw .cannotListen(address: "the event loop's pipe", reason: "\(error)")
        }
    }

    /// Closes all connections, waits for pending disk operations, and ends all threads. Blocks, so
    /// it must not be called on an event loop.
    package func stop() {
        let listener = listener
        let closing = eventLoop.submit {
            if !self.isStopped, let last = self.core?.step([.stop], self.currentTime) {
                for case .disk(let effect) in last.effects { self.disk.perform(effect) }
            }
            self.isStopped = true
            self.wake?.task.cancel()
            self.polls.stop()
            listener?.close()
            for link in self.links { link.close(because: .closed("by this side")) }
            self.sockets.stop()
            exchange(&self.reader, with: nil)?.close()
        }
        // These waits fail only if `stop` is called twice.
        try? closing.wait()
        sockets.shutDown()
        disk.close()
        group.shutDown()
    }
}

// Turns.
extension NodeLoop {
    private var currentTime: NodeTime {
        var time = NodeTime.current
        if let wallError { time.wall = time.wall + wallError() }
        return time
    }

    private func add(_ event: NodeEvent) {
        inbox.append(event)
        if inbox.count == Self.eventsPerPoll { clients.keys.forEach(hold) }
        scheduleTurn()
    }

    private func scheduleTurn() {
        guard !isTurnScheduled else { return }
        isTurnScheduled = true
        eventLoop.execute { self.turn() }
    }

    private func turn() {
        isTurnScheduled = false
        guard !isStopped, let core, polls.admitTurn() else { return }
        takeSocketEvents()
        let received = inbox.count
        mailbox.move(to: &inbox)
        let time = currentTime
        for index in received..<inbox.count {
            if case .disk(let operation, _) = inbox[index] { meter.ended(operation, at: time.now) }
        }
        lookAround(time.now)
        guard !isStopped else { return }
        if hasNewSurroundings {
            hasNewSurroundings = false
            // The event must precede the frames of new clients, but follow `start`.
            let position = if case .start? = inbox.first { 1 } else { 0 }
            inbox.insert(.surroundings(surroundings), at: position)
        }
        let (effects, wakeTime) = core.step(inbox, time)
        inbox.removeAll(keepingCapacity: true)
        arrival = nil
        self.wakeTime = wakeTime
        if !isUpgraded, core.isUpgraded() {
            isUpgraded = true
            for link in links where link.isOpen { closeIfOutdated(link) }
        }
        for effect in effects where !isStopped { carryOut(effect, time.now) }
        reader?.submit()
        for link in unflushed { link.flush() }
        unflushed.removeAll(keepingCapacity: true)
        budget.age(at: time.now)
        if budget.holdsClients || budget.isOver { holdBack() }
        sockets.submit()
        scheduleWake(from: time.now)
        polls.endTurn(after: BootClock.now() - time.now)
    }

    /// Once a second, refreshes the surroundings and closes connections with invalid keys.
    private func lookAround(_ now: Instant) {
        guard now >= nextLook else { return }
        nextLook = now + .seconds(1)
        if let reason = disk.disappearance { return carryOut(.halt(reason), now) }
        refusalLogQuota = min(refusalLogQuota + 1, Self.refusalLogBurst)
        let (counts, space) = (counters.statistics, disk.space)
        let previous = surroundings
        surroundings.space = DiskSpace(
            fileSystem: space.fileSystem == 0 ? 0 : space.fileSystem ^ fileSystemSalt,
            free: space.free)
        surroundings.connections = ConnectionCounts(
            badFrames: counts.badFrames, refused: counts.refusedHandshakes)
        surroundings.memoryPercent = UInt8(
            clamping: Measure.residentBytes * 100 / max(1, Resources.memory))
        load.observe(busy: Measure.threadBusyTime, now: now)
        surroundings.busyPercent = max(load.sustainedPercent, sockets.busyPercent)
        surroundings.keys = dialer.credentials.keys.all
        if hosts.isReportDue(logHangs: core?.logHangs() ?? false, now: now) { reportHost() }
        hosts.expire(now: now)
        (surroundings.refused, surroundings.hostFaults) = (hosts.refused, hosts.faults)
        if surroundings != previous { hasNewSurroundings = true }
        if surroundings.keys != previous.keys {
            for link in links where !link.closeIfKeyRetired() { reportKeys(on: link) }
        }
        closeInvalidClients(now)
    }

    private func carryOut(_ effect: NodeEffect, _ now: Instant) {
        switch effect {
        case .disk(let effect):
            meter.began(effect, at: now)
            if reader?.add(effect) != true { disk.perform(effect) }
        case .send(let peer, let frame):
            send(frame, to: peer, now)
        case .measured(let measures):
            let own = [Measure(.fileSystemUsed, disk.space.used)] + sockets.measures
            meter.hear(measures + own, counters.statistics)
        case .medium(let medium): disk.tune(for: medium)
        case .address(let peer, let address):
            if peer != Self.peer(identity) { route(peer).move(to: address) }
        case .halt(let symptom):
            // A write can fail before `lookAround` has noticed that the directory is gone.
            let cause = disk.disappearance ?? symptom
            let reason = cause == symptom ? cause : "\(cause); \(symptom)"
            logger.critical("stopping: \(reason)")
            isStopped = true
            halted(reason)
        case .report(let text, let isAlarm):
            logger.log(level: isAlarm ? .error : .info, "\(text)")
        }
    }

    /// A timer that fires too early reschedules itself.
    private func scheduleWake(from now: Instant) {
        guard !isStopped else { return }
        let time = wakeTime
        if let wake {
            if wake.timer.serves(time, now: now) { return }
            wake.task.cancel()
        }
        let delay = max(time - now, .zero)
        let task = eventLoop.scheduleTask(in: .nanoseconds(delay.nanoseconds)) {
            self.wake = nil
            let now = BootClock.now()
            if self.wakeTime > now {
                self.scheduleWake(from: now)
            } else {
                self.turn()
            }
        }
        wake = (task, WakeTimer(time, now: now))
    }
}

// Keys.
extension NodeLoop {
    private var links: [any NodeLink] { routes.values.flatMap(\.links) + clients.values }

    private func admit(client: ProvenPeer) -> Refused? {
        guard client.keyID != 0 else { return nil }
        let now = BootClock.now()
        gate.update(core?.validKeys() ?? ValidKeys(), now: now)
        return gate.refusal(of: client.keyID, from: client.host, now: now)
    }

    private func closeInvalidClients(_ now: Instant) {
        gate.update(core?.validKeys() ?? ValidKeys(), now: now)
        for link in clients.values where link.isOpen {
            guard let key = link.peer?.keyID, key != 0,
                let refusal = gate.refusal(of: key, now: now)
            else { continue }
            logger.info("closing the connection from \(link.name): its client key is not valid")
            link.refuse(refusal)
        }
    }

    private func reportKeys(on link: any NodeLink) {
        guard link.peer?.identity.role == .master else { return }
        link.send(KeyReport(fingerprints: dialer.credentials.keys.fingerprints).frame())
        link.flush()
    }

    private func receiveKeyReport(_ frame: Frame, from peer: Peer, on link: any NodeLink) {
        do throws(DecodeError) {
            setRotating(peer, try KeyReport(frame).fingerprints.count > 1)
        } catch {
            link.refuse(Refused(reason: .badFrame, text: "\(error)"))
        }
    }

    private func setRotating(_ peer: Peer, _ isRotating: Bool) {
        guard surroundings.rotatingPeers.contains(peer) != isRotating else { return }
        surroundings.rotatingPeers.formSymmetricDifference([peer])
        hasNewSurroundings = true
    }

    private func setHost(_ host: String?, of connection: ConnectionID) {
        guard identity.role == .master else { return }
        surroundings.clientHosts[connection] = host
        hasNewSurroundings = true
    }
}

// Host reports.
extension NodeLoop {
    /// Reports to each connected master, or only on a new `link`.
    private func reportHost(on link: (any NodeLink)? = nil) {
        let wall = currentTime.wall
        let report = HostReport(
            wall: wall, lacksInodes: disk.space.lacksInodes, unusedDisks: unusedDisks(),
            logHangs: core?.logHangs() ?? false)
        hosts.receive(report, from: identity, wall: wall)
        let encryption = dialer.credentials.keys.storage.map {
            EncryptionReport(
                role: identity.role, node: identity.node, storageKey: $0.fingerprint,
                isEncrypted: disk.inventory.seal != nil, isBesideKey: isBesideKey)
        }
        record(encryption, of: identity)
        if let link, let label, link.peer?.identity.role == .master,
            link.peer?.version == Release.current.version
        {
            _ = PeerRoute.give(label.frame(), to: link)
        }
        let links =
            link.map { [$0] } ?? routes.values.compactMap { $0.links.first(where: \.isOpen) }
        for link in links where link.peer?.identity.role == .master {
            if let encryption { _ = PeerRoute.give(encryption.frame(), to: link) }
            PeerRoute.give(report.frame(), to: link)?.flush()
        }
    }

    private func record(_ report: EncryptionReport?, of peer: PeerIdentity) {
        // An assignment would copy the table, which the core shares.
        guard surroundings.encryption[peer] != report else { return }
        (surroundings.encryption[peer], hasNewSurroundings) = (report, true)
    }

    private func receiveHostReport(_ frame: Frame, on link: any NodeLink) {
        guard let peer = link.peer else { return }
        do throws(DecodeError) {
            if frame.kind == .diskLabel {
                let label = try DiskLabel(frame)
                (surroundings.diskLabels[label.server], hasNewSurroundings) = (label, true)
                return
            }
            guard frame.kind == .hostReport else {
                return record(try EncryptionReport(frame), of: peer.identity)
            }
            hosts.receive(try HostReport(frame), from: peer.identity, wall: currentTime.wall)
            if peer.identity.role == .master, let master = Self.peer(peer.identity) {
                add(.frame(from: master, frame))
            }
        } catch {
            link.refuse(Refused(reason: .badFrame, text: "\(error)"))
        }
    }
}

// The refusal of servers of the previous release.
extension NodeLoop {
    private func refusal(ofRelease peer: ProvenPeer) -> Refused? {
        guard isUpgraded, peer.version < Release.current.version, peer.identity.role != .client
        else { return nil }
        // After `.version`, the caller would try older protocols, and log only their refusal.
        return Refused(
            reason: .overloaded,
            text: "all other servers of the cell are upgraded: upgrade martlet on this host")
    }

    private func closeIfOutdated(_ link: any NodeLink) {
        guard let refusal = link.peer.flatMap(refusal(ofRelease:)) else { return }
        logger.info("closing the connection with \(link.name), which is not upgraded")
        link.refuse(refusal)
    }
}

// Sending.
extension NodeLoop {
    private func send(_ frame: Frame, to peer: Peer, _ now: Instant) {
        let link: (any NodeLink)?
        switch peer {
        case .client(let connection):
            if let request = budget.answer(frame.request, of: connection),
                let slow = meter.answered(request, at: now)
            {
                logger.notice("\(slow)")
            }
            guard let client = clients[connection] else { return }
            link = PeerRoute.give(frame, to: client)
            if client.unsentBytes > Self.unreadReplies { hold(connection) }
        case .master, .server:
            link = route(peer).send(frame)
        }
        if let link { flushLater(link) }
    }

    private func flushLater(_ link: any NodeLink) {
        if link.expectFlush() { unflushed.append(link) }
    }

    private func route(_ peer: Peer) -> PeerRoute {
        if let route = routes[peer] { return route }
        let route = PeerRoute(peer: peer) { [unowned self] way, lane in
            let link = dialer.dial(way, owner: self) { Self.peer($0) == peer }
            use(link, .node(self.route(peer), lane))
            return link
        }
        routes[peer] = route
        return route
    }
    private func use(_ link: any NodeLink, _ use: LinkUse) {
        lastTag += 1
        link.tag = ConnectionID(rawValue: lastTag)
        uses[link.tag] = use
    }
    /// Nil for a client, which has no permanent identity.
    private static func peer(_ identity: PeerIdentity) -> Peer? {
        switch identity.role {
        case .client: nil
        case .master: UInt16(exactly: identity.node).map { .master(MasterID(rawValue: $0)) }
        case .chunkServer: .server(ServerID(rawValue: identity.node))
        }
    }
}

// Metrics.
extension NodeLoop {
    private func measure(_ scope: MeasureScope, _ hear: @escaping ([Measure]) -> Void) {
        if meter.ask(scope, hear) { add(.measure(scope)) }
    }
    /// Any key gets the load, which /metrics also shows. A connection gets one reply in a turn.
    private func tellMeasures(_ request: UInt64, _ link: any NodeLink) {
        guard measuring.insert(link.tag).inserted else { return }
        measure(.load) { [self] measures in
            measuring.remove(link.tag)
            link.send(Measures(measures).frame(request: request))
            link.flush()
        }
    }
    /// Answers an HTTP request from a browser or from Prometheus.
    private func answer(
        _ request: WebRequest, _ pages: WebPages?, _ reply: @escaping @Sendable (WebReply) -> Void
    ) {
        if request.path == "/ready" {
            guard let core else {
                return reply(Readiness.waiting(for: "the server to start").reply)
            }
            if let readiness = core.readiness { return reply(readiness().reply) }
        }
        let holder = request.tokenHolder(in: dialer.credentials.keys)
        let hasToken = holder.map { $0 == 0 || core?.validKeys().observers.contains($0) == true }
        var request = request
        if hasToken != true { request.authorization = "" }
        guard request.path != "/metrics" else {
            return measure(hasToken == true ? .all : .anonymous) { [request] measures in
                let own = Array(Measures(measures).text.utf8)
                let type = "text/plain; version=0.0.4; charset=utf-8"
                guard let pages else { return reply(WebReply(type: type, body: own)) }
                // The pages of a master add the health metrics.
                pages(request) {
                    reply(WebReply(type: type, body: own + ($0.status == 200 ? $0.body : [])))
                }
            }
        }
        if let pages { pages(request, reply) } else { reply(.notFound) }
    }
}

// Back-pressure, which applies only to clients.
//
//   a client has too many requests open, or does not read   the server stops reading from it
//   this lasts longer than a second                         its requests are answered with "busy"
//   one poll has brought too many events                    no client is read until after the turn
extension NodeLoop {
    /// A master handles fewer in a turn, so a backlog collects in its fair queue, not in sockets.
    static var eventsPerPoll: Int { 16_384 }
    /// A client is held back when it has more unread reply bytes than this.
    private static var unreadReplies: Int { Limits.unsentBytes / 4 }

    private func hold(_ connection: ConnectionID) {
        guard let link = clients[connection] else { return }
        link.pause(budget.hold(connection, at: BootClock.now()))
    }
    /// Checks again which clients must wait.
    private func holdBack() {
        for connection in budget.isOver ? Array(clients.keys) : budget.heldClients {
            guard let link = clients[connection] else { continue }
            if budget.isOver || budget.isOver(connection)
                || link.unsentBytes > Self.unreadReplies
            {
                hold(connection)
            } else {
                budget.release(connection)
                link.pause(false)
            }
        }
    }
    /// Drops a frame or answers it with "busy" if necessary. Returns true if it must not reach the
    /// core.
    private func isTurnedAway(
        _ frame: Frame, from connection: ConnectionID, key: UInt64, on link: any NodeLink
    ) -> Bool {
        let isOverShare = budget.isOver(key: key)
        guard isOverShare || budget.isHeld(connection) && !link.isPaused else { return false }
        if isOverShare { hold(connection) }
        guard let busy = frame.busy else { return isOverShare }
        link.send(busy)
        flushLater(link)
        return true
    }
}

// Connection events.
extension NodeLoop {
    /// After this time without traffic, a connection no longer excludes another process with the
    /// same identity. Its host may have lost power.
    private static var silence: TimeAmount { .seconds(3) }

    package func admit(_ peer: ProvenPeer, on link: Link) {
        link.decide(refusal: refusal(of: peer))
    }
    package func linkOpened(_ link: Link) { opened(link) }
    package func linkReceived(_ frame: Frame, on link: Link) { receive(frame, on: link) }
    package func linkClosed(_ link: Link, because error: TransportError) {
        closed(link, because: error)
    }

    /// Handles what the socket threads have reported since the last turn.
    private func takeSocketEvents() {
        // The turn that is beginning takes these events, so they must not schedule another one.
        isTurnScheduled = true
        defer { isTurnScheduled = false }
        sockets.takeEvents { link, event in
            switch event {
            case .proven(let peer):
                if link.decide(on: peer, refusal: refusal(of: peer)) { opened(link) }
            case .frame(let frame): receive(frame, on: link)
            case .closed(let error): closed(link, because: error)
            }
        }
    }

    /// Refuses outdated servers, invalid client keys, duplicate identities, and connections from
    /// this process itself.
    private func refusal(of caller: ProvenPeer) -> Refused? {
        if let refusal = refusal(ofRelease: caller) {
            hosts.noteRefusal(of: caller, now: BootClock.now())
            return refusal
        }
        guard caller.identity.role != .client else { return admit(client: caller) }
        let name = "\(caller.identity.role.words) \(caller.identity.node)"
        if caller.identity == identity, caller.instance == dialer.credentials.instance {
            // In a container, a peer's socket can have the same path as this server's.
            return Refused(reason: .duplicateIdentity, text: "\(name) is who called")
        }
        guard caller.identity != identity, let peer = Self.peer(caller.identity) else {
            logger.error("refused: a second process says that it is \(name)")
            return Refused(reason: .duplicateIdentity, text: "\(name) is another process")
        }
        for link in route(peer).inbound where link.peer?.instance != caller.instance {
            guard NIODeadline.now() - link.lastRead > Self.silence else {
                logger.error("refused: a second process says that it is \(name)")
                return Refused(
                    reason: .duplicateIdentity, text: "\(name) is connected from another process")
            }
            link.close(because: .closed("silent, and its process is back"))
        }
        return nil
    }

    /// Registers a connection as belonging to a client or to a peer.
    private func opened(_ link: any NodeLink) {
        guard let proven = link.peer else { return }
        let identity = proven.identity
        if identity.role == .master {
            admission.isIn = true
            sockets.exempt(link.remoteHost)
            // The report precedes all queued frames, so a candidate knows the clocks of its voters.
            reportHost(on: link)
        }
        if let peer = Self.peer(identity) { add(.connected(peer, version: proven.version)) }
        if case .node(let route, let lane)? = uses[link.tag] {
            route.opened(link, lane: lane)
        } else if let peer = Self.peer(identity) {
            let route = route(peer)
            use(link, .node(route, nil))
            route.opened(link, lane: nil)
        } else {
            let connection = ConnectionID(rawValue: lastTag + 1)
            use(link, .client(connection, key: proven.keyID))
            clients[connection] = link
            if proven.version < Hello.versions.upperBound {
                add(.connected(.client(connection), version: proven.version))
            }
            setHost(proven.host, of: connection)
            if proven.keyID != 0 {
                gate.opened(proven.keyID, from: proven.host)
                add(.clientKey(connection, key: proven.keyID))
            }
        }
        reportKeys(on: link)
        closeIfOutdated(link)
    }

    /// Queues a frame for the next turn.
    private func receive(_ frame: Frame, on link: any NodeLink) {
        switch uses[link.tag] {
        case .client(let connection, let key):
            if isTurnedAway(frame, from: connection, key: key, on: link) { return }
            if frame.kind == .measures { return tellMeasures(frame.request, link) }
            let now = arrival ?? BootClock.now()
            arrival = now
            if budget.add(frame, from: connection, key: key, at: now) { hold(connection) }
            add(.frame(from: .client(connection), frame))
        case .node(let route, _) where frame.kind == .keyReport:
            receiveKeyReport(frame, from: route.peer, on: link)
        case .node
        where frame.kind == .hostReport || frame.kind == .encryptionReport
            || frame.kind == .diskLabel:
            receiveHostReport(frame, on: link)
        case .node(let route, _):
            link.delayAcknowledgements()
            add(.frame(from: route.peer, frame))
        case nil:
            preconditionFailure("a frame of a link that is not in use")
        }
    }

    /// Records that a master refused this process because of a wrong key or cell. Halts if a
    /// majority has done so.
    private func refused(by master: MasterID, _ error: TransportError, at address: String) {
        guard case .refused(let reason, let text) = error, !admission.isIn, !isStopped,
            reason == .wrongKey || reason == .otherCell, admission.masters.contains(master),
            admission.refusals.updateValue(text, forKey: master) == nil
        else { return }
        logger.error("master \(master) at \(address) refuses this process: \(text)")
        guard admission.isHopeless else { return }
        isStopped = true
        halted("the masters refuse this process: check --key, and the masters' addresses (\(text))")
    }

    /// Unregisters a connection, and tells the core if it was a peer's last one.
    private func closed(_ link: any NodeLink, because error: TransportError) {
        switch uses.removeValue(forKey: link.tag) {
        case .client(let connection, _):
            clients[connection] = nil
            budget.remove(connection)
            setHost(nil, of: connection)
            if let peer = link.peer, peer.keyID != 0 { gate.closed(peer.keyID, from: peer.host) }
            add(.disconnected(.client(connection)))
        case .node(let route, let lane):
            if let lane, !isStopped, route.triesAnotherWay(than: link, lane: lane, error) {
                return
            }
            if case .master(let master) = route.peer { refused(by: master, error, at: link.name) }
            if let lane, route.isFirstFailure(of: lane) {
                logger.info("\(lane) connection to \(route.peer) at \(link.name): \(error)")
            }
            if route.closed(link, lane: lane) {
                setRotating(route.peer, false)
                if let peer = link.peer { hosts.forget(peer.identity) }
                add(.disconnected(route.peer))
            }
        case nil:
            // The caller never completed the handshake. Refused clients may retry in a loop.
            guard refusalLogQuota > 0 else { return }
            refusalLogQuota -= 1
            logger.info("connection from \(link.name): \(error)")
        }
    }
}
