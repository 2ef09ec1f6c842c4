// Decides which replica sets the leader reviews next (decision 0044).
//
//   source    sets                                              when
//   changed   with a new record or report; open sets first      at once
//   disks     on a disk that went down, came back or restarted  at once
//   sweep     all, under a new leader or a new goal             at once, unless it is postponed
//   watched   whose next step depends on the time               a share in each round
//   queued    that serve, and wait for a slot, a disk or space   a share in each round
//   patrol    all, for retention times and chunk counts         a share in each periodic round
//
// Invariant: a batch is bounded, and every source gets a share of it.

import Base
import DequeModule
import MasterState

struct ReviewQueue: Sendable {
    private struct Rotation: Sendable {
        var sets = SetIndex()
        var last = SetID.none

        mutating func next(limit: Int) -> [SetID] {
            let batch = sets.rotation(after: last, limit: limit)
            last = batch.last ?? last
            return batch
        }
    }

    private var urgent = SetIndex()
    private var changed = SetIndex()
    private var lastChanged = SetID.none
    /// The sets that are polled. `queued` rotates separately, so that many waiting repairs do not
    /// delay the timers of the sets in `watched`.
    private var watched = Rotation()
    private var queued = Rotation()
    private var disks = Deque<DiskID>()
    private var queuedDisks: Set<DiskID> = []
    /// The remaining sets of the disk that is being reviewed.
    private var walk: [SetID] = []
    /// The set at which the review of all sets continues; nil if no such sweep is running.
    private var sweep: SetID?
    private var repeatsSweep = false
    /// The sweep does not advance. All other sources do.
    private(set) var isSweepPostponed = false
    private var patrol = SetID.none

    var changedCount: Int { urgent.count + changed.count }
    var watchedCount: Int { watched.sets.count + queued.sets.count }
    /// Whether some sets do not yet reflect a change of a disk or of the whole cell.
    var isCatchingUp: Bool { sweep != nil || !walk.isEmpty || !disks.isEmpty }
    var hasWork: Bool {
        changedCount > 0 || sweep != nil && !isSweepPostponed || !walk.isEmpty || !disks.isEmpty
    }

    mutating func add(_ set: SetID, isUrgent: Bool = false) {
        if isUrgent { urgent.insert(set) } else { changed.insert(set) }
    }
    mutating func add(_ state: SetState) { add(state.id, isUrgent: !state.record.isFull) }
    mutating func addSets(on disk: DiskID) {
        if queuedDisks.insert(disk).inserted { disks.append(disk) }
    }
    /// Queues a review of all sets. A running sweep finishes first, so the last sets cannot starve.
    mutating func addAllSets() {
        if sweep == nil { sweep = SetID.none } else if sweep != SetID.none { repeatsSweep = true }
    }
    mutating func postponeSweep() { isSweepPostponed = true }
    mutating func resumeSweep() { isSweepPostponed = false }
    mutating func watch(_ set: SetID, if isWatched: Bool, isQueued: Bool) {
        watched.sets.include(set, if: isWatched && !isQueued)
        queued.sets.include(set, if: isWatched && isQueued)
    }

    /// Removes about `limit` sets that need a review. The result may contain duplicates.
    mutating func takeDue(limit: Int, _ cluster: ClusterMap, _ table: SetTable) -> [SetID] {
        var batch = urgent.ids(after: .none, limit: limit / 3)
        for set in batch { urgent.remove(set) }
        for set in changed.rotation(after: lastChanged, limit: limit * 2 / 3 - batch.count) {
            changed.remove(set)
            lastChanged = set
            batch.append(set)
        }
        if let first = sweep, !isSweepPostponed {
            let share = (limit - batch.count) / (walk.isEmpty && disks.isEmpty ? 1 : 2)
            let page = Self.page(from: first, limit: share, cluster)
            batch += page.sets
            sweep = page.next ?? (repeatsSweep ? SetID.none : nil)
            if page.next == nil { repeatsSweep = false }
        }
        while batch.count < limit {
            if let set = walk.popLast() {
                batch.append(set)
            } else if let disk = disks.popFirst() {
                queuedDisks.remove(disk)
                walk = (cluster.setIDs(on: disk) + table.strays(on: disk)).reversed()
            } else {
                break
            }
        }
        return batch
    }

    mutating func nextWatched(limit: Int) -> [SetID] {
        watched.next(limit: limit) + queued.next(limit: limit)
    }

    mutating func nextPatrolled(limit: Int, _ cluster: ClusterMap) -> [SetID] {
        let page = Self.page(from: patrol, limit: limit, cluster)
        patrol = page.next ?? .none
        return page.sets
    }

    private static func page(from first: SetID, limit: Int, _ cluster: ClusterMap)
        -> (sets: [SetID], next: SetID?)
    {
        var sets = cluster.setRecords(from: first, limit: limit + 1).map(\.key)
        let next = sets.count > limit ? sets.removeLast() : nil
        return (sets, next)
    }
}
