// A member is *foreign* if its disk has another medium than its set. A repair takes such a disk
// rather than none (E18), and the leader moves the replica when the medium has a place for it. It
// also moves a *misplaced* member, which shares a failure domain with another one (C33).

import Base
import MasterState
import Placement
import Wire

extension SetState {
    func isForeign(_ disk: DiskID, _ context: MasterContext) -> Bool {
        record.medium != nil && context.disk(disk)?.medium != record.medium
    }

    func foreignMembers(_ context: MasterContext) -> [DiskID] {
        guard record.medium != nil, !record.configuration.isLost else { return [] }
        return configuration.members.filter { isForeign($0, context) }
    }
}

extension LiveCluster {
    /// A foreign or misplaced member that a better disk could replace, or is about to.
    func replaceableMember(of state: SetState, misplaced: DiskID?, _ context: MasterContext)
        -> DiskID?
    {
        var members = state.foreignMembers(context)
        // Servers in maintenance return with the places that they had.
        if let misplaced, context.metadata.resting.isEmpty { members.append(misplaced) }
        return members.first { member in
            // The copy itself fills its target, which must not end it.
            if let target = state.fill ?? state.learner(context)?.disk,
                state.task?.from ?? member == member, !state.isForeign(target, context)
            {
                return true
            }
            return views.cell.disks.contains { mayReplace(member, with: $0, in: state, context) }
        }
    }

    /// Whether the disk has the set's medium and room. It must be on a host that is no worse than
    /// that of a foreign member, and further from the other members than any other one.
    func mayReplace(
        _ member: DiskID, with disk: ClusterView.Disk, in state: SetState, _ context: MasterContext
    ) -> Bool {
        guard disk.has(state.record.medium), disk.usedPercent < Limits.nearlyFullPercent,
            views.cell.obstacle(disk.id) == nil, !state.configuration.members.contains(disk.id),
            disk.hasRoom(for: state.storedBytes(context))
        else { return false }
        guard state.isForeign(member, context) else {
            return PlacementPolicy.separates(
                disk.id, replacing: member, in: state.configuration.members, views.cell)
        }
        return state.record.isColumn
            ? admits(disk.id, to: state.id, context)
            : PlacementPolicy.keepsHostsApart(
                disk.id, replacing: member, in: state.configuration.members, views.cell)
    }
}
