// The pace of a backfill, and of the writes to its set (C19).
//
//   age of the backfill   minimum window   writes to the set
//   less than 10 s        1 MiB            unlimited
//   less than 20 s        2 MiB            unlimited
//   longer                4 MiB            half of the bytes that the learner stores
//
// A set with one replica, or with too few to accept writes, starts at 4 MiB. A learner that lacks
// no more records than a member may lack is treated as in the last row.
//
// The minimum gives a backfill the share of a client with that queue depth, however busy the disks
// and the network are. It ends, because its backlog shrinks by half of what the learner stores.
//
// The window grows to 12 MiB while the learner acknowledges within a target delay. The primary
// loads up to 8 MiB at once, one batch ahead, so that a hard disk seeks once per batch.
//
// Invariant: writes wait for a learner only while it makes progress.

package import Base
import DequeModule

/// The records that were sent to a peer and are not acknowledged, in ascending order.
struct SentRecords: Hashable, Sendable {
    private struct Sent: Hashable, Sendable {
        var number: RecordNumber
        var bytes: Int
    }
    private var records = Deque<Sent>()
    private(set) var bytes = 0

    /// The network and disk bytes of a record without a payload.
    private static let overhead = 256
    static func bytes(of record: Record) -> Int { record.payload.count + overhead }

    mutating func append(_ record: Record) {
        let sent = Sent(number: record.number, bytes: Self.bytes(of: record))
        records.append(sent)
        bytes += sent.bytes
    }
    /// Removes acknowledged records, and returns their bytes.
    mutating func removeThrough(_ number: RecordNumber) -> Int {
        let before = bytes
        while let first = records.first, first.number <= number {
            bytes -= records.removeFirst().bytes
        }
        return before - bytes
    }
    /// Removes records that were lost and will be resent.
    mutating func removeAbove(_ number: RecordNumber) {
        while let last = records.last, last.number > number {
            bytes -= records.removeLast().bytes
        }
    }
}

struct LearnerPace: Hashable, Sendable {
    private static let first = 1 << 20
    /// Only a part of `Limits.prepareCredit`, because client writes share that credit.
    static let most = 4 << 20
    /// The minimum window doubles after this time.
    private static let step = Interval.seconds(10)
    /// The most bytes by which writes may exceed or trail their share; a learner stores in bursts.
    private static let burst = most / 2
    private static let largestWindow = 12 << 20
    /// Client reads may queue behind one batch.
    private static let batchBytes = 8 << 20
    /// The delay that a window may cause for the requests that queue behind it.
    private static let targetDelay = Interval.milliseconds(80)
    /// The most records that are loaded at once.
    static let largestBatch = 256

    /// The last record of a burst, whose acknowledgement is timed.
    private struct Probe: Hashable, Sendable {
        var number: RecordNumber
        var since: Instant
    }

    /// The start of the backfill.
    private(set) var since = Instant.zero
    /// The bytes that the learner has stored since the start.
    private(set) var stored = 0
    /// The time of the learner's last progress.
    private var storedAt = Instant.zero
    /// The bytes that clients may write before the learner must store more; nil: unlimited.
    private var share: Int?
    /// The window that the measured delay allows.
    private var measured = 0
    private var probe: Probe?
    /// A moving average of the size of the records.
    private var recordBytes = Limits.block

    init() {}
    init(since: Instant) {
        self.since = since
        storedAt = since
    }

    /// The bytes that may be in flight to the learner.
    func window(isUrgent: Bool, now: Instant) -> Int {
        let steps = min(2, (now - since).nanoseconds / Self.step.nanoseconds)
        return max(measured, share == nil && !isUrgent ? Self.first << Int(steps) : Self.most)
    }
    /// The number of records that fill a window.
    func batch(window: Int) -> Int {
        max(Limits.recordLoads, min(min(window, Self.batchBytes) / recordBytes, Self.largestBatch))
    }

