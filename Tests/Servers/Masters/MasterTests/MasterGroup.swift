// Masters in memory: disks that are done at once and keep everything, a network with one
// millisecond of delay, clients that ask and chunk servers that obey.

import Base
import Consensus
import LogStore
import Master
import Node
import Testing
import Wire

/// A chunk server that does as it is told at once.
struct FakeServer {
    let id: ServerID
    var incarnation: UInt64 = 1
    var isUp = true
    var sets: [SetID: SetReport] = [:]
    var dropped: [UInt64] = []
    var drops: [DropOrder] = []
    /// Disks that it was to fill, and has at once.
    var fills: [FillOrder] = []
    /// Copies that it was to empty, and has at once.
    var discards: [SetConfiguration] = []
    var nextReport: Int64 = 0
    var reports: UInt64 = 0
    var target = 0
    /// Configurations that it was sent.
    var views: [SetID: SetConfiguration] = [:]
    /// Its machine, where it is not one of its own.
    var machine: String?
    /// Another server, whose name and address it has.
    var place: ServerID?
    var space = DiskSpace()
    var connections = ConnectionCounts()
    /// The list of expired sessions that it keeps to.
    var fences = FenceList()
    var sendsReceipts = true
    /// If false, its backfills make no progress.
    var finishesFills = true
    /// The sets that its receipts except.
    var stalled: [SetID] = []
    var used: UInt64 = 1 << 30
    var refusesData = false
    var flushTime: UInt32 = 0
    var medium = Medium.ssd
    /// Its answer to a probe of any chunk. With nil, it does not answer.
    var presence: ChunkPresence?

    /// How many disks it had before this one.
    var replaced: UInt64 = 0
    var scrub = ScrubReport()
    /// It was told that the cell removed it.
    var isRemoved = false

    var disk: DiskID { DiskID(rawValue: id.rawValue * 10 + replaced) }
    /// It starts with an empty disk in the place of its own.
    mutating func replaceDisk() {
        replaced += 1
        incarnation = 1
        reports = 0
        sets = [:]
        views = [:]
    }
    var report: ServerReport {
        var report = ServerReport(
            server: id, name: "chunkserver-\(place ?? id)", rack: "",
            address: PeerAddress(
                network: "127.0.0.1:\(place ?? id)", socket: "", machine: machine ?? "host\(id)"),
            disks: [
                DiskReport(
                    disk: disk, incarnation: Incarnation(rawValue: incarnation),
                    capacity: 100 << 30, used: used, stored: 0, logical: 0, recentBytes: 0,
                    flushTime: flushTime, hasFailed: false, refusesData: refusesData, scrub: scrub,
                    space: space)
            ], sets: sets.keys.sorted().map { sets[$0]! }, dropped: dropped, cut: [],
            connections: connections, fences: fences.version)
        report.medium = medium
        return report
    }
    mutating func obey(_ orders: ServerOrders) {
        isRemoved = orders.isRemoved
        for view in orders.configurations {
            let configuration = view.configuration
            views[configuration.set] = configuration
            var report =
                sets[configuration.set]
                ?? SetReport(
                    set: configuration.set, disk: disk, epoch: .none, prepared: .none,
                    hasRot: false, isServing: false, stored: 0, chunks: 0)
            if configuration.epoch > report.epoch { report.silent = [] }
            report.epoch = max(report.epoch, configuration.epoch)
            report.members = configuration.members
            report.isServing = configuration.primary == disk
            report.learner = nil
            report.slow = []
            sets[configuration.set] = report
        }
        for fill in orders.fills {
            fills.append(fill)
            sets[fill.set]?.learner = LearnerProgress(
                disk: fill.learner.disk, durable: .none, isCounted: finishesFills,
                isReady: finishesFills)
        }
        for next in orders.discards {
            discards.append(next)
            sets[next.set]?.epoch = next.epoch
            sets[next.set]?.prepared = .none
            sets[next.set]?.stored = 0
        }
        if orders.fences.sessions != nil { fences = orders.fences }
        drops += orders.drops
        dropped = orders.drops.map(\.order)
    }
}

extension MetadataQuery {
    static var firstStatusPage: Self { .admin(.cell(.status(after: nil))) }
    static var firstKeyPage: Self {
        .admin(.cell(.keys(KeySelection(first: "", count: 100, isExpired: false))))
    }

