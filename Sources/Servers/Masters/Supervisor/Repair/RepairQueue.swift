// Admission of backfills: the slots of each disk, and the sets that wait for one (C19).
//
// Invariant: a waiting set is woken when a slot of its disk becomes free, the most urgent first.
// An obsolete queue entry costs only one needless review.

import Base
import DequeModule
import FileTree
import MasterState
import Wire

/// The kind of a backfill. Each disk has a separate pool of slots for each kind.
enum FillKind: Hashable, Sendable {
    /// Transfers up to a whole replica.
    case copy
    /// Readmits a returned replica that lacks few records or none.
    case catchUp

    /// The maximum number of backfills of this kind that one disk sends or receives at a time.
    var slots: Int { self == .copy ? Limits.fillsPerDisk : 256 }
}

/// The priority of a set's task: repairs, then drains, then moves. Within each kind, sets with
/// fewer members come first.
struct RepairRank: Keyed, Comparable, Sendable {
    let set: SetID
    private let urgency: Int

    init(_ state: SetState) {
        set = state.id
        urgency =
            Int(state.task?.kind.rawValue ?? 0) << 8 | state.record.configuration.members.count
    }
    var key: RepairRank { self }
    static func < (left: RepairRank, right: RepairRank) -> Bool {
        (left.urgency, left.set) < (right.urgency, right.set)
    }
}

struct RepairQueue: Sendable {
    private struct Pool: Hashable, Sendable {
        var disk: DiskID
        var kind: FillKind
    }
    /// The maximum number of sets resized at a time. Each resize briefly interrupts a set's writes.
    private static let concurrentResizes = 64

    /// The slot pools that each set's backfill uses on its source disk and on its target disk.
    private var fills: [SetID: [Pool]] = [:]
    private var load: [Pool: Int] = [:]
    private var waiters: [Pool: OrderedTable<RepairRank>] = [:]
    /// The pools that have waiting sets and may have a free slot.
    private var freed = Deque<Pool>()
    private var queuedPools: Set<Pool> = []
    /// The number of target searches left in this turn.
    private var searches = 0
    private var awaitingSearch = OrderedTable<RepairRank>()
    private var plan: Rebalance?
    /// The moves of the latest plan.
    private(set) var moves: [SetID: ReplicaMove] = [:]
    /// The sets whose resize is still in progress.
    private(set) var resizing: [SetID] = []

    var hasWork: Bool { !freed.isEmpty || !awaitingSearch.isEmpty }

    // MARK: Slots

    func isFree(_ disk: DiskID, for kind: FillKind = .copy) -> Bool {
        load[Pool(disk: disk, kind: kind), default: 0] < kind.slots
    }

    /// Acquires or releases disk slots to match the set's current backfill.
    mutating func account(for state: SetState) {
        if state.fill == nil, fills.isEmpty { return }
        let pools = state.fill.map { target in
            let kind = state.activity.fillKind
            return [state.record.configuration.primary, target].map { Pool(disk: $0, kind: kind) }
        }
        let old = fills[state.id]
        guard pools != old else { return }
        fills[state.id] = pools
        for pool in pools ?? [] { load[pool, default: 0] += 1 }
        for pool in old ?? [] {
            load[pool, default: 0] -= 1
            if waiters[pool] != nil, queuedPools.insert(pool).inserted { freed.append(pool) }
        }
    }

    mutating func enqueue(_ state: SetState, at disk: DiskID, for kind: FillKind) {
        waiters[Pool(disk: disk, kind: kind), default: OrderedTable()].insert(RepairRank(state))
    }

    /// Resets the turn's budget of target searches. Returns the sets that may be able to proceed.
    mutating func wake(limit: Int, searches: Int) -> [SetID] {
        self.searches = searches
        var woken = Self.take(searches, from: &awaitingSearch)
        var open: [Pool] = []
        while woken.count < limit, let pool = freed.popFirst() {
            let free = pool.kind.slots - load[pool, default: 0]
            woken += Self.take(free, from: &waiters[pool, default: OrderedTable()])
            if waiters[pool]?.isEmpty == true { waiters[pool] = nil }
            // Check the pool again in the next turn, in case the woken sets leave slots unused.
            if free > 0, waiters[pool] != nil {
                open.append(pool)
            } else {
                queuedPools.remove(pool)
            }
        }
        for pool in open { freed.append(pool) }
        return woken
    }

    private static func take(_ count: Int, from queue: inout OrderedTable<RepairRank>) -> [SetID] {
        let first = Array(queue.prefix(max(0, count)))
        for rank in first { queue.remove(rank) }
        return first.map(\.set)
    }

    /// Whether the set may search for a target now. Otherwise a later turn wakes it.
    mutating func admitSearch(for state: SetState) -> Bool {
        guard searches > 0 else {
            awaitingSearch.insert(RepairRank(state))
            return false
        }
        searches -= 1
        return true
    }

    // MARK: Plans

    /// The move of the running plan that the set has yet to make.
    func openMove(of set: SetID) -> ReplicaMove? {
        guard plan?.state == .running, let move = moves[set] else { return nil }
        return move.state == .waiting ? move : nil
    }

    /// Adopts the log's plan. Returns the sets whose move has changed.
    mutating func follow(_ latest: Rebalance?) -> [SetID] {
        guard latest != plan else { return [] }
        let (old, oldMoves) = (plan, moves)
        plan = latest
        moves = Dictionary((latest?.moves ?? []).map { ($0.set, $0) }) { $1 }
        let sets = ((old?.moves ?? []) + (latest?.moves ?? [])).map(\.set)
        return old?.state == latest?.state ? sets.filter { oldMoves[$0] != moves[$0] } : sets
    }

    // MARK: Resizes

    var mayResize: Bool { resizing.count < Self.concurrentResizes }
    mutating func beginResize(of set: SetID) { resizing.append(set) }
    mutating func endResizes(of sets: [SetID]) { resizing.removeAll(where: sets.contains) }
}
