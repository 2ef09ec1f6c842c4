// One replica on this disk, with the client requests that wait for it.

import Base
import LogStore
import Replication
import Wire

/// An entry of the `ReplicaTable`. Only the table steps the replica.
struct HostedSet: Sendable {
    struct Outcome {
        var effects: [ReplicaEffect]
        /// The leader should hear of the new state at once.
        var isUrgent: Bool
        var beganServing: Bool
        /// The replica serves, and another member has no space.
        var isPressed: Bool
    }

    private(set) var replica: SetReplica
    /// A cached property of the replica, which would otherwise be copied for each query.
    private(set) var isServing = false
    /// The bytes that the `PeerTable` counts for this set.
    private(set) var charged: [InFlight] = []

    /// Writes that wait for the replica.
    var waiting = FairQueue<PendingWrite>()
    var trims = PendingTrims()
    var leaseWait = LeaseWait()
    /// The epoch in which this replica refused a write to a chunk of another set.
    var refusedEpoch: Epoch?

    init(_ replica: SetReplica) { self.replica = replica }

    /// What a read needs of the replica. The compiler copies the set to call a non-mutating method.
    mutating func readState(now: Instant)
        -> (epoch: Epoch, committed: RecordNumber, hasLease: Bool)
    {
        (replica.promised, replica.committed, replica.hasLease(now: now))
    }

    /// Steps the replica in place, because a copy costs as much as the step.
    mutating func step(
        _ event: ReplicaEvent, fill: DiskFill, peers: borrowing PeerTable, now: Instant
    ) -> Outcome {
        let before = UrgentState(replica)
        replica.diskFill = fill
        if replica.isPrimary { replica.updateTimeouts { peers.timeouts(for: $0, now: now) } }
        let effects = replica.step(event, now: now)
        isServing = replica.isServing
        return Outcome(
            effects: effects, isUrgent: UrgentState(replica) != before,
            beganServing: isServing && !before.isServing,
            isPressed: isServing && replica.othersFill != .roomy)
    }

    mutating func assumeCommitted(through number: RecordNumber, in epoch: Epoch) {
        replica.assumeCommitted(through: number, in: epoch)
    }
    mutating func placed(at place: LogNumber) { replica.placed(at: place) }
    mutating func askWhoIsFull(now: Instant) { replica.askWhoIsFull(now: now) }
    mutating func keepLeaseWanted(now: Instant) -> Bool { replica.keepLeaseWanted(now: now) }
    mutating func renewsLease(now: Instant) -> Bool { replica.renewsLease(now: now) }

    /// Updates the table's count of unacknowledged bytes. Returns true if a peer has fewer now.
    mutating func recharge(_ peers: inout PeerTable) -> Bool {
        let inFlight = replica.inFlight
        guard inFlight != charged else { return false }
        defer { charged = inFlight }
        return peers.replace(charged, with: inFlight)
    }
}

typealias HeldRead = (asker: Asker, request: ReadRequest)

/// The trims of one set that are logged but not committed, and the reads that wait for them.
struct PendingTrims: Sendable {
    private var highest: [ChunkID: UInt32] = [:]
    private var reads: [HeldRead] = []

    /// The highest uncommitted truncation number of a chunk.
    subscript(chunk: ChunkID) -> UInt32? { highest[chunk] }
    mutating func begin(_ trim: CutOrder) { highest[trim.chunk] = trim.truncation }
    mutating func finish(_ trim: CutOrder) {
        if highest[trim.chunk] == trim.truncation { highest[trim.chunk] = nil }
    }
    mutating func hold(_ read: HeldRead) { reads.append(read) }
    mutating func takeReads() -> [HeldRead] { exchange(&reads, with: []) }
}

/// The reads of one set that wait for the primary's lease (C11).
struct LeaseWait: Sendable {
    enum Read: Sendable {
        case unread(HeldRead)
        /// The disk was faster than the backups.
        case finished(ReadUnderWay, [StoredBlock])
    }
    static let limit = Interval.milliseconds(500)

    private var reads: [Read] = []
    /// The time at which the reads are refused or served as on a backup; nil if none waits.
    private(set) var deadline: Instant?
    /// The last wait ended without a lease, and none has been granted since.
    private(set) var hasFailed = false

    mutating func hold(_ read: Read, now: Instant) {
        if deadline == nil { deadline = now + Self.limit }
        reads.append(read)
    }
    mutating func end(hasLease: Bool) -> [Read] {
        (deadline, hasFailed) = (nil, !hasLease)
        return exchange(&reads, with: [])
    }
}

/// The part of a replica's state whose change triggers an immediate report.
private struct UrgentState: Hashable {
    var adopted: Epoch
    var isServing: Bool
    var hasRot: Bool
    var isLearnerReady: Bool
    var silent: Int

    init(_ replica: SetReplica) {
        adopted = replica.adopted
        isServing = replica.isServing
        hasRot = replica.hasRot
        isLearnerReady = replica.learner?.isReady ?? false
        silent = replica.silent.count
    }
}
