// Sets follow the goal (C24). MasterCoreRepair adds replicas. This file removes surplus ones,
// which a lowered goal or the first half of a move at goal 1 leaves behind.
//
// Invariants:
//  1. Only the goal in the log removes replicas, never a master's command line.
//  2. A replica is removed only while the set serves on all members and those that stay are sound.

import Base
import FileTree
import MasterState
import Node
import Placement
import Wire

extension MasterCore {
    /// The fewest members with which the set's next epoch accepts writes.
    func requiredMembers(of set: SetConfiguration) -> Int {
        Int(
            metadata.settings.enforcedGoal == nil
                ? set.minMembers : min(set.minMembers, minMembers(for: set.goal)))
    }

    /// The `minMembers` of a set's next epoch. It rises only once the set has enough members, so
    /// raising the goal never blocks writes.
    func nextMinMembers(of set: SetConfiguration, count: Int) -> UInt8 {
        let least = minMembers(for: set.goal)
        return metadata.settings.enforcedGoal != nil && count >= least ? least : set.minMembers
    }

    func hasSurplus(_ set: SetConfiguration) -> Bool {
        metadata.settings.enforcedGoal != nil && set.members.count > goal(of: set)
    }

    /// Whether the set is empty and no volume has its goal. It then follows the cell again, so that
    /// it is reused and raises no alarm for a goal that nobody wants.
    func hasUnusedGoal(_ record: SetRecord) -> Bool {
        let fixed = record.configuration.goal
        return fixed != 0 && metadata.cluster.set(record.key)?.chunks == 0
            && !metadata.tree.volumeGoals.contains(fixed)
    }

    /// Whether the set has surplus replicas, an unused goal, or another goal's `minMembers`.
    func needsResize(_ state: SetState) -> Bool {
        let set = state.record.configuration
        return !state.isFrozen && !state.isWaiting
            && (hasSurplus(set) || hasUnusedGoal(state.record)
                || set.minMembers != nextMinMembers(of: set, count: set.members.count))
    }

    mutating func resize(_ set: SetID) {
        guard repairs.mayResize, let state = sets[set], !state.isChanging, needsResize(state),
            let kept = keptMembers(of: state, source: repairs.openMove(of: set)?.from)
        else { return }
        propose(kept, for: state)
        repairs.beginResize(of: set)
    }

    /// A resize ends when the set serves again, or has had the time to.
    mutating func watchResizes() {
        let settled = repairs.resizing.filter { set in
            guard let state = sets[set] else { return true }
            return !state.isChanging
                && state.idleSince.map { time.now - $0 >= Limits.grant } ?? true
        }
        repairs.endResizes(of: settled)
    }

    /// At most `goal` members, or nil if too few are sound. `source` is the disk that a plan moves
    /// the set away from.
    private mutating func keptMembers(of state: SetState, source: DiskID?) -> [DiskID]? {
        guard let view = lead?.view else { return nil }
        let set = state.record.configuration
        let goal = goal(of: set)
        var kept = set.members.filter { replica(state, $0)?.hasRot == false }
        guard kept.count >= min(goal, set.members.count) else { return nil }
        while kept.count > goal {
            let leaving =
                kept.first {
                    $0 == source || metadata.cluster.isDraining($0)
                        || state.avoided.relocates($0, now: time.now)
                }
                ?? kept.first { view.disk($0).map { view.isIsolated($0.server) } ?? false }
                ?? kept.first {
                    kept.contains(set.primary) && !view.connects(set.primary, to: [$0])
                }
            let surplus =
                leaving
                ?? PlacementPolicy.chooseSurplus(
                    of: kept, primary: set.primary, in: view, random: &random)
            kept.removeAll { $0 == surplus }
        }
        return kept
    }
}
