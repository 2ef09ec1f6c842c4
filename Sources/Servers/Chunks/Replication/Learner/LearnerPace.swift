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

/// What was sent to a member and not acknowledged, in the order of the numbers.
struct SentRecords: Hashable, Sendable {
    private struct Sent: Hashable, Sendable {
        var number: RecordNumber
        var bytes: Int
    }
    private var records = Deque<Sent>()
    private(set) var bytes = 0

    /// What a record costs on its way and on the disk, if it brings nothing.
    private static let overhead = 256
    static func bytes(of record: Record) -> Int { record.payload.count + overhead }

    mutating func append(_ record: Record) {
        let sent = Sent(number: record.number, bytes: Self.bytes(of: record))
        records.append(sent)
        bytes += sent.bytes
    }
    /// They are stored; says how many bytes that were.
    mutating func removeThrough(_ number: RecordNumber) -> Int {
        let before = bytes
        while let first = records.first, first.number <= number {
            bytes -= records.removeFirst().bytes
        }
        return before - bytes
    }
    /// They were lost, and are sent again.
    mutating func removeAbove(_ number: RecordNumber) {
        while let last = records.last, last.number > number {
            bytes -= records.removeLast().bytes
        }
    }
}

/// See the head of this file.
struct LearnerPace: Hashable, Sendable {
    private static let first = 1 << 20
    /// A part of `Limits.prepareCredit`, which writers need too.
    static let most = 4 << 20
    /// After it, twice as much may be under way.
    private static let step = Interval.seconds(10)
    /// Bytes that writes may be ahead of their part, or behind it: what it stores at a time.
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

    /// When the masters ordered it.
    private(set) var since = Instant.zero
    /// Bytes that were stored since then.
    private(set) var stored = 0
    /// When the last of them were.
    private var storedAt = Instant.zero
    /// Bytes that may be written to the set before more are stored; nil: any number.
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

    /// Bytes that may be on their way.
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
    /// Slows the writers down once it has taken long, or has come near.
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
    /// Bytes that may be on their way to a member. A member gets what writers wait for besides.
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

    /// A learner has stored so many bytes more.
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

    /// A learner lacks this record, which was just numbered.
    mutating func noteForLearner(_ record: Record) {
        guard let index = peers.firstIndex(where: \.isLearner) else { return }
        peers[index].pace.write(SentRecords.bytes(of: record))
        if case .drop = record.body { drops.append(record) }
    }
    func drop(_ number: RecordNumber) -> Record? { drops.first { $0.number == number } }

    /// The writers have had their part.
    var awaitsLearner: Bool {
        peers.contains { !$0.isVoter && $0.pace.awaitsStore(now: now) }
    }
}
