// Chooses the disk that receives a new replica. These methods change no state.
//
// Invariant: a restart causes no copy. A set waits for a returned replica that can catch up, and it
// waits for an absent one during the repair delay and during maintenance.

import Base
import FileTree
import MasterState
import Placement
import Wire

enum TargetChoice: Sendable {
    case fill(DiskID, FillKind)
    /// The set waits for a backfill slot of this disk.
    case queue(DiskID, FillKind)
    case wait(WaitReason)
    /// All disks must be searched for a target. `otherwise` is the wait reason if none qualifies.
    case search(otherwise: WaitReason?)
}

extension Repairer {
    /// A returned replica that lacks at most this many records uses a catch-up slot.
    private static let catchUpRecords = UInt64(Limits.preparedRecords / 8)

    @inline(never) func chooseTarget(
        _ task: SetTask, _ state: SetState, _ cluster: LiveCluster, _ context: MasterContext
    ) -> TargetChoice {
        let (set, servers) = (state.configuration, cluster.servers)
        func lag(_ disk: DiskID) -> UInt64 { state.lag(of: disk, context) ?? .max }
        let returned = task.kind == .repair ? returnedDisks(of: state, cluster, context) : []
        let eligible = returned.filter { canJoin($0, state, cluster, context) }
        if let disk = eligible.first(where: { lag($0) <= Self.catchUpRecords }) {
            let busy = [set.primary, disk].first { !queue.isFree($0, for: .catchUp) }
            return busy.map { .queue($0, .catchUp) } ?? .fill(disk, .catchUp)
        }
        guard queue.isFree(set.primary) else { return .queue(set.primary, .copy) }
        if let disk = task.to {
            if state.report(from: disk, context)?.isUnseen(context) == true {
                return .wait(.unseen(disk))
            }
            guard canJoin(disk, state, cluster, context) else {
                return .wait(.place(UnfitDisk(disk: disk, obstacle: nil)))
            }
            return admitMove(of: state, to: disk, cluster.views.cell, context)
        }
        guard task.kind == .repair else { return .search(otherwise: nil) }
        if let disk = eligible.first(where: { queue.isFree($0) }) { return .fill(disk, .copy) }
        // Wait only for a replica that can catch up or is in maintenance. Any other needs a full
        // copy, which an idle disk can receive sooner.
        let awaited = eligible.first {
            lag($0) <= Limits.preparedRecords || context.isInMaintenance($0)
        }
        if let awaited { return .queue(awaited, .copy) }
        let (now, hasLostMember) = (context.now, state.record.memberLeft > .zero)
        let delayEnd = (state.activity.lacksSince ?? now) + context.repairDelay
        var left = max(delayEnd - now, maintenanceLeft(of: state, servers, context))
        if servers.table.awaitsInventory || !servers.disks.unheard.isEmpty, hasLostMember {
            left = max(left, .seconds(1))
        }
        // Waiting is pointless if the disk is back but unusable, or if only the goal rose.
        let expectsDisk =
            set.members.count < state.completeCount
            && (!eligible.isEmpty || returned.isEmpty && mayRegainDisk(state, servers, context))
        guard left > .zero, expectsDisk, set.acceptsWrites else { return .search(otherwise: nil) }
        // A set that was created with too few members takes any suitable disk at once.
        let reason = WaitReason.absent(seconds: left.wholeSeconds)
        return hasLostMember ? .wait(reason) : .search(otherwise: reason)
    }

    /// Searches all disks for the best backfill target. The result may have no free backfill slot.
    @inline(never) func bestTarget(
        _ task: SetTask, _ state: SetState, _ random: inout SeededRandom, _ cluster: LiveCluster,
        _ context: MasterContext
    ) -> DiskID? {
        let (set, bytes) = (state.configuration, state.storedBytes(context))
        var view = cluster.views.cell
        view.medium = state.record.medium
        let staying = set.members.filter { $0 != task.from }
        let isRelocation =
            task.kind == .drain && task.from.map(context.metadata.cluster.isDraining) == false
        let foreign = task.from.flatMap {
            isRelocation && !state.avoided.relocates($0, now: context.now) ? $0 : nil
        }
        func isAllowed(_ disk: DiskID) -> Bool {
            guard !set.members.contains(disk), canJoin(disk, state, cluster, context),
                state.report(from: disk, context)?.isUnseen(context) != true
            else { return false }
            if isRelocation, state.avoids(disk, context) { return false }
            if let foreign, let target = view.disk(disk) {
                return cluster.mayReplace(foreign, with: target, in: state, context)
            }
            guard task.kind == .move, let source = task.from else { return true }
            return PlacementPolicy.isSubstitute(
                disk, source: source, beside: staying, bytes: bytes, in: view)
        }
        if state.record.isColumn,
            let group = context.metadata.tree.stripes.groups(listing: state.id).last
        {
            return cluster.columnSearch(for: group).pick(
                beside: context.metadata.disks(of: group.columns, except: state.id),
                random: &random,
                isAllowed: { $0.hasRoom(for: bytes) && isAllowed($0.id) },
                isPreferred: { queue.isFree($0) })
        }
        return PlacementPolicy.chooseLearner(
            beside: staying, goal: context.goal(of: set), in: view, random: &random,
            isAllowed: isAllowed, isFree: { queue.isFree($0) },
            copysets: { cluster.views.copysets(of: $0, context) })?.disk
    }