    /// Asks for the lease of a directory, as a listing does.
    static func lease(_ directory: InodeID, number: UInt64, leader: UInt64) -> Self {
        let request = LeaseRequest(
            directory: directory, name: [], number: number, leader: leader, names: 128,
            isWalk: false)
        return .session(.lease(request))
    }
}

extension MetadataReply {
    /// The outcome of a change, without what the leader attaches to save the client a query.
    var plainOutcome: Outcome? {
        switch self {
        case .outcome(let outcome), .annotated(let outcome, _): outcome
        case .fenced(_, let reply): reply.plainOutcome
        case .granted(let grants, _): .delegated(grants.map(\.attributes.inode))
        case .volume(.overlay(let attributes, let layout, _)): .opened(attributes, layout)
        default: nil
        }
    }
}

final class MasterGroup {
    /// A frame that arrives in the next millisecond.
    private struct Flight {
        var from: Peer
        var to: Int
        var frame: Frame
    }
    private(set) var cores: [MasterCore?]
    /// What `run` needs of each running core every millisecond. Reading a core copies all of it.
    private var summaries: [(wakeTime: Instant, isLeading: Bool)?]
    private(set) var disks: [MemoryDisk]
    /// Changes of disks that hang wait here.
    private var hanging: [Int: [DiskEffect]] = [:]
    private var mail: [[NodeEvent]]
    private var flights: [Flight] = []
    /// What is not delivered, by receiver, but kept in `held`.
    var holds: (Int, Frame) -> Bool = { _, _ in false }
    private(set) var held: [(from: Peer, to: Int, frame: Frame)] = []
    private(set) var now = Instant(nanoseconds: 5_000_000_000)
    /// Answers by request id.
    private(set) var replies: [UInt64: MetadataReply] = [:]
    private(set) var alarms: [String] = []
    private(set) var logLines: [String] = []
    /// Changes the options of the masters that start from now on.
    var adjust: (inout MasterConfiguration) -> Void
    private(set) var halts: [String] = []
    var servers: [FakeServer] = []
    /// Compares the leader's indexes with a full recomputation.
    var checksIndexes = true
    var reportPause = Interval.milliseconds(50)
    /// Sees all orders, also those to servers that are down.
    var observeOrders: (ServerID, ServerOrders) -> Void = { _, _ in }
    var observeNotices: (ServerID, PermitNotice) -> Void = { _, _ in }
    /// The number of the key with which clients come.
    var keyID: UInt64 = 0
    private var lastRequest: UInt64 = 0
    let goal: Int
    /// Of the protocol, in which each master answers.
    private(set) var versions: [UInt16]
    private let balanceBytes: UInt64
    private let repairDelay: Interval
    private let trashTime: Interval
    private let segmentSize: Int
    private let checkpointEntries: UInt64
    /// Of each master's root directory: they should be the same.
    var rootModes: [UInt16]
    private var wipes: UInt64 = 0
    /// By how much each wall clock is off.
    var wallErrors: [Interval]

    init(
        masters: Int, servers: Int = 0, goal: Int = 3, segmentSize: Int = 4 << 20,
        repairDelay: Interval = Limits.repairDelay, trashTime: Interval = Limits.trashTime,
        checkpointEntries: UInt64 = Limits.checkpointEntries, rootModes: [UInt16]? = nil,
        versions: [UInt16]? = nil, balanceBytes: UInt64 = .max,
        adjust: @escaping (inout MasterConfiguration) -> Void = { _ in }
    ) {
        self.adjust = adjust
        self.balanceBytes = balanceBytes
        self.versions =
            versions ?? Array(repeating: Hello.versions.upperBound, count: masters)
        self.goal = goal
        self.repairDelay = repairDelay
        self.trashTime = trashTime
        self.segmentSize = segmentSize
        self.checkpointEntries = checkpointEntries
        self.rootModes = rootModes ?? Array(repeating: 0o755, count: masters)
        cores = Array(repeating: nil, count: masters)
        summaries = Array(repeating: nil, count: masters)
        wallErrors = Array(repeating: .zero, count: masters)
        disks = Array(repeating: MemoryDisk(), count: masters)
        mail = Array(repeating: [], count: masters)
        self.servers = (0..<servers).map { FakeServer(id: ServerID(rawValue: UInt64($0 + 1))) }
        for index in 0..<masters { start(index) }
    }

