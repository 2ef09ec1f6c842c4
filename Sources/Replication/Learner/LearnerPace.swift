// How fast a copy is made beside clients, and how its set is written meanwhile (C19):
//
//   the copy has taken   on its way to its disk, at most   the set is written
//   less than 10 s       1 MiB                             as ever
//   less than 20 s       2 MiB                             as ever
//   longer               4 MiB                             with half of the bytes that it stores
//
// A set with one copy left, or with too few to be written to, gives 4 MiB at once. A learner that
// lacks no more records than a member may, counts as one that has taken long.
//
// So a copy gets its part of the disks and the network however busy they are, as a client does that
// has as much under way; and it ends, because what it lacks shrinks by half of what it stores.
// Invariant: writes wait for a learner only while it stores something.

import Base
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

    /// When the masters ordered it.
    private(set) var since = Instant.zero
    /// Bytes that were stored since then.
    private(set) var stored = 0
    /// When the last of them were.
    private var storedAt = Instant.zero
    /// Bytes that may be written to the set before more are stored; nil: any number.
    private var share: Int?

    init() {}
    init(since: Instant) {
        self.since = since
        storedAt = since
    }

    /// Bytes that may be on their way.
    func window(now: Instant) -> Int {
        let steps = min(2, (now - since).nanoseconds / Self.step.nanoseconds)
        return share == nil ? Self.first << Int(steps) : Self.most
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
        let isUrgent = configuration?.members.count == 1 || !hasEnoughMembers
        return peer.isVoter || isUrgent ? LearnerPace.most : peer.pace.window(now: now)
    }

    /// A learner has stored so many bytes more.
    mutating func followLearner(_ index: Int, _ stored: Int) {
        peers[index].pace.store(stored, now: now)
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
