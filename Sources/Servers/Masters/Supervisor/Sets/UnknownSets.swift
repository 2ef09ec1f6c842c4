// Tracks replicas of sets that are not in the log. They are kept (S6) until an operator discards
// them (A6). A discard leaves a tombstone on the disk: an empty replica with the members `nobody`.

import Base
import MasterState

struct UnknownSets: Sendable {
    /// The maximum number of unknown sets. Reports of further sets are ignored.
    private static let limit = 65_536
    /// How far `follows` looks ahead. The allocator creates at most this many sets in one round.
    private static let assignedAtOnce: UInt64 = 512
    /// A discard skips this many epochs, because a disk may have promised more than it reports.
    private static let skippedEpochs: UInt64 = 1_024
    /// The placeholder member list that marks a set as discarded.
    static let nobody = [DiskID.none]

    private var ids = SetIndex()
    private var replicas: [SetID: [Replica]] = [:]
    private var byDisk: [DiskID: SetIndex] = [:]
    /// The highest restore number inferred from the reports of chunk servers (A7).
    private(set) var lastRestore: UInt64 = 0

    var isEmpty: Bool { ids.isEmpty }

    mutating func note(restore number: UInt64) { lastRestore = max(lastRestore, number) }

    /// Whether a disk has a set whose identifier the log is about to assign.
    func follows(lastSet: UInt64) -> Bool {
        ids.ids(after: SetID(rawValue: lastSet), limit: 1).contains {
            $0.rawValue - lastSet <= Self.assignedAtOnce
        }
    }

    /// Up to `limit` unknown sets that no operator has discarded, in ascending order.
    func kept(_ restore: RestoreState, limit: Int) -> [SetID] {
        Array(ids.lazy.filter { !restore.isDiscarded($0) }.prefix(limit))
    }

    /// Records a reported replica. Returns true if it is the first one of its set. A set that is
    /// discarded already is tracked only for its deletion.
    mutating func put(_ replica: Replica, of set: SetID, isDiscarded: Bool) -> Bool {
        let (isNew, exists) = (!ids.contains(set), replica.members != Self.nobody)
        guard !isNew || isDiscarded || exists && ids.count < Self.limit else { return false }
        let all =
            (replicas[set] ?? []).filter { $0.disk != replica.disk } + (exists ? [replica] : [])
        replicas[set] = all.isEmpty ? nil : all
        ids.include(set, if: !all.isEmpty && !(isNew && isDiscarded))
        byDisk[replica.disk, default: SetIndex()].include(set, if: exists)
        return isNew && !isDiscarded
    }

    /// Removes and returns the replicas of a set whose identifier the log has now assigned. The set
    /// stays in `ids`, as evidence that the masters have lost state.
    mutating func takeReplicas(of set: SetID) -> [Replica] {
        ids.isEmpty ? [] : replicas.removeValue(forKey: set) ?? []
    }

    /// The orders that empty the disk's replicas of discarded sets.
    func discards(on disk: DiskID, after last: SetID, limit: Int, _ restore: RestoreState)
        -> [SetConfiguration]
    {
        guard restore.hasDiscardedSets, let own = byDisk[disk] else { return [] }
        let due = own.rotation(after: last, limit: own.count).filter(restore.isDiscarded)
        return due.prefix(limit).compactMap { set in
            replicas[set]?.map(\.epoch.rawValue).max().map { epoch in
                SetConfiguration(
                    set: set, epoch: Epoch(rawValue: epoch &+ Self.skippedEpochs), primary: .none,
                    members: Self.nobody)
            }
        }
    }
}
