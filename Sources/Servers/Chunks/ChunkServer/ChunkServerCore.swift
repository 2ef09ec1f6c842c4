// The state machine of one disk of a chunk server. It routes client requests, peer messages and the
// leader's orders to the disk's store and replicas. It does no I/O, so the simulator runs it (T7).
//
//  recovering   the store replays its log, and clients must retry
//  serving      normal operation
//  failed       a write or flush failed (S4), or the disk was removed; the process ends
//
// Invariants:
//  1. An acknowledgement is sent in the step in which its record becomes durable (S2).
//  2. Every request gets exactly one final reply, unless its connection closes.
//  3. Waiting requests are bounded in number and bytes (S10).
//  4. A turn visits only the sets that have work. Each part keeps its own index of them.

package import Base
package import LogStore
package import Node
import Replication
package import Wire

package struct ChunkServerConfiguration: Hashable, Sendable {
    package var cell: CellID
    package var server: ServerID
    /// The identifier for a new disk. A formatted disk keeps its own (S8).
    package var disk: DiskID
    /// The name that `status` shows.
    package var name: String
    /// Members of a set are on different racks where possible.
    package var rack: String
    package var address: PeerAddress
    /// The masters of the cell, at least one.
    package var masters: [MasterID]
    /// The segment size of a new disk, in bytes. Nil derives it from the capacity.
    package var segmentSize: Int?
    /// The bytes of log between two checkpoints of the index.
    package var checkpointInterval: Int
    package var scrub: ScrubConfiguration
    package var cleaner: CleanerConfiguration
    package var index: IndexConfiguration
    /// The number of further disks of this process, which listen on the following ports.
    package var laterDisks: UInt8 = 0

    package init(
        cell: CellID, server: ServerID, disk: DiskID, name: String, rack: String,
        address: PeerAddress, masters: [MasterID], segmentSize: Int? = nil,
        checkpointInterval: Int = 1 << 30, scrub: ScrubConfiguration = ScrubConfiguration(),
        cleaner: CleanerConfiguration = CleanerConfiguration(),
        index: IndexConfiguration = IndexConfiguration()
    ) {
        self.cell = cell
        self.server = server
        self.disk = disk
        self.name = name
        self.rack = rack
        self.address = address
        self.masters = masters
        self.segmentSize = segmentSize
        self.checkpointInterval = checkpointInterval
        self.scrub = scrub
        self.cleaner = cleaner
        self.index = index
    }
}

/// Whether the leader hears from a disk.
package enum DiskContact: Sendable {
    case recovering
    /// No leader answers the disk's reports.
    case searching
    case reporting
}