    mutating func send(_ record: Record, now: Instant) {
        recordBytes = (recordBytes * 31 + SentRecords.bytes(of: record)) / 32
        if probe == nil || probe?.since == now { probe = Probe(number: record.number, since: now) }
    }
    /// Scales the window towards the target delay, by a factor of two at most.
    mutating func acknowledge(through number: RecordNumber, isUrgent: Bool, now: Instant) {
        guard let timed = probe, timed.number <= number else { return }
        probe = nil
        let target = isUrgent ? Self.targetDelay * 2 : Self.targetDelay
        let delay = min(max(now - timed.since, target / 2), target * 2)
        let scaled = window(isUrgent: isUrgent, now: now) * Int(target.nanoseconds)
        measured = min(scaled / Int(delay.nanoseconds), Self.largestWindow)
    }

    mutating func store(_ bytes: Int, now: Instant) {
        guard bytes > 0 else { return }
        stored += bytes
        storedAt = now
        share = share.map { min($0 + bytes / 2, Self.burst) }
    }
    /// Starts to throttle client writes when the backfill is old or nearly complete.
    mutating func slowWriters(isNear: Bool, now: Instant) {
        if share == nil, isNear || now - since >= Self.step * 2 { share = Self.burst }
    }
    mutating func write(_ bytes: Int) { share = share.map { max($0 - bytes, -Self.burst) } }

    func awaitsStore(now: Instant) -> Bool {
        share.map { $0 <= 0 } ?? false && now - storedAt < Limits.slowAnswer
    }

    /// See `SetReplica.forgetTimes`.
    mutating func forgetTimes() {
        let isShared = share != nil
        self = LearnerPace()
        if isShared { share = Self.burst }
    }
}

extension SetReplica {
    /// The window of a peer in bytes. A voter receives uncommitted records even beyond it.
    func mostUnderWay(to peer: ReplicaProgress) -> Int {
        peer.isVoter ? LearnerPace.most : peer.pace.window(isUrgent: isEndangered, now: now)
    }
    private var isEndangered: Bool { configuration?.members.count == 1 || !hasEnoughMembers }

    /// The learner, if the next record that it needs must be loaded from the disk.
    package var backfillTarget: DiskID? {
        guard isServing, loading.isEmpty, let index = peers.firstIndex(where: \.isLearner),
            peers[index].hasBegun, peers[index].sent < prepared
        else { return nil }
        let next = peers[index].sent.next
        // A damaged record reaches the learner when it is repaired.
        let isMissing = (window[next] ?? drop(next) ?? loaded[next]) == nil && !isDamaged(next)
        return isMissing ? peers[index].disk : nil
    }

    /// Loads the next batch for the learner.
    mutating func loadBackfill() {
        guard let index = backfillTarget.flatMap(position) else { return }
        let peer = peers[index]
        loadAhead(peer.sent.next, peer.pace.batch(window: mostUnderWay(to: peer)))
    }

    /// Updates the pace after the learner has acknowledged `stored` more bytes.
    mutating func followLearner(_ index: Int, _ stored: Int) {
        let (acknowledged, isUrgent) = (peers[index].acknowledged, isEndangered)
        peers[index].pace.store(stored, now: now)
        peers[index].pace.acknowledge(through: acknowledged, isUrgent: isUrgent, now: now)
        drops.removeAll { $0.number <= peers[index].acknowledged }
        countLearner(index)
        guard !peers[index].isCounted else { return }
        let lacks = prepared.rawValue - peers[index].acknowledged.rawValue
        peers[index].pace.slowWriters(isNear: lacks <= Limits.preparedRecords, now: now)
    }

    /// Charges a new record to the writers' share, and keeps it for the learner if it is a drop.
    mutating func noteForLearner(_ record: Record) {
        guard let index = peers.firstIndex(where: \.isLearner) else { return }
        peers[index].pace.write(SentRecords.bytes(of: record))
        if case .drop = record.body { drops.append(record) }
    }
    func drop(_ number: RecordNumber) -> Record? { drops.first { $0.number == number } }

    /// Whether client writes have used up their share and must wait for the learner.
    var awaitsLearner: Bool {
        peers.contains { !$0.isVoter && $0.pace.awaitsStore(now: now) }
    }
}