    func start(_ index: Int) {
        let addresses = cores.indices.map { index in
            MasterMember(
                id: MasterID(rawValue: UInt16(index + 1)),
                address: PeerAddress(network: "127.0.0.1:\(9_000 + index)", socket: "", machine: "")
            )
        }
        var configuration = MasterConfiguration(
            cell: CellID(high: 1, low: 2), id: MasterID(rawValue: UInt16(index + 1)),
            masters: addresses, goal: goal,
            disk: DiskID(rawValue: UInt64(index + 100) + 1_000 * wipes),
            seed: UInt64(now.nanoseconds) + UInt64(index), segmentSize: segmentSize,
            rootMode: rootModes[index], repairDelay: repairDelay, trashTime: trashTime,
            balancePause: .seconds(1), balanceBytes: balanceBytes,
            checkpointEntries: checkpointEntries)
        adjust(&configuration)
        withCore(index) { $0 = MasterCore(configuration) }
        mail[index] = [.start(disks[index].inventory)]
        // An older program as leader would not know of newer formats.
        connect(index, index)
        for other in cores.indices where other != index && isRunning(other) {
            connect(index, other)
            connect(other, index)
        }
    }
    private func connect(_ index: Int, _ other: Int) {
        mail[index].append(
            .connected(
                .master(MasterID(rawValue: UInt16(other + 1))), version: versions[other]))
    }
    /// Tells every master that a chunk server has connected. The leader then also probes its links.
    func connect(_ server: FakeServer, as release: Release = .current) {
        for index in cores.indices {
            deliver(.connected(.server(server.id), version: release.version), to: index)
        }
    }
    /// A master ends, and begins again as the newest release.
    func upgrade(_ index: Int) {
        crash(index)
        versions[index] = Hello.versions.upperBound
        start(index)
    }
    /// A stopped master loses its disk and starts on an empty one.
    func replaceDisk(_ index: Int) {
        disks[index] = MemoryDisk()
        wipes += 1
        start(index)
    }
    /// All masters begin on these disks.
    func start(on disks: [MemoryDisk]) {
        self.disks = disks
        for index in cores.indices { start(index) }
    }
    func crash(_ index: Int) {
        withCore(index) { $0 = nil }
        hanging[index] = nil
        mail[index] = []
        for place in servers.indices where servers[place].target == index {
            turn(place)
        }
    }
    /// A server that was turned away, or cut off, asks the next master that is there.
    private func turn(_ place: Int) {
        for _ in cores {
            servers[place].target = (servers[place].target + 1) % cores.count
            if isRunning(servers[place].target) { return }
        }
    }
    var leader: Int? { summaries.firstIndex { $0?.isLeading ?? false } }
    private func isRunning(_ index: Int) -> Bool { summaries[index] != nil }

    /// Changes, starts or ends a core.
    func withCore<Value>(_ index: Int, _ change: (inout MasterCore?) -> Value) -> Value {
        defer { summaries[index] = cores[index].map { ($0.wakeTime, $0.isLeading) } }
        return change(&cores[index])
    }

    // MARK: Running

    func run(milliseconds: Int) {
        for _ in 0..<milliseconds {
            now = now + .milliseconds(1)
            let due = exchange(&flights, with: [])
            for flight in due {
                if holds(flight.to, flight.frame) {
                    held.append((flight.from, flight.to, flight.frame))
                } else {
                    deliver(flight.frame, from: flight.from, to: flight.to)
                }
            }
            for index in servers.indices { runServer(index) }
            for index in cores.indices { runCore(index) }
        }
    }
    /// Until `condition`, at most ten seconds.
    func run(until condition: (MasterGroup) -> Bool) -> Bool {
        for _ in 0..<10_000 {
            if condition(self) { return true }
            run(milliseconds: 1)
        }
        return false
    }

    private func runServer(_ index: Int) {
        guard servers[index].isUp, now.nanoseconds >= servers[index].nextReport else { return }
        servers[index].nextReport = (now + reportPause).nanoseconds
        servers[index].reports += 1
        post(
            from: .server(servers[index].id), to: servers[index].target,
            servers[index].report.frame(request: servers[index].reports))
    }
    private func post(from: Peer, to: Int, _ frame: Frame) {
        flights.append(Flight(from: from, to: to, frame: frame))
    }

