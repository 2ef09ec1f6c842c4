// Reports that were acknowledged and whose sets have yet to be decoded. After a change of leader
// all disks report all their sets at once, which is far more than one turn can process.
//
// Invariant: the reports of one server are processed in order, before those of the next server.

import Base
import DequeModule
import Wire

struct ReportBacklog: Sendable {
    private static let leastCapacity = 128 << 20
    /// A replica of a set with three members takes 79 bytes in a report.
    private static let bytesPerReplica = 128
    /// Dropped reports are requested again (*refilled*) only while the backlog is below this size.
    private static let refillBytes = 16 << 20
    private static let refillsPerRound = 64

    private let capacity: Int
    private var order = Deque<ServerID>()
    private var frames: [ServerID: Deque<Frame>] = [:]
    private var bytes = 0
    private var refills = 0

    /// The backlog holds one report of every replica, so that a new leader requests none twice.
    init(replicas: Int) { capacity = max(Self.leastCapacity, replicas * Self.bytesPerReplica) }

    var isEmpty: Bool { frames.isEmpty }
    func contains(_ server: ServerID) -> Bool { !isEmpty && frames[server] != nil }

    /// Queues a report. Returns false if the backlog is full.
    mutating func add(_ frame: Frame, from server: ServerID) -> Bool {
        guard bytes + frame.head.count <= capacity else { return false }
        bytes += frame.head.count
        if frames[server] == nil { order.append(server) }
        frames[server, default: Deque()].append(frame)
        return true
    }

    mutating func next() -> (frame: Frame, server: ServerID)? {
        guard let server = order.first, let frame = frames[server]?.popFirst() else { return nil }
        bytes -= frame.head.count
        if frames[server]?.isEmpty == true {
            frames[server] = nil
            _ = order.popFirst()
        }
        return (frame, server)
    }

    mutating func beginRound() { refills = Self.refillsPerRound }

    /// Whether one more server may be asked to resend its dropped reports in this round.
    mutating func admitRefill() -> Bool {
        guard refills > 0, bytes < Self.refillBytes else { return false }
        refills -= 1
        return true
    }
}
