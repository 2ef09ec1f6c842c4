// A member is *foreign* if its disk has another medium than its set. A repair takes such a disk
// rather than none (E18), and the leader moves the replica when the medium has a place for it.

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
    /// A foreign member that a disk of the set's medium could replace, or is about to.
    func replaceableMember(of state: SetState, _ context: MasterContext) -> DiskID? {
        state.foreignMembers(context).first { member in
            // The copy itself fills its target, which must not end it.
            if let target = state.fill ?? state.learner(context)?.disk,
                state.task?.from ?? member == member,
                context.disk(target)?.medium == state.record.medium
            {
                return true
            }
            return views.cell.disks.contains { mayReplace(member, with: $0, in: state, context) }
        }
    }

    /// Whether the disk has the set's medium and room, and is on a host that is no worse.
    func mayReplace(
        _ foreign: DiskID, with disk: ClusterView.Disk, in state: SetState, _ context: MasterContext
    ) -> Bool {
        guard disk.medium == state.record.medium, disk.usedPercent < Limits.nearlyFullPercent,
            views.cell.obstacle(disk.id) == nil, !state.configuration.members.contains(disk.id),
            disk.hasRoom(for: state.storedBytes(context))
        else { return false }
        return state.record.isColumn
            ? admits(disk.id, to: state.id, context)
            : PlacementPolicy.keepsHostsApart(
                disk.id, replacing: foreign, in: state.configuration.members, views.cell)
    }
}