    private func runCore(_ index: Int) {
        while let wake = summaries[index]?.wakeTime, !mail[index].isEmpty || wake <= now {
            let events = mail[index]
            mail[index] = []
            let wall = Timestamp(nanoseconds: now.nanoseconds) + wallErrors[index]
            let time = NodeTime(now: now, wall: wall)
            let effects = withCore(index) { $0?.step(events, at: time) }
            for effect in effects ?? [] { carryOut(effect, index) }
            // Often enough to see a stale set before the patrol refreshes it.
            if checksIndexes, !events.isEmpty, now.nanoseconds / 1_000_000 % 13 == 0,
                let fault = cores[index]?.indexFault
            {
                Issue.record("master \(index + 1): \(fault)")
            }
        }
    }

    private func carryOut(_ effect: NodeEffect, _ index: Int) {
        switch effect {
        case .disk(let effect):
            // What else the core said in this step comes to nothing.
            guard isRunning(index) else { return }
            if hanging[index] != nil {
                hanging[index]?.append(effect)
                return
            }
            guard let result = disks[index].perform(effect) else { return crash(index) }
            mail[index].append(.disk(effect.operation, result))
        case .send(.master(let master), let frame):
            let from = MasterID(rawValue: UInt16(index + 1))
            if isRunning(Int(master.rawValue) - 1) {
                post(from: .master(from), to: Int(master.rawValue) - 1, frame)
            }
        case .send(.client, let frame): replies[frame.request] = try? MetadataReply(frame)
        case .send(.server(let server), let frame):
            if let notice = try? PermitNotice(frame) {
                observeNotices(server, notice)
                if notice.wantsReceipt { confirm(notice.lastBarrier, by: server, to: index) }
            }
            if let probe = try? PathProbe(frame) { answer(probe, from: index) }
            if let request = try? ProbeRequest(frame) { answer(request, by: server, to: index) }
            if let order = try? MediumOrder(frame),
                let place = servers.firstIndex(where: { $0.disk == order.disk })
            {
                servers[place].medium = order.medium
            }
            guard let orders = try? ServerOrders(frame) else { return }
            observeOrders(server, orders)
            guard let place = servers.firstIndex(where: { $0.id == server }), servers[place].isUp
            else { return }
            if orders.isLeader {
                servers[place].obey(orders)
                for fill in orders.fills where servers[place].finishesFills {
                    receiveCopy(fill, from: place)
                }
            } else {
                turn(place)
            }
        case .halt(let reason):
            halts.append(reason)
            withCore(index) { $0 = nil }
        case .report(let text, let isAlarm):
            logLines.append(text)
            if isAlarm { alarms.append(text) }
        case .address, .medium, .measured: break
        }
    }

    /// A server tests its path to every master on request, and reports each echo (C25).
    private func answer(_ probe: PathProbe, from index: Int) {
        let next = PathProbe(probe.step == .echo ? .passed : .test, server: probe.server)
        for master in probe.step == .echo ? [index] : Array(cores.indices) {
            post(from: .server(probe.server), to: master, next.frame())
        }
    }

    private func answer(_ request: ProbeRequest, by server: ServerID, to index: Int) {
        guard let presence = servers.first(where: { $0.id == server && $0.isUp })?.presence else {
            return
        }
        let facts = request.probes.map { _ in ChunkFacts(presence) }
        post(
            from: .server(server), to: index,
            ProbeReply(probes: request.probes, facts: facts).frame())
    }

    private func confirm(_ barrier: Timestamp, by server: ServerID, to index: Int) {
        guard let own = servers.first(where: { $0.id == server && $0.isUp && $0.sendsReceipts })
        else { return }
        let full = VolumeReceipt(lastBarrier: barrier, fences: own.fences.version)
        let partial = PartialReceipt(
            lastBarrier: barrier, fences: full.fences, excepted: own.stalled)
        post(from: .server(server), to: index, own.stalled.isEmpty ? full.frame() : partial.frame())
    }

    /// The learner has all of it at once.
    private func receiveCopy(_ fill: FillOrder, from primary: Int) {
        let learner = servers.firstIndex { $0.disk == fill.learner.disk }
        guard let learner, var copy = servers[primary].sets[fill.set] else { return }
        copy.disk = servers[learner].disk
        copy.isServing = false
        copy.learner = nil
        servers[learner].sets[fill.set] = copy
    }

