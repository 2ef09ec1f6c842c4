// The replicas of one disk, and the indexes that find the few that need attention.
//
// Invariants:
//  1. A set keeps its position until the process ends. Other parts refer to it by that position.
//  2. The heap holds the deadline of every replica that has one, except between `takeDue` and the
//     step that follows.

import Base
import DequeModule
import Replication

/// The replicas of one disk, with their timers and unsynced appends.
struct ReplicaTable: Sendable {
    private var sets: [HostedSet] = []
    private var positions: [SetID: Int] = [:]
    private var ascending: [SetID] = []
    private var deadlines = DeadlineHeap()
    /// The appends that are not durable yet, in log order.
    private var unsynced = Deque<(place: LogNumber, set: Int)>()
    /// The serving primaries that have uncommitted records.
    private var uncommitted: Set<Int> = []
    /// The number of serving primaries.
    private(set) var servingCount = 0

    var indices: Range<Int> { sets.indices }
    func index(of set: SetID) -> Int? { positions[set] }

    subscript(index: Int) -> HostedSet {
        _read { yield sets[index] }
        _modify { yield &sets[index] }
    }

    mutating func add(_ replica: SetReplica) -> Int {
        positions[replica.set] = sets.count
        ascending.insert(replica.set, at: rank(after: replica.set))
        sets.append(HostedSet(replica))
        return sets.count - 1
    }

    /// The set with the next higher identifier.
    func successor(of set: SetID) -> SetID? {
        let rank = rank(after: set)
        return rank < ascending.count ? ascending[rank] : nil
    }

    private func rank(after set: SetID) -> Int {
        ascending.sortedIndex(notBelow: { $0 <= set })
    }

    /// Steps a replica and updates the indexes.
    mutating func step(
        _ index: Int, _ event: ReplicaEvent, fill: DiskFill, peers: borrowing PeerTable,
        now: Instant
    ) -> HostedSet.Outcome {
        let (wasServing, wasUncommitted) = (sets[index].isServing, isUncommitted(index))
        let outcome = sets[index].step(event, fill: fill, peers: peers, now: now)
        deadlines.update(index, to: sets[index].replica.deadline)
        if sets[index].isServing != wasServing { servingCount += wasServing ? -1 : 1 }
        if isUncommitted(index) != wasUncommitted {
            if wasUncommitted { uncommitted.remove(index) } else { uncommitted.insert(index) }
        }
        return outcome
    }

    private func isUncommitted(_ index: Int) -> Bool {
        sets[index].isServing && sets[index].replica.prepared > sets[index].replica.committed
    }

    /// The serving primaries that have uncommitted records, and the last record of each.
    var openWrites: [(set: Int, last: RecordNumber)] {
        uncommitted.sorted().map { ($0, sets[$0].replica.prepared) }
    }

    // MARK: timers

    var nextDeadline: Instant? { deadlines.first }
    /// The sets with a running timer. This includes every primary that expects an answer.
    var active: [Int] { deadlines.sets }

    /// The sets whose deadline has passed. The caller must step each of them.
    mutating func takeDue(_ now: Instant, limit: Int) -> [Int] {
        deadlines.takeDue(now, limit: limit)
    }

    /// Asks the members of a set that were full whether they have space again.
    mutating func askWhoIsFull(_ index: Int, now: Instant) {
        sets[index].askWhoIsFull(now: now)
        deadlines.update(index, to: sets[index].replica.deadline)
    }

    // MARK: appends

    /// Notes that a set must be stepped when this position of the log is durable.
    mutating func awaitSync(of place: LogNumber, _ index: Int) { unsynced.append((place, index)) }

    /// The sets with appends up to this position, ascending.
    mutating func takeSynced(through place: LogNumber) -> [Int] {
        var synced: [Int] = []
        while let first = unsynced.first, first.place <= place {
            if synced.last != first.set { synced.append(first.set) }
            _ = unsynced.removeFirst()
        }
        return synced.count > 1 ? Set(synced).sorted() : synced
    }
}
