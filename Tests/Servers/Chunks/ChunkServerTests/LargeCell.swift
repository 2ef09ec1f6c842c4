// Three chunk servers with many sets, optional hard-disk timing, and a scripted leader that can be
// slow. The cell counts the work that the servers cause.

import Base
import ChunkServer
import DiskModel
import LogStore
import Node
import Wire

/// Three real chunk server cores and a scripted leader, in virtual time.
struct LargeCell {
    struct Server {
        var core: ChunkServerCore?
        var disk = InstantDisk()
        var timing: HardDisk?
        var wakeTime = Instant.zero
        /// Events and the times at which they arrive, in order of time.
        var inbox: [(time: Instant, event: NodeEvent)] = []
        /// What the leader knows of this disk's sets.
        var sets: [SetID: SetReport] = [:]
    }
    struct Counts {
        /// Reports, and the sets in them, that reached the leader.
        var reports = 0
        var reportedSets = 0
        /// Sets in reports that reached a follower.
        var refusedSets = 0
        var replicationFrames = 0
        var syncs = 0
        var turns = 0
        var reads = 0
        var alarms: [String] = []
    }

    private(set) var servers = [Server](repeating: Server(), count: 3)
    private(set) var now = Instant.zero
    private(set) var replies: [UInt64: Frame] = [:]
    private(set) var lastRequest: UInt64 = 0
    private var configurations: [SetConfiguration] = []
    private var fences = FenceList()
    private(set) var leader = MasterID(rawValue: 1)
    var leaderDelay = Interval.zero
    var counts = Counts()

    /// Starts the servers and creates sets on `members`. Server 0 is the primary of all.
    init(sets: Int, members: [Int] = [0, 1, 2], hasHardDisks: Bool = false) {
        for index in servers.indices {
            servers[index].disk.capacity = 1 << 30
            servers[index].timing = hasHardDisks ? HardDisk() : nil
            start(index)
        }
        run(.seconds(1))
        configurations = (1...sets).map {
            SetConfiguration(
                set: SetID(rawValue: UInt64($0)), epoch: .none, primary: Self.disk(0), members: [])
        }
        reconfigure(members: members)
        run(.seconds(1))
    }

    static func disk(_ index: Int) -> DiskID { DiskID(rawValue: UInt64(index) + 101) }
    private static func server(_ index: Int) -> ServerID { ServerID(rawValue: UInt64(index) + 1) }
    private static func location(_ index: Int) -> DiskLocation {
        DiskLocation(
            disk: disk(index), server: server(index),
            address: PeerAddress(network: "", socket: "", machine: ""), isUp: true)
    }

    /// The number of sets whose primary reports this in the current epoch.
    func count(where isTrue: (SetReport) -> Bool) -> Int {
        servers[0].sets.values.count { $0.epoch == configurations[0].epoch && isTrue($0) }
    }

    // MARK: processes

    mutating func start(_ index: Int) {
        servers[index].core = ChunkServerCore(
            ChunkServerConfiguration(
                cell: CellID(high: 1, low: 2), server: Self.server(index), disk: Self.disk(index),
                name: "", rack: "", address: Self.location(index).address,
                masters: [1, 2, 3].map { MasterID(rawValue: $0) }, segmentSize: 16 << 20))
        var inventory = servers[index].disk.inventory
        if servers[index].timing != nil { inventory.kind = .hdd }
        servers[index].inbox = [(now, .start(inventory))]
    }

    mutating func kill(_ index: Int) {
        servers[index].core = nil
        servers[index].inbox = []
        for other in servers.indices { post(.disconnected(.server(Self.server(index))), to: other) }
    }

    // MARK: the leader

    mutating func changeLeader() {
        leader = MasterID(rawValue: leader.rawValue % 3 + 1)
        for index in servers.indices { servers[index].sets = [:] }
    }

    /// Gives every set a new epoch.
    mutating func reconfigure(members: [Int]) {
        for index in configurations.indices {
            configurations[index].epoch = configurations[index].epoch.next
            configurations[index].members = members.map(Self.disk)
        }
        for page in stride(from: 0, to: configurations.count, by: 1_000) {
            var orders = self.orders
            orders.configurations = configurations[page...].prefix(1_000).map {
                SetView(configuration: $0, locations: members.map(Self.location))
            }
            for member in members {
                post(.frame(from: .master(leader), orders.frame()), to: member)
            }
        }
    }

    /// Orders a backfill of every set.
    mutating func fill(_ learner: Int) {
        var orders = self.orders
        orders.fills = configurations.map {
            FillOrder(set: $0.set, epoch: $0.epoch, learner: Self.location(learner))
        }
        post(.frame(from: .master(leader), orders.frame()), to: 0)
    }

    mutating func fence(_ session: SessionID) {
        fences = FenceList(
            version: fences.version + 1, sessions: (fences.sessions ?? []) + [session])
    }