    /// A master's disk does nothing more, until it goes on.
    func hang(_ index: Int, _ hangs: Bool) {
        let waiting = hanging.removeValue(forKey: index) ?? []
        if hangs { hanging[index] = [] }
        for effect in waiting { carryOut(.disk(effect), index) }
    }
    /// Bytes of all files on a master's disk.
    func diskBytes(_ index: Int) -> Int { disks[index].files.values.reduce(0) { $0 + $1.count } }
    /// Lets something happen to a master's disk; the number of its changes since.
    func plan(_ fault: DiskFault?, at change: Int, of index: Int) {
        disks[index].fault = fault.map { (disks[index].changes + change, $0) }
    }
    /// Whether it happened.
    func written(by index: Int) -> (checkpoints: Int, log: Int) { disks[index].written }
    func hasHappened(_ index: Int) -> Bool {
        disks[index].fault.map { disks[index].changes >= $0.change } ?? false
    }
    /// Files of the log on a master's disk, by name.
    func segments(_ index: Int) -> [DiskFile] {
        disks[index].files.keys.filter { if case .segment = $0 { true } else { false } }.sorted()
    }
    /// Damages a file of a master's disk.
    func damage(_ file: DiskFile, of index: Int, at offset: Int) {
        disks[index].flip(file, at: offset)
    }
    /// Files of checkpoints on a master's disk, by name.
    func checkpointFiles(_ index: Int) -> [DiskFile] {
        disks[index].files.keys.filter { $0 == .checkpoint(0) || $0 == .checkpoint(1) }.sorted()
    }

    func deliver(_ frame: Frame, from: Peer, to index: Int) {
        mail[index].append(.frame(from: from, frame))
    }
    func deliver(_ event: NodeEvent, to index: Int) { mail[index].append(event) }
    /// Delivers all that was held, at once and in order.
    func release() {
        for (from, to, frame) in held { deliver(frame, from: from, to: to) }
        held = []
    }

    // MARK: Clients

    /// Asks one master once.
    func ask(_ request: MetadataRequest, of index: Int) -> MetadataReply? {
        lastRequest += 1
        let number = lastRequest
        let connection = ConnectionID(rawValue: keyID << 48 + request.session.rawValue + 1)
        if keyID != 0 { mail[index].append(.clientKey(connection, key: keyID)) }
        deliver(request.frame(request: number), from: .client(connection), to: index)
        _ = run { $0.replies[number] != nil || !$0.isRunning(index) }
        return replies[number]
    }
    /// Asks the leader until it answers.
    func ask(_ request: MetadataRequest) -> MetadataReply? {
        for _ in 0..<500 {
            guard run(until: { $0.leader != nil }), let leader,
                let reply = ask(request, of: leader)
            else { return nil }
            switch reply {
            case .outcome(.retry), .notLeader: run(milliseconds: 10)
            default: return reply
            }
        }
        return nil
    }
    func query(
        _ query: MetadataQuery, _ session: SessionID = .none
    ) -> MetadataReply? { ask(MetadataRequest(session: session, query: query)) }

    func change(
        _ session: SessionID, _ number: UInt64, _ change: Change
    ) -> Outcome? {
        let reply = ask(
            MetadataRequest(
                session: session, number: RequestNumber(rawValue: number),
                firstIncomplete: RequestNumber(rawValue: number), change: change))
        return reply?.plainOutcome
    }
    /// A session of a cell in which no master is needed any more that every cell begins with (M18).
    func openSession(_ nonce: UInt64) -> SessionID? {
        let isFounded = run { group in
            group.leader.map { (group.cores[$0]?.paxos?.membership.number ?? 0) > 1 } ?? false
        }
        guard isFounded else { return nil }
        let reply = change(.none, 0, .openSession(nonce: nonce, label: "test"))
        guard case .session(let session, _) = reply else { return nil }
        return session
    }
    func create(
        _ session: SessionID, _ number: UInt64, _ name: String, open: Bool = false
    ) -> Attributes? {
        let reply = change(
            session, number,
            .create(
                Creation(
                    parent: .root, name: Array(name.utf8), kind: .file, mode: 0o644, isOpen: open)))
        guard case .created(let attributes, _) = reply else { return nil }
        return attributes
    }
    func status() -> CellStatus? {
        guard case .cell(.status(let status, isLast: true)) = query(.firstStatusPage) else {
            return nil
        }
        return status
    }
}