    /// Checks whether the target and the plan's rate allow a move to start now.
    func admitMove(
        of state: SetState, to disk: DiskID, _ view: ClusterView, _ context: MasterContext
    )
        -> TargetChoice
    {
        if let obstacle = view.obstacle(disk) {
            return .wait(.place(UnfitDisk(disk: disk, obstacle: obstacle)))
        }
        guard queue.isFree(disk) else { return .queue(disk, .copy) }
        guard let plan = context.metadata.rebalancer.plan?.id,
            pacer.allows([state.configuration.primary, disk], in: plan, now: context.now)
        else { return .wait(.planRate) }
        return .fill(disk, .copy)
    }

    /// Whether the disk can join the set (C22). It must not have failed as a target. A member must
    /// have a network link to it, and the new set needs a primary with links to all members.
    private func canJoin(
        _ disk: DiskID, _ state: SetState, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Bool {
        guard !state.watch.hasFailed(disk) else { return false }
        if state.record.isColumn {
            let source = state.task?.kind == .move ? state.task?.from : nil
            guard cluster.admits(disk, to: state.id, replacing: source, context) else {
                return false
            }
        }
        if cluster.views.cell.links.isIntact { return true }
        let all = state.configuration.members + [disk]
        return cluster.views.cell.hasHub(all.filter { $0 != state.task?.from })
            && (cluster.views.cell.connects(state.configuration.primary, to: [disk])
                || !state.hubs(reaching: all, cluster, context).isEmpty)
    }

    // MARK: Absent disks

    /// The disks that left the set and are up again with their replica.
    private func returnedDisks(of state: SetState, _ cluster: LiveCluster, _ context: MasterContext)
        -> [DiskID]
    {
        let isEmpty = state.primaryReport(context)?.prepared == RecordNumber.none
        return state.reports(context).filter { replica in
            guard !state.configuration.members.contains(replica.disk),
                cluster.servers.isUsable(replica.disk, context), !replica.isUnseen(context)
            else { return false }
            if state.configuration.acceptsWrites,
                cluster.views.cell.wastesServer(replica.disk, beside: state.configuration.members)
            {
                return false
            }
            let obstacle = cluster.views.cell.obstacle(replica.disk, isBack: true)
            let hasRecords = replica.prepared > .none
            // A former member counts even if it left before it had stored anything.
            let isBack = isEmpty || hasRecords || replica.members.contains(replica.disk)
            // A full disk may rejoin: it has most of the data, and the rest fits its reserve (C20).
            return obstacle == nil && isBack || obstacle == .isFull && hasRecords
        }.map(\.disk)
    }

    /// Whether an absent disk may return and bring the set back to its goal.
    private func mayRegainDisk(
        _ state: SetState, _ servers: ServerMonitor, _ context: MasterContext
    )
        -> Bool
    {
        let (set, disks) = (state.configuration, servers.disks)
        guard state.record.memberLeft > .zero else {
            return !context.goal(of: set).isShort(set.members.count + disks.awaited.count)
        }
        // A disk may have gone down since the last round.
        return !disks.awaited.isEmpty || servers.table.awaitsInventory
            || maintenanceLeft(of: state, servers, context) > .zero
            || state.replicas.contains {
                disks.isUp($0.disk) && !servers.isUsable($0.disk, context)
            }
    }

    /// The remaining maintenance time of the servers that were evicted when the set lost a member.
    private func maintenanceLeft(
        of state: SetState, _ servers: ServerMonitor, _ context: MasterContext
    )
        -> Interval
    {
        let away = context.metadata.resting.filter { rest in
            servers.table.read(rest.server) { $0.isUp && $0.inventory.isConfirmed } == false
                && context.metadata.cluster.disks(of: rest.server).contains { disk in
                    !state.configuration.members.contains(disk.id)
                        && context.departures.wasLeaving(disk.id, at: state.record.memberLeft)
                }
        }
        return away.map { $0.until - context.date }.max() ?? .zero
    }

    /// The longest remaining maintenance time of the down servers that have no member of the set.
    /// Nil if the set cannot accept writes, or could not reach its goal even with these servers.
    func maintenanceWait(
        of set: SetConfiguration, _ servers: ServerMonitor, _ context: MasterContext
    )
        -> Interval?
    {
        let homes = Set(set.members.compactMap { context.disk($0)?.server.unit })
        let away = context.metadata.resting.filter { rest in
            rest.until > context.date && servers.table.read(rest.server) { $0.isUp } == false
                && !homes.contains(rest.server.unit)
        }
        let possible = set.members.count + Set(away.map(\.server.unit)).count
        guard set.acceptsWrites, !context.goal(of: set).isShort(possible) else { return nil }
        return away.map { $0.until - context.date }.max()
    }
}
