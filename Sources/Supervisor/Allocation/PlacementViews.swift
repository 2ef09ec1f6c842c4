// The views of the cell on which placement decides. Each round rebuilds them in two steps.
//
// Each goal in use has its own view and its own open sets (V12). A parameter named `fixed` is the
// goal of a volume, or 0 for the sets that follow the cell's goal.

import Base
import FileTree
import MasterState
import Placement
import Wire

struct PlacementViews: Sendable {
    /// The view for the cell's goal.
    private(set) var cell = ClusterView(servers: [], disks: [], sets: [])
    private var volumes: [UInt8: ClusterView] = [:]
    /// The servers and disks of the next views, between `prepare` and `complete`.
    @Indirect private var prepared: ClusterView?
    private var recentCopysets = RecentCopysets()
    /// Empty in a cell without codes.
    private(set) var hosts = HostMap([], countsServers: false)

    subscript(fixed: UInt8) -> ClusterView? { fixed == 0 ? cell : volumes[fixed] }

    /// Chooses the set of a new chunk. The subscript would retain each table of the cell's view.
    @inline(never) func chooseSet(
        fixed: UInt8, for goal: Redundancy, avoiding: Set<ServerID>, random: inout SeededRandom
    ) -> SetChoice? {
        func choose(in view: ClusterView) -> SetChoice? {
            PlacementPolicy.chooseSet(for: goal, in: view, avoiding: avoiding, random: &random)
        }
        return fixed == 0 ? choose(in: cell) : volumes[fixed].flatMap(choose)
    }

    /// Whether a disk outside the set could be backfilled from `source`.
    func hasTarget(beside members: [DiskID], from source: DiskID) -> Bool {
        cell.disks.contains { disk in
            !members.contains(disk.id) && cell.obstacle(disk.id) == nil
                && cell.connects(source, to: [disk.id])
        }
    }

    mutating func update(links: LinkMap) { cell.links = links }

    mutating func prepare(_ monitor: ServerMonitor, links: LinkMap, _ context: MasterContext) {
        let map = context.metadata.cluster
        let presumesUp = context.now - monitor.since < Limits.serverSilence
        let servers = map.serverRecords.map { record in
            let isUp = monitor.table.read(record.id) { $0.isUp || presumesUp && $0.heard == nil }
            return ClusterView.Server(
                record.id, at: record.address, rack: record.rack, isUp: isUp ?? presumesUp,
                isDraining: map.draining.contains(record.id))
        }
        let disks = map.diskRecords.map { record in
            let report = monitor.diskReport(of: record)
            return ClusterView.Disk(
                id: record.id, server: record.server,
                capacity: report?.capacity ?? record.capacity, used: report?.used ?? 0,
                recentBytes: report?.recentBytes ?? 0, queue: report?.queue ?? 0,
                flushTime: report?.flushTime ?? 0, isGray: context.isGray(record.id),
                hasFailed: !monitor.isUp(record, now: context.now))
        }
        var view = ClusterView(servers: servers, disks: disks, sets: [])
        (view.links, view.setSize) = (links, context.options.setSize)
        if context.metadata.tree.hasCodes { hosts = context.metadata.hosts() }
        prepared = view.adapted(to: context.goal, context)
    }

    mutating func complete(_ sets: SetTable, goals: [UInt8], _ context: MasterContext) {
        guard let disks = prepared.take() else { return }
        (cell, volumes) = (disks.adding(sets, fixed: 0, context), [:])
        for fixed in goals {
            let view = disks.adapted(to: context.goal.overridden(by: fixed), context)
            volumes[fixed] = view.adding(sets, fixed: fixed, context)
        }
    }

    /// The copysets of a disk, including those of pending set creations and backfills.
    func copysets(of disk: DiskID, _ context: MasterContext) -> [[DiskID]] {
        recentCopysets.adding(to: context.metadata.cluster.copysets(of: disk), of: disk)
    }

    mutating func expect(copyset: [DiskID], now: Instant) { recentCopysets.note(copyset, now: now) }
    mutating func expireCopysets(now: Instant) { recentCopysets.expire(now: now) }
}

extension ClusterView {
    /// Allows placement on servers in maintenance and on full disks if the goal requires them.
    fileprivate func adapted(to goal: Redundancy, _ context: MasterContext) -> ClusterView {
        var view = self
        view.rest(context.metadata.resting.map(\.server), goal: goal)
        view.takesFull = !goal.acceptsWrites(with: view.disks.count { view.obstacle($0.id) == nil })
        return view
    }

    /// Adds the open sets with the most members. Among those, it prefers sets that already serve.
    fileprivate func adding(_ sets: SetTable, fixed: UInt8, _ context: MasterContext) -> ClusterView
    {
        var (best, highest): ([OpenSet], Int) = ([], 0)
        forEachOpenSet(in: sets, fixed: fixed) { state in
            let set = state.configuration
            let rank = set.members.count * 2 + (state.isServing ? 1 : 0)
            if rank > highest { (best, highest) = ([], rank) }
            guard rank == highest else { return }
            best.append(
                OpenSet(
                    set: set.set, members: set.members, primary: set.primary,
                    stored: state.storedBytes(context),
                    recentBytes: disk(set.primary)?.recentBytes ?? 0))
        }
        var view = self
        view.replaceSets(best)
        return view
    }

    /// Visits the open sets whose members all accept new chunks.
    func forEachOpenSet(in sets: SetTable, fixed: UInt8, _ body: (SetState) -> Void) {
        for id in sets.open {
            guard let state = sets[id], state.configuration.goal == fixed else { continue }
            let members = state.configuration.members
            if members.allSatisfy(takesChunks), hasHub(members) { body(state) }
        }
    }
}