/// The parts of one disk. Each part owns its state, and the core passes results between them.
package struct ChunkServerCore: NodeCore {
    enum Phase: Hashable, Sendable {
        case recovering, serving, failed
        /// The disk takes part in no set, and only answers the reads that a backup may (C31).
        case readOnly

        var isReadable: Bool { self == .serving || self == .readOnly }
    }

    /// The most sets that one kind of background work visits in a turn.
    static var setsPerTurn: Int { 256 }

    let configuration: ChunkServerConfiguration
    var phase = Phase.recovering
    package internal(set) var store: DiskStore
    /// The identifier and the incarnation are read from the superblock when the store is ready.
    var disk: DiskID
    var incarnation = Incarnation(rawValue: 0)
    private(set) var surroundings = NodeSurroundings(
        space: DiskSpace(), connections: ConnectionCounts())

    var sets = ReplicaTable()
    var peers = PeerTable()
    var backlog = WriteBacklog()
    var backfills = BackfillScheduler()
    var fences = Fences()
    var scrub = ReplicaScrub()
    var reporter: Reporter
    var witness = LogWitness()
    var pending = PendingOperations()
    var clients = ClientTable()
    var load = DiskLoad()
    /// The reads whose blocks wait for a lease, over all sets.
    var finishedReads = 0
    /// The leader has sent a `PermitNotice`, which precedes its orders in a cell with volumes.
    package internal(set) var hasVolumes = false
    /// The last epoch of each set that was on the disk at the start. A set has taken the restarted
    /// disk back when the disk is a member in a later epoch.
    package internal(set) var recoveredEpochs: [SetID: Epoch] = [:]

    private(set) var now = Instant.zero
    var effects: [NodeEffect] = []

    package init(_ configuration: ChunkServerConfiguration) {
        precondition(!configuration.masters.isEmpty, "a cell without masters")
        self.configuration = configuration
        disk = configuration.disk
        reporter = Reporter(masters: configuration.masters)
        let log = LogConfiguration(
            cell: configuration.cell, owner: .server(configuration.server),
            disk: configuration.disk, segmentSize: configuration.segmentSize)
        store = DiskStore(
            StoreConfiguration(
                log: log, checkpointInterval: configuration.checkpointInterval,
                scrub: configuration.scrub, cleaner: configuration.cleaner,
                index: configuration.index))
    }

    package mutating func step(_ events: [NodeEvent], at time: NodeTime) -> [NodeEffect] {
        precondition(phase != .failed, "stepped after it halted")
        now = time.now
        for event in events where phase != .failed { take(event) }
        if phase == .serving {
            wakeSets()
            advanceFences()
            drainQueues()
            advanceBackfills()
            apply(store.scrub(now: now, wall: time.wall))
            compareCopies(time.wall)
            foldBlocks()
        }
        if phase != .failed { apply(store.flush(now: now)) }
        // A read-only disk keeps its incarnation, so its report numbers must not begin again.
        if phase == .readOnly { reporter.start(after: UInt64(clamping: time.wall.nanoseconds)) }
        if phase.isReadable { reportIfDue() }
        return exchange(&effects, with: [])
    }

    package var wakeTime: Instant {
        if phase == .readOnly { return reporter.wakeTime }
        var first = store.wakeTime
        guard phase == .serving else { return first }
        first = min(first, reporter.wakeTime, store.scrubTime(now))
        if !pending.isFolding { first = min(first, store.foldTime(now)) }
        if let deadline = sets.nextDeadline { first = min(first, deadline) }
        if let start = backfills.wakeTime(peers) { first = min(first, max(start, now)) }
        if fences.hasDueSets { first = min(first, now) }
        return first
    }

    /// The getter is mutating because a nonmutating one would copy the whole core in every turn.
    package var contact: DiskContact {
        @inline(never) mutating get {
            !phase.isReadable ? .recovering : reporter.hasLeader ? .reporting : .searching
        }
    }

    private mutating func take(_ event: NodeEvent) {
        switch event {
        case .start(let inventory):
            apply(store.start(inventory))
        case .disk(let operation, let result):
            apply(store.completed(operation, result, now: now))
        case .frame(let peer, let frame): take(frame, from: peer)
        case .connected(.master(let master), let version): noteVersion(version, of: master)
        case .connected: break
        case .clientKey(let connection, let key): clients.authenticate(connection, key: key)
        case .stop: store.expediteMark()
        case .measure: effects.append(.measured(measures))
        case .disconnected(.client(let connection)): clients.disconnect(connection)
        case .disconnected(.server(let server)): loseServer(server)
        case .disconnected(.master(let master)): reporter.lose(master, now: now)
        case .surroundings(let seen):
            surroundings = seen
            store.learn(free: seen.space.free)
        }
    }

    private mutating func take(_ frame: Frame, from peer: Peer) {
        switch (frame.kind, peer) {
        case (.writeRequest, .client(let connection)), (.fillRequest, .client(let connection)):
            takeWrite(frame, Asker(connection: connection, request: frame.request))
        case (.overlayWrite, .client(let connection)):
            takeOverlayWrite(frame, Asker(connection: connection, request: frame.request))
        case (.reserveRequest, .client(let connection)):
            takeClaim(frame, Asker(connection: connection, request: frame.request))
        case (.readRequest, .client(let connection)), (.pageRequest, .client(let connection)):
            takeRead(frame, Asker(connection: connection, request: frame.request))
        case (.copyRequest, .client(let connection)):
            takeCopy(frame, Asker(connection: connection, request: frame.request))
        case (.replication, .server(let server)) where phase == .serving:
            takeReplication(frame, from: server)
        case (.orders, .master(let master)) where phase.isReadable:
            takeOrders(frame, from: master)
        case (.mediumOrder, .master(let master)) where phase.isReadable:
            takeMedium(frame, from: master)
        case (.pathProbe, .client):
            let echo = PathProbe(.echo, server: configuration.server)
            effects.append(.send(peer, echo.frame(request: frame.request)))
        case (.pathProbe, .master(let master)): answerPathProbe(frame, from: master)
        case (.linkProbe, .master), (.linkProbe, .server): forwardProbe(frame, from: peer)
        case (.probeRequest, .master(let master)) where phase.isReadable:
            takeProbes(frame, from: master)
        case (.auditRequest, .master): break
        case (.archiveWrite, .master(let master)): takeArchiveWrite(frame, from: master)
        case (.archiveQuery, .client(let connection)):
            takeArchiveQuery(frame, Asker(connection: connection, request: frame.request))
        case (.logMark, .master(let master)):
            guard let mark = try? LogMark(frame) else {
                return alarm("invalid log mark from master \(master)")
            }
            witness.note(mark)
        case (.keyListUpdate, .master(let master)):
            do throws(DecodeError) {
                let request = clients.permits.learn(try KeyListUpdate(frame), now: now)
                if let request { effects.append(.send(peer, request.frame())) }
            } catch {
                alarm("invalid key list from master \(master): \(error)")
            }
        case (.permitNotice, .master(let master)):
            takeNotice(frame, from: master)
        default: break
        }
    }

    // MARK: replies

    /// Opens a request. Returns false if the caller must answer `busy` (S10).
    mutating func admit(_ asker: Asker) -> Bool {
        guard clients.admit(asker) else { return false }
        backfills.noteClientRequest()
        return true
    }

    /// Sends the final reply to an admitted request.
    mutating func finish(_ asker: Asker, _ reply: some Message) {
        clients.finish(asker)
        send(asker, reply)
    }

    /// Sends a partial reply, or refuses a request that was not admitted.
    mutating func send(_ asker: Asker, _ reply: some Message) {
        effects.append(.send(.client(asker.connection), reply.frame(request: asker.request)))
    }

    mutating func alarm(_ text: String) { effects.append(.report(text, isAlarm: true)) }
}

extension WriteReply {
    init(_ status: ChunkStatus, _ epoch: Epoch = .none) {
        self.init(status: status, epoch: epoch, number: .none)
    }
}
