// The views of the cell on which placement decides. Each round rebuilds them in two steps.
//
// Each class in use has its own view and its own open sets (V12).

import Base
import FileTree
import MasterState
import Placement
import Wire

struct PlacementViews: Sendable {
    /// The view for the cell's class.
    private(set) var cell = ClusterView(servers: [], disks: [], sets: [])
    private var volumes: [SetClass: ClusterView] = [:]
    /// The classes of volumes that would accept writes if their disks were not full.
    private(set) var full: Set<SetClass> = []
    /// The servers and disks of the next views, between `prepare` and `complete`.
    @Indirect private var prepared: ClusterView?
    private var recentCopysets = RecentCopysets()
    /// Empty in a cell without codes.
    private(set) var hosts = HostMap([], countsServers: false)
    /// The rack of each host, for the classes whose stripes can survive the loss of a rack (E19).
    private var racks: [GroupClass: [UInt32]] = [:]
    private var areHostsCurrent = false

    subscript(setClass: SetClass) -> ClusterView? { setClass == .cell ? cell : volumes[setClass] }

    /// Whether each open set of the class has a nearly full disk. No data then moves there from a
    /// stripe or another medium, so that the writers keep the rest.
    func isCrowded(_ setClass: SetClass) -> Bool {
        guard let view = self[setClass], !view.sets.isEmpty else { return full.contains(setClass) }
        return view.sets.allSatisfy { set in
            set.members.contains { view.disk($0)?.usedPercent ?? 0 >= Limits.nearlyFullPercent }
        }
    }

    /// Chooses the set of a new chunk. The subscript would retain each table of the cell's view.
    @inline(never) func chooseSet(
        of setClass: SetClass, for goal: Redundancy, avoiding: Set<ServerID>, ahead: Int,
        excluded: DiskID?, random: inout SeededRandom
    ) -> SetChoice? {
        func choose(in view: ClusterView) -> SetChoice? {
            PlacementPolicy.chooseSet(
                for: goal, in: view, avoiding: avoiding, ahead: ahead, excluded: excluded,
                random: &random)
        }
        return setClass == .cell ? choose(in: cell) : volumes[setClass].flatMap(choose)
    }

    /// Whether a disk outside the set could be backfilled from `source`.
    func hasTarget(beside members: [DiskID], from source: DiskID) -> Bool {
        cell.disks.contains { disk in
            !members.contains(disk.id) && cell.obstacle(disk.id) == nil
                && cell.connects(source, to: [disk.id])
        }
    }

    func columnSearch(for kind: GroupClass) -> ColumnSearch {
        ColumnSearch(kind, in: cell, hosts: hosts, racks: racks[kind] ?? [])
    }

    private mutating func updateHosts(_ view: ClusterView, _ state: MasterState) {
        (hosts, racks, areHostsCurrent) = (state.hosts(), [:], true)
        for kind in state.tree.volumes.groupClasses {
            racks[kind] = ColumnSearch.racks(for: kind, in: view, hosts: hosts)
        }
    }

    /// Must follow each change of the servers, and each new code.
    mutating func forgetHosts() { areHostsCurrent = false }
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
                hasFailed: !monitor.isUp(record, now: context.now), medium: record.medium)
        }
        var view = ClusterView(servers: servers, disks: disks, sets: [])
        (view.links, view.setSize) = (links, context.options.setSize)
        view.separatesMedia = map.separatesMedia
        if !areHostsCurrent, context.metadata.tree.hasCodes { updateHosts(view, context.metadata) }
        prepared = view.adapted(to: context.goal, context)
    }

    mutating func complete(_ sets: SetTable, classes: [SetClass], _ context: MasterContext) {
        guard let disks = prepared.take() else { return }
        (cell, volumes, full) = (disks.adding(sets, of: .cell, context), [:], [])
        for setClass in classes {
            let goal = context.goal.overridden(by: setClass.goal)
            var view = disks.adapted(to: goal, context)
            if let medium = setClass.medium { view.prefer(medium, for: goal) }
            volumes[setClass] = view.adding(sets, of: setClass, context)
            guard view.takesFull else { continue }
            let running = view.disks.count { view.obstacle($0.id) ?? .isFull == .isFull }
            if goal.acceptsWrites(with: running) { full.insert(setClass) }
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

    /// Adds the open sets with the most members. Among those, it prefers sets that already serve,
    /// then those on the most servers, and then those with the fewest members on another medium.
    fileprivate func adding(_ sets: SetTable, of setClass: SetClass, _ context: MasterContext)
        -> ClusterView
    {
        var (best, highest): ([OpenSet], (Int, Int, Int, Int)) = ([], (0, 0, 0, 0))
        forEachOpenSet(in: sets, of: setClass) { state in
            let set = state.configuration
            let foreign = state.foreignMembers(context).count
            let rank = (
                set.members.count, state.isServing ? 1 : 0, serverCount(of: set.members), -foreign
            )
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
    func forEachOpenSet(in sets: SetTable, of setClass: SetClass, _ body: (SetState) -> Void) {
        for id in sets.open {
            guard let state = sets[id], state.record.setClass == setClass else { continue }
            let members = state.configuration.members
            if members.allSatisfy(takesChunks), hasHub(members) { body(state) }
        }
    }
}
