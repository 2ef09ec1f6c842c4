// A member is *foreign* if its disk has another medium than its set. A repair takes such a disk
// rather than none (E18), and the leader moves the replica when the medium has a place for it. It
// also moves a *misplaced* member, which shares a failure domain with another one (C33), and a
// full member for which a writer waits (C41).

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

struct Starvation: Sendable {
    /// The time and the answer of a writer's last query.
    fileprivate var asked = Instant.zero
    fileprivate var seconds: UInt32 = 0
    /// When each disk was last a member during a query. A disk that a replica fills has room again
    /// once that has left, so the replica could otherwise go round for ever.
    fileprivate var members: [DiskID: Instant] = [:]
}

extension LiveCluster {
    /// How long a writer waits for the report of a full disk, and for the move of its replica.
    private static let spaceWait: (report: UInt32, move: UInt32) = (3, 300)
    /// A writer that still waits asks again within this time.
    private static let askingTerm = Interval.seconds(5)

    mutating func makeRoom(in set: SetID, _ context: MasterContext) -> UInt32 {
        guard let state = sets.state(of: set, context), !state.record.isColumn else { return 0 }
        let (now, memory) = (context.now, Interval.seconds(Int64(Self.spaceWait.move)))
        var wait = starved[set] ?? Starvation()
        if starved[set] == nil { starved = starved.filter { now - $0.value.asked < memory } }
        var seconds = now - wait.asked < Self.askingTerm ? wait.seconds : 0
        wait.members = wait.members.filter { now - $0.value < memory }
        for member in state.configuration.members { wait.members[member] = now }
        wait.asked = now
        starved[set] = wait
        reviews.add(set, isUrgent: true)
        // Without a full member, either its report is late, or it has moved since the refusal.
        if !fullMembers(of: state, context).isEmpty {
            seconds =
                replaceableMember(of: state, misplaced: nil, context) == nil
                ? 0 : Self.spaceWait.move
        } else if views.cell.disks.contains(where: { hasRoom(on: $0, for: state, context) }) {
            seconds = max(seconds, Self.spaceWait.report)
        }
        starved[set]?.seconds = seconds
        return seconds
    }

    /// Empty unless a writer waits for the set.
    private func fullMembers(of state: SetState, _ context: MasterContext) -> [DiskID] {
        guard wait(for: state, context) != nil else { return [] }
        return state.configuration.members.filter {
            context.disk($0).map(servers.refusesData) == true
        }
    }

    private func wait(for state: SetState, _ context: MasterContext) -> Starvation? {
        guard !starved.isEmpty, let wait = starved[state.id] else { return nil }
        return context.now - wait.asked < Self.askingTerm ? wait : nil
    }

    private func hasRoom(on disk: ClusterView.Disk, for state: SetState, _ context: MasterContext)
        -> Bool
    {
        disk.has(state.record.medium) && disk.usedPercent < Limits.nearlyFullPercent
            && views.cell.obstacle(disk.id) == nil && !state.configuration.members.contains(disk.id)
            && disk.hasRoom(for: state.storedBytes(context))
            && wait(for: state, context)?.members[disk.id] == nil
    }

    /// A full, foreign or misplaced member that a better disk could replace, or is about to.
    func replaceableMember(of state: SetState, misplaced: DiskID?, _ context: MasterContext)
        -> DiskID?
    {
        var members = fullMembers(of: state, context) + state.foreignMembers(context)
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
    /// that of a full or foreign member, and further from the other members than any other one.
    func mayReplace(
        _ member: DiskID, with disk: ClusterView.Disk, in state: SetState, _ context: MasterContext
    ) -> Bool {
        guard hasRoom(on: disk, for: state, context) else { return false }
        guard state.isForeign(member, context) || fullMembers(of: state, context).contains(member)
        else {
            return PlacementPolicy.separates(
                disk.id, replacing: member, in: state.configuration.members, views.cell)
        }
        return state.record.isColumn
            ? admits(disk.id, to: state.id, context)
            : PlacementPolicy.keepsHostsApart(
                disk.id, replacing: member, in: state.configuration.members, views.cell)
    }
}
