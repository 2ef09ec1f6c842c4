// Finds gray disks, which work but delay every write (C21, S11). Each primary times its members.
//
//   the primary reports a member as slow    the leader
//   in `slowWindows` consecutive windows    pauses the disk, and evicts it from the set (C7)
//   once, and the disk is paused            evicts it from this set too
//   together with half of the members       does nothing, because the primary may be at fault
//
// A paused disk stays in the sets that it does not delay, and receives no new data.
//
// Invariants:
//  1. A slow disk is not paused if a third of the disks are paused, or too few would remain for new
//     sets. A cell that is slow as a whole therefore keeps working.
//  2. The disks of flapping servers are paused too, but only while the cell can do without them.

import Base
import MasterState
import Placement
import Wire

struct SlowDiskDetector: Sendable {
    /// The maximum number of disks suspected per round. Later reviews find any other slow disks.
    private static let suspectsPerRound = 8

    private var suspects: [ReplicaKey] = []
    private var flushes = SlowFlushes()

    /// Records the members that the primary has reported as slow for long enough.
    mutating func suspectMembers(of state: SetState, _ context: MasterContext) {
        for member in state.slowMembers(context)
        where Int(member.windows) >= Limits.slowWindows && !context.isGray(member.disk) {
            guard suspects.count < Self.suspectsPerRound else { return }
            if suspects.contains(where: { $0.disk == member.disk }) { continue }
            suspects.append(ReplicaKey(set: state.id, disk: member.disk))
        }
    }

    /// Pauses the suspects that are still slow. Runs once in each round.
    mutating func judge(_ cluster: inout LiveCluster, _ context: inout MasterContext) {
        for disk in flushes.observe(cluster.disks, now: context.now) {
            let name = cluster.servers.name(of: disk, context)
            context.report("the flushes of \(name) are slow; check that disk", isAlarm: true)
        }
        for suspect in exchange(&suspects, with: []) where !context.isGray(suspect.disk) {
            guard let state = cluster.sets[suspect.set],
                state.slowMembers(context).contains(where: { $0.disk == suspect.disk })
            else { continue }
            cluster.reviews.add(state)
            guard let disk = context.disk(suspect.disk), mayPause(disk.id, cluster.servers, context)
            else { continue }
            let pause = context.faults.pause(slow: disk, now: context.now)
            context.report(
                "\(cluster.servers.name(of: disk.id, context)) delays writes of set "
                    + "\(state.id), and gets no new data for \(pause.wholeSeconds) s; check its "
                    + "disk and network", isAlarm: true)
        }
        context.faults.needsFlappingDisks = needsFlappingDisks(cluster, context)
    }

    private func mayPause(_ disk: DiskID, _ servers: ServerMonitor, _ context: MasterContext)
        -> Bool
    {
        let all = context.metadata.cluster.diskRecords
        let up = all.filter { servers.isUp($0, now: context.now) }
        let others = up.filter { $0.id != disk && !context.isGray($0.id) }
        return all.count { context.isGray($0.id) } * 3 < up.count
            && context.goal.acceptsWrites(with: Set(others.map(\.server)).count)
    }

    /// Whether flapping disks must stay in use: they are the majority, or too few others remain.
    private func needsFlappingDisks(_ cluster: LiveCluster, _ context: MasterContext) -> Bool {
        let impaired = context.faults.impaired(now: context.now)
        let flapping = Set(impaired.filter { $0.cause == .flapping }.map(\.disk))
        guard !flapping.isEmpty else { return false }
        let view = cluster.views.cell
        let others = view.disks.filter { !flapping.contains($0.id) && view.obstacle($0.id) == nil }
        let servers = Set(others.map(\.server.unit)).count
        return others.count < flapping.count
            || !cluster.goals(context).upperBound.acceptsWrites(with: servers)
    }

    /// The paused disks, and those with slow flushes.
    func impaired(_ context: MasterContext) -> [ImpairedDisk] {
        let paused = context.faults.impaired(now: context.now)
        let slow = Set(flushes.disks).subtracting(paused.map(\.disk)).sorted()
        return paused
            + slow.map { ImpairedDisk(disk: $0, cause: .slow, outages: 0, pauseSeconds: 0) }
    }
}
