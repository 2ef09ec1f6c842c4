// A schedule that the nested volumes take as their own (V41).
//
// Each nested volume has a copy of the schedule. It *follows* the enclosing volume as long as that
// copy is unchanged, so no other state is needed.

import Base

extension Volume {
    fileprivate var hasSchedule: Bool { schedule.mostSnapshots(lockedFor: 0) > 0 }
    fileprivate func hasSchedule(of other: Volume) -> Bool {
        schedule.kept == other.schedule.kept && lockSeconds == other.lockSeconds
    }
    /// A schedule would expire the snapshots that a mirror has received.
    fileprivate var canFollow: Bool { (state == .active || state == .converting) && mirror == nil }
}

extension FileTree {
    /// Passes a changed schedule on to the volumes that follow it. If it has just begun to apply to
    /// nested volumes, those without a schedule follow too.
    mutating func passSchedule(of id: VolumeID, after old: Volume) {
        guard let new = volumes[id], new.schedulesNested,
            !old.schedulesNested || !new.hasSchedule(of: old)
        else { return }
        for child in volumes.children(of: id).compactMap({ volumes[$0] }) where child.canFollow {
            if child.hasSchedule(of: old) || !old.schedulesNested && !child.hasSchedule {
                copySchedule(of: new, to: child.id)
            }
        }
    }

    /// Gives a volume without a schedule that of the volume in which it now lies. The first
    /// snapshots wait for the next period, so that a new home has its owner by then.
    mutating func inheritSchedule(_ id: VolumeID) {
        guard let volume = volumes[id], volume.canFollow, !volume.hasSchedule,
            let outer = volumes[volume.parent], outer.schedulesNested
        else { return }
        copySchedule(of: outer, to: id)
        volumes.update(id) { [time = context.time] in
            for kind in VolumeSnapshot.Kind.scheduled {
                $0.dueTimes[kind] = kind.nextPeriod(after: time)
            }
        }
    }

    private mutating func copySchedule(of outer: Volume, to id: VolumeID) {
        guard let old = volumes[id] else { return }
        reschedule(id) {
            ($0.schedule.kept, $0.lockSeconds) = (outer.schedule.kept, outer.lockSeconds)
        }
        passSchedule(of: id, after: old)
    }

    /// Whether the nested volumes take the scheduled snapshots in place of this one. Its own would
    /// contain theirs, so it takes them only while they protect other data too.
    func leavesSnapshotsToNested(_ id: VolumeID) -> Bool {
        volumes[id]?.schedulesNested == true && volumes.ledger[id].used.bytes == 0
    }
}