    private var orders: ServerOrders {
        ServerOrders(
            isLeader: true, leader: leader, wantsAllSets: false, configurations: [], drops: [],
            cuts: [], fences: fences)
    }

    private mutating func receive(_ frame: Frame, at master: MasterID, from index: Int) {
        guard frame.isWithinLimits, let report = try? ServerReport(frame) else {
            return counts.alarms.append("invalid report")
        }
        var orders = self.orders
        orders.isLeader = master == leader
        if orders.isLeader {
            counts.reports += 1
            counts.reportedSets += report.sets.count
            for set in report.sets { servers[index].sets[set.set] = set }
        } else {
            counts.refusedSets += report.sets.count
        }
        post(
            .frame(from: .master(master), orders.frame(request: frame.request)), to: index,
            at: orders.isLeader ? now + leaderDelay : now)
    }

    // MARK: a client

    private func context(_ set: Int, _ session: SessionID) -> ChunkContext {
        ChunkContext(
            set: configurations[set].set, epoch: configurations[set].epoch, session: session,
            truncation: 0, cuts: [])
    }
    private func chunk(_ set: Int) -> ChunkID {
        ChunkID(inode: InodeID(rawValue: UInt64(set) + 5), index: 0, version: 0)
    }
    private mutating func ask(_ message: some Message) -> UInt64 {
        lastRequest += 1
        let client = Peer.client(ConnectionID(rawValue: 1))
        post(.frame(from: client, message.frame(request: lastRequest)), to: 0)
        return lastRequest
    }

    /// Writes the first blocks of a set's chunk, one request for each.
    mutating func write(set: Int, blocks: Int, session: SessionID = SessionID(rawValue: 3)) {
        let bytes = [UInt8](repeating: 7, count: Limits.block)
        let sum = Checksum(of: bytes)
        for block in 0..<blocks {
            let extent = Extent(
                chunk: chunk(set), block: UInt16(block), start: 0, length: UInt32(bytes.count),
                codec: .raw, stored: sum, pages: Array(repeating: 0, count: 16), fileEnd: 0,
                modified: .zero, payload: bytes[...])
            _ = ask(
                WriteRequest(
                    context: context(set, session),
                    sequence: RequestNumber(rawValue: lastRequest + 1),
                    firstUnacked: RequestNumber(rawValue: 1), extents: [extent]))
        }
    }

    mutating func read(set: Int, block: UInt16, session: SessionID = SessionID(rawValue: 4))
        -> UInt64
    {
        ask(
            ReadRequest(
                context: context(set, session), chunk: chunk(set), block: block,
                count: 1, backupFrom: nil))
    }

    // MARK: time

    private mutating func post(_ event: NodeEvent, to index: Int, at time: Instant? = nil) {
        guard servers[index].core != nil else { return }
        let time = time ?? now
        let last = servers[index].inbox.lastIndex { $0.time <= time }
        servers[index].inbox.insert((time, event), at: last.map { $0 + 1 } ?? 0)
    }

    mutating func run(_ time: Interval) {
        let end = now + time
        for _ in 0..<1_000_000 {
            let due = servers.indices.filter { servers[$0].core != nil }.map { index in
                (min(servers[index].wakeTime, servers[index].inbox.first?.time ?? end), index)
            }
            guard let (next, index) = due.min(by: <), next < end else {
                now = end
                return
            }
            now = max(now, next)
            step(index)
        }
        preconditionFailure("the cell does not come to rest")
    }

    private mutating func step(_ index: Int) {
        let events = servers[index].inbox.prefix { $0.time <= now }.map(\.event)
        servers[index].inbox.removeFirst(events.count)
        let time = NodeTime(now: now, wall: .zero)
        guard let turn = servers[index].core?.turn(events, time) else { return }
        servers[index].wakeTime = turn.wakeTime
        counts.turns += 1
        for effect in turn.effects {
            switch effect {
            case .disk(let effect):
                if case .read = effect { counts.reads += 1 }
                if case .write(_, _, _, _, durable: true) = effect { counts.syncs += 1 }
                let end = servers[index].timing?.completion(of: effect, at: time.now)
                post(
                    .disk(effect.operation, servers[index].disk.perform(effect)), to: index, at: end
                )
            case .send(.master(let master), let frame): receive(frame, at: master, from: index)
            case .send(.server(let other), var frame):
                // The receiver of a real connection gets one contiguous payload.
                var payload: [UInt8] = []
                for piece in frame.pieces { payload.append(contentsOf: piece) }
                frame.payload = payload[...]
                counts.replicationFrames += 1
                post(.frame(from: .server(Self.server(index)), frame), to: Int(other.rawValue) - 1)
            case .send(.client, let frame): replies[frame.request] = frame
            case .halt(let text), .report(let text, isAlarm: true): counts.alarms.append(text)
            case .address, .medium, .measured, .report: break
            }
        }
    }
}
