// A core for the tests of the loop: it answers clients after a durable write, passes what it is
// told to on to other nodes, and remembers what it saw.
//
// These tests use `Locked`, because the thread sanitizer does not see through a contended `Mutex`.

import Base
import Glibc
import LogStore
import Logging
import Node
import Platform
import Transport
import Wire

/// What all steps of a core saw; a test looks at it from its own thread.
final class Journal: Sendable {
    private let events = Locked<[NodeEvent]>([])
    /// The number of events in each step. A test that holds this lock stops the loop.
    let steps = Locked<[Int]>([])

    func add(_ new: [NodeEvent]) {
        events.withLock { $0 += new }
        steps.withLock { $0.append(new.count) }
    }
    var all: [NodeEvent] { events.withLock { $0 } }
    var stepCount: Int { steps.withLock { $0.count } }
    /// Waits for an event, 10 s at most.
    func saw(_ test: (NodeEvent) -> Bool) -> Bool {
        for _ in 0..<10_000 {
            if all.contains(where: test) { return true }
            usleep(1_000)
        }
        return false
    }
}

/// Requests: head [1] is answered when its payload is durable; [2, master] is sent on to a master
/// as a paxos frame; [3] halts; [4] is never answered; [5] is answered after two oversized frames;
/// [6, master, address…] moves a master; [7] is answered at once.
struct ToyCore: NodeCore {
    static let oversizedFrames = [
        Frame(kind: .readReply, head: Array(repeating: 0, count: Limits.frameHead + 1)),
        Frame(
            kind: .readReply, head: [],
            payload: ArraySlice(repeating: 0, count: Limits.framePayload + 1)),
    ]
    let journal: Journal
    var wakeTime = Instant.zero
    private var operation: UInt64 = 0
    /// The remaining turns of continuous work.
    private var busyTurns = 0
    private var answers: [DiskOperation: (Peer, Frame)] = [:]

    init(_ journal: Journal) { self.journal = journal }

    mutating func step(_ events: [NodeEvent], at time: NodeTime) -> [NodeEffect] {
        journal.add(events)
        wakeTime = time.now + .milliseconds(20)
        var effects: [NodeEffect] = []
        for event in events {
            switch event {
            case .frame(.client(let client), let frame):
                answer(frame, of: .client(client), &effects)
            case .disk(let operation, .done):
                guard let (peer, frame) = answers.removeValue(forKey: operation) else { break }
                effects.append(.send(peer, frame))
            case .start, .frame, .connected, .clientKey, .disconnected, .measure, .stop, .disk,
                .surroundings:
                break
            }
        }
        if busyTurns > 0 {
            (busyTurns, wakeTime) = (busyTurns - 1, time.now)
            usleep(3_000)
        }
        return effects
    }
    private mutating func answer(_ frame: Frame, of client: Peer, _ effects: inout [NodeEffect]) {
        switch frame.head.first {
        case 1:
            operation += 1
            let id = DiskOperation(rawValue: operation)
            answers[id] = (client, frame)
            effects.append(
                .disk(
                    .write(
                        id, .superblock, offset: 0, pieces: [frame.payload], durable: true)))
        case 2:
            let master = Peer.master(MasterID(rawValue: UInt16(frame.head[1])))
            effects.append(.send(master, Frame(kind: .paxos, head: Array(frame.head.dropFirst(2)))))
            effects.append(.send(client, frame))
        case 3:
            effects.append(.halt("as told"))
        case 7:
            effects.append(.send(client, frame))
        case 9:
            // Starts or ends continuous work. The reply tells whether the core was busy.
            var reply = frame
            reply.head = [busyTurns > 0 ? 1 : 0]
            busyTurns = busyTurns > 0 ? 0 : 2_000
            effects.append(.send(client, reply))
        case 5:
            effects += (Self.oversizedFrames + [frame]).map { .send(client, $0) }
        case 6:
            let master = Peer.master(MasterID(rawValue: UInt16(frame.head[1])))
            let network = String(decoding: frame.head.dropFirst(2), as: UTF8.self)
            effects.append(.address(master, PeerAddress(network: network, socket: "", machine: "")))
            effects.append(.send(client, frame))
        default:
            break
        }
    }
}

let cell = CellID(high: 1, low: 2)
let key = CellKey(bytes: [UInt8](repeating: 7, count: 32)).unsafelyUnwrapped

/// A node with a toy core, and its folder, until `stop`.
final class ToyNode: Sendable {
    static let forcedThreads =
        getenv("MARTLET_SOCKET_THREADS").flatMap { Int(String(cString: $0)) } ?? 0

    let journal = Journal()
    private let halted = Locked<String?>(nil)
    let keys = KeyRing(key)
    let validKeys = Locked<[UInt64]>([])
    let isUpgraded = Locked(false)
    let folder: String
    private let loop = Locked<NodeLoop?>(nil)

    init(
        _ identity: PeerIdentity, network: String = "127.0.0.1:0", socket: String = "",
        masters: [MasterMember] = [], socketThreads: Int = ToyNode.forcedThreads,
        folder: String = "/tmp/martlet-node-\(getpid())-\(UInt32.random(in: 0...UInt32.max))"
    ) throws(NodeError) {
        self.folder = folder
        var configuration = ServerConfiguration(
            folder: folder, identity: identity, keys: keys, network: network,
            socket: socket,
            masters: masters)
        configuration.socketThreads = SocketThreadPolicy(forcing: socketThreads)
        let journal = journal
        let started = try NodeLoop.start(
            configuration, logger: Logger(label: "node"),
            halted: { [self] reason in halted.withLock { $0 = reason } },
            makeCore: { _ in
                var core = ToyCore(journal)
                return HostedCore(
                    step: { core.turn($0, $1) },
                    validKeys: { ValidKeys(ids: self.validKeys.withLock { $0 }, isCurrent: true) },
                    isUpgraded: { self.isUpgraded.withLock { $0 } })
            })
        loop.withLock { $0 = started }
    }
    var address: PeerAddress { loop.withLock { $0?.address }.unsafelyUnwrapped }
    var counters: TransportCounters { loop.withLock { $0?.counters }.unsafelyUnwrapped }
    var surroundings: NodeSurroundings? {
        journal.all.compactMap { if case .surroundings(let seen) = $0 { seen } else { nil } }.last
    }
    /// The reason of the halt; nil if the node still runs after 15 s.
    func awaitHalt() -> String? {
        for _ in 0..<15_000 where halted.withLock({ $0 == nil }) { usleep(1_000) }
        return halted.withLock { $0 }
    }
    func stop() {
        loop.withLock { $0 }?.stop()
        loop.withLock { $0 = nil }
        for name in ["lock", "superblock"] { unlink("\(folder)/\(name)") }
        rmdir("\(folder)/segments")
        rmdir(folder)
    }
}

func eventually(_ condition: () -> Bool) -> Bool {
    for _ in 0..<2_000 {
        if condition() { return true }
        usleep(10_000)
    }
    return false
}

func master(_ node: UInt64) -> PeerIdentity { PeerIdentity(cell: cell, role: .master, node: node) }
