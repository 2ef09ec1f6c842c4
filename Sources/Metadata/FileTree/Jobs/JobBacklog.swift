// The chains on which work remains, in one queue for each volume. The volumes take turns (V29).
//
// Invariants:
//  1. Each entry is in the queue of its volume, and each queue has one place in `turns`.
//  2. If an entry is dropped for lack of room, its volume is in `overflowed`.

import Base

struct JobBacklog: Sendable {
    struct Entry: Keyed, Sendable {
        let key: ChainHead
        let volume: VolumeID
        /// A checksum of the jobs. It tells new work from a repetition.
        let signature: UInt32
        let movingBytes: UInt32
        let isTooDeep: Bool
        /// Whether a worker has received these jobs, and how often they were postponed.
        var wasOffered = false
        var waits: UInt8 = 0
        var due: Instant

        var isFresh: Bool { !wasOffered && waits == 0 }

        /// The first wait is half a second. It doubles six times.
        mutating func postpone(now: Instant) {
            (due, waits) = (now + .milliseconds(500 << waits), min(waits + 1, 6))
        }
    }
    private struct Ticket: Keyed, Comparable, Sendable {
        let due: Instant
        let head: ChainHead
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            (left.due, left.head) < (right.due, right.head)
        }
    }
    private struct Turn: Keyed, Comparable, Sendable {
        let time: Instant
        let round: Int
        let volume: VolumeID
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            (left.time, left.round, left.volume) < (right.time, right.round, right.volume)
        }
    }
    private struct Queue: Sendable {
        var tickets = OrderedTable<Ticket>()
        /// The volume's last turn.
        var served = (time: Instant.zero, round: 0)
    }

    /// The most fresh entries, and the most other ones. A volume can always have its equal share.
    private let limit: Int
    private var entries = OrderedTable<Entry>()
    private var freshCount = 0
    private var queues: [VolumeID: Queue] = [:]
    private var turns = OrderedTable<Turn>()
    private var round = 0
    private(set) var overflowed: Set<VolumeID> = []
    /// The totals of the entries. Volumes with a total of 0 are absent.
    private(set) var movingBytes: [VolumeID: Int] = [:]
    private(set) var deepChains: [VolumeID: Int] = [:]

    init(limit: Int) { self.limit = limit }

    subscript(head: ChainHead) -> Entry? { entries[head] }
    var hasRoom: Bool { freshCount < limit / 2 }

    /// The volume that has waited longest with an entry that is due.
    func nextVolume(now: Instant) -> VolumeID? {
        turns.first { _ in true }.flatMap { $0.time <= now ? $0.volume : nil }
    }

    func nextHead(in volume: VolumeID, now: Instant) -> ChainHead? {
        firstTicket(of: volume).flatMap { $0.due <= now ? $0.head : nil }
    }

    /// Adds or replaces an entry.
    mutating func insert(_ entry: Entry) {
        remove(entry.key)
        let peers = entry.isFresh ? freshCount : entries.count - freshCount
        guard peers < limit || queues[entry.volume]?.tickets.count ?? 0 <= limit / Limits.volumes
        else {
            overflowed.insert(entry.volume)
            return
        }
        entries.insert(entry)
        count(entry, sign: 1)
        update(entry.volume) { $0.tickets.insert(Ticket(due: entry.due, head: entry.key)) }
    }

    mutating func remove(_ head: ChainHead) {
        guard let entry = entries.remove(head) else { return }
        count(entry, sign: -1)
        update(entry.volume) { $0.tickets.remove(Ticket(due: entry.due, head: head)) }
    }

    /// Puts a volume behind all others that are waiting.
    mutating func endTurn(of volume: VolumeID, now: Instant) {
        round += 1
        update(volume) { [round] in $0.served = (now, round) }
    }

    mutating func takeOverflowed() -> Set<VolumeID> { exchange(&overflowed, with: []) }

    private func firstTicket(of volume: VolumeID) -> Ticket? {
        queues[volume]?.tickets.first { _ in true }
    }

    private func turn(of volume: VolumeID) -> Turn? {
        guard let first = firstTicket(of: volume), let served = queues[volume]?.served else {
            return nil
        }
        return Turn(time: max(first.due, served.time), round: served.round, volume: volume)
    }

    private mutating func update(_ volume: VolumeID, _ change: (inout Queue) -> Void) {
        if let old = turn(of: volume) { turns.remove(old) }
        change(&queues[volume, default: Queue()])
        if let new = turn(of: volume) { turns.insert(new) } else { queues[volume] = nil }
    }

    private mutating func count(_ entry: Entry, sign: Int) {
        func add(_ amount: Int, to total: inout Int?) {
            let sum = (total ?? 0) + sign * amount
            total = sum == 0 ? nil : sum
        }
        if entry.isFresh { freshCount += sign }
        if entry.isTooDeep { add(1, to: &deepChains[entry.volume]) }
        add(Int(entry.movingBytes), to: &movingBytes[entry.volume])
    }
}

extension JobBacklog {
    /// A worker's own steps change its chain. This delay keeps a second worker away meanwhile.
    private static let settling = Interval.seconds(1)

    /// Inspects a chain and updates its entry. Unchanged jobs keep their time.
    @discardableResult mutating func review(
        _ head: ChainHead, _ inspector: ChainInspector, _ budget: inout Int, now: Instant
    ) -> ChainWork? {
        guard let work = inspector.work(on: head, &budget) else {
            remove(head)
            return nil
        }
        // After another change of the goal, the same job is new work.
        var writer = ByteWriter()
        writer.put(work.jobs, inspector.tree.volumes.goalBarrier(of: work.volume))
        var entry = Entry(
            key: head, volume: work.volume, signature: Checksum(of: writer.bytes).value,
            movingBytes: work.isMoving ? work.length : 0, isTooDeep: work.isTooDeep, due: now)
        if let old = entries[head] {
            if old.signature == entry.signature {
                (entry.wasOffered, entry.waits, entry.due) = (old.wasOffered, old.waits, old.due)
            } else {
                entry.due = min(old.due, now + Self.settling)
            }
        }
        insert(entry)
        return work
    }

    /// Reviews the chains of a sweep until it ends or has used up the budget.
    mutating func review(
        _ sweep: inout LayerSweep, _ inspector: ChainInspector, _ budget: inout Int, now: Instant,
        needsRoom: Bool = false
    ) {
        while budget > 0, !sweep.isFinished, hasRoom || !needsRoom {
            if let head = sweep.next(inspector.tree, &budget) {
                review(head, inspector, &budget, now: now)
            } else {
                budget -= 1
            }
        }
    }
}
