// The choice of a target for a new replica, and the pace of planned moves.

import Base
import MasterState
import Node
import Placement
import Wire

/// The outcome of looking for the target of a set's task.
enum TargetChoice: Sendable {
    case fill(DiskID, FillKind)
    /// The set waits for a slot of this disk.
    case queue(DiskID, FillKind)
    case wait(WaitReason)
    /// Nothing was decided, and the set keeps its reason for waiting.
    case later
}

/// How much of a plan was begun.
struct CopyPace: Hashable, Sendable {
    /// Of the plan that was last carried out.
    var plan: UInt64 = 0
    var since = Instant.zero
    /// Bytes of its moves that were begun since then.
    var begun: UInt64 = 0
}

extension MasterCore {
    /// The best disk for a new replica. It may be busy with other copies.
    mutating func drawTarget(_ task: SetTask, _ state: SetState, _ view: ClusterView) -> DiskID? {
        let current = state.record.configuration
        let stay = current.members.filter { $0 != task.from }
        let bytes = replica(state, current.primary)?.stored ?? 0
        let isRelocation =
            task.kind == .drain && task.from.map(metadata.cluster.isDraining) == false
        let allowed = Set(
            view.disks.map(\.id).filter { disk in
                guard !current.members.contains(disk), canJoin(disk, state, view),
                    replica(state, disk).map(isUnseen) != true
                else { return false }
                if isRelocation, isAvoided(disk, state) { return false }
                guard task.kind == .move, let source = task.from else { return true }
                return PlacementPolicy.isSubstitute(
                    disk, source: source, beside: stay, bytes: bytes, in: view)
            })
        return PlacementPolicy.chooseLearner(
            beside: stay, goal: goal, in: view, random: &random, isAllowed: allowed.contains,
            isFree: { [repairs] in repairs.isFree($0) })?.disk
    }

    /// The place of a plan's move, if it may be used now.
    mutating func place(_ disk: DiskID, _ view: ClusterView) -> TargetChoice {
        if let obstacle = view.obstacle(disk) {
            return .wait(.place(UnfitDisk(disk: disk, obstacle: obstacle)))
        }
        guard repairs.isFree(disk) else { return .queue(disk, .copy) }
        guard let plan = metadata.rebalancer.plan, mayBegin(plan) else { return .wait(.planRate) }
        return .fill(disk, .copy)
    }

    /// Moves begin as the limit lets them, counted from the plan's start here.
    private mutating func mayBegin(_ plan: Rebalance) -> Bool {
        if lead?.pace.plan != plan.id {
            lead?.pace.plan = plan.id
            lead?.pace.since = time.now
            lead?.pace.begun = 0
        }
        guard plan.bytesPerSecond > 0, let pace = lead?.pace else { return true }
        let elapsed = UInt128((time.now - pace.since).nanoseconds)
        return UInt128(pace.begun) * 1_000_000_000 <= UInt128(plan.bytesPerSecond) * elapsed
    }
}
