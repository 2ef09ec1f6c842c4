// Keeps open groups of each class on every disk, and chooses the group of an encoding.
//
// Whether a group is *open* is not in the log. Any group that serves, has no replacement and is
// below the set size can be opened, so the number of groups follows the coded data.

import Base
import FileTree
import MasterState
import Placement
import Wire

struct GroupAllocator: Sendable {
    private static let pause = Interval.milliseconds(500)
    /// While nothing is encoded, the pause is at least this time for each disk.
    private static let idlePause = Interval.milliseconds(20)
    /// The most groups that one run creates for a class, and the most that it tries to reuse for a
    /// disk.
    private static let groupsPerRun = 8
    private static let draws = 8
    /// A run creates no further group once its searches have examined this many disks.
    private static let examinedDisks = 32_768
    /// A disk with this many columns reuses the disks of their groups (decision 0045).
    private static let usualColumns = 16
    /// Below this free space, a choice allows for the encodings that have begun.
    private static let tightSpace: UInt64 = 1 << 30

    private var open: [GroupClass: [SetID]] = [:]
    private var reusable = ReusableSets()
    private var obstacles: [GroupClass: StorageObstacle] = [:]
    private var nextRun = Instant.zero
    private var nextIdleRun = Instant.zero
    /// The new groups. The next run waits a while for them, or it would create more.
    private var starting: (groups: [SetID], until: Instant) = ([], .zero)

    func obstacle(for kind: GroupClass) -> StorageObstacle? { obstacles[kind] }

    mutating func noteCreation(of group: SetID, now: Instant) {
        starting = (starting.groups.suffix(8 * Self.groupsPerRun) + [group], now + .seconds(5))
        (nextRun, nextIdleRun) = (.zero, .zero)
    }

    mutating func note(_ state: GroupState, _ context: MasterContext) {
        reusable.note(state.group.key, on: state.disks, isReusable: state.hasRoom(context))
    }

    // MARK: Choosing a group

    /// The emptier of two open groups that have room for a layer of this length.
    func choose(
        _ kind: GroupClass, length: UInt32, random: inout SeededRandom, _ cluster: LiveCluster,
        _ context: MasterContext
    ) -> SetID? {
        guard let all = open[kind], !all.isEmpty else { return nil }
        var found: [(group: SetID, percent: Int)] = []
        let first = random.below(all.count)
        for index in (0..<all.count).prefix(4 * Self.draws) where found.count < 2 {
            let id = all[(first + index) % all.count]
            guard let disks = usableDisks(of: id, cluster, context),
                disks.allSatisfy({ hasRoom(for: length, kind.code, on: $0, context) })
            else { continue }
            found.append((id, disks.map(\.usedPercent).max() ?? 0))
        }
        return found.min { $0.percent < $1.percent }?.group
    }

    private func hasRoom(
        for length: UInt32, _ code: ErasureCode, on disk: ClusterView.Disk, _ context: MasterContext
    ) -> Bool {
        guard disk.free < Self.tightSpace else { return true }
        let stripes = context.metadata.tree.stripes
        let begun = stripes.encodings.reduce(0) { sum, encoding in
            guard let group = stripes[encoding.group],
                context.metadata.disks(of: group.columns).contains(disk.id)
            else { return sum }
            return sum + Int(encoding.length) / group.code.data
        }
        return disk.hasRoom(for: UInt64(begun + Int(length) / code.data))
    }

    /// Returns nil unless the group can take stripes now.
    private func usableDisks(of id: SetID, _ cluster: LiveCluster, _ context: MasterContext)
        -> [ClusterView.Disk]?
    {
        guard let group = context.metadata.tree.stripes[id] else { return nil }
        let state = GroupState(group, cluster.sets, context)
        let disks = state.disks.compactMap(cluster.views.cell.disk).filter {
            Self.isEligible($0, for: group.groupClass, cluster, context)
        }
        return state.hasRoom(context) && disks.count == group.code.width ? disks : nil
    }

    /// The disk must have the medium, and room for a shard of a whole chunk or 1 % of its capacity.
    private static func isEligible(
        _ disk: ClusterView.Disk, for kind: GroupClass, _ cluster: LiveCluster,
        _ context: MasterContext
    ) -> Bool {
        disk.has(kind.medium) && cluster.takesShards(disk, context)
            && disk.hasRoom(for: min(UInt64(Limits.chunk / kind.code.data), disk.capacity / 100))
    }

    // MARK: Opening groups

    mutating func openGroups(_ cluster: LiveCluster, _ context: inout MasterContext) {
        guard context.now >= nextRun, !context.proposals.isPending(.createGroup),
            SetAdoption.hasUnusedSetIDs(cluster, context)
        else { return }
        let isStarted = starting.groups.compactMap { context.metadata.tree.stripes[$0] }.allSatisfy
        {
            $0.columns.allSatisfy { cluster.sets[$0]?.isServing == true }
        }
        guard isStarted || context.now >= starting.until else { return }
        let classes = context.metadata.tree.volumes.groupClasses
        let isIdle =
            obstacles.isEmpty && context.metadata.tree.stripes.encodings.isEmpty
            && Set(classes) == Set(open.keys)
        guard !isIdle || context.now >= nextIdleRun else { return }
        nextRun = context.now + Self.pause * Int64(max(1, classes.count / 2))
        nextIdleRun = context.now + Self.idlePause * Int64(cluster.disks.count)
        (open, obstacles) = (open.filter { classes.contains($0.key) }, [:])
        for kind in classes { openGroups(of: kind, cluster, &context) }
        starting.groups = []
    }

    private mutating func openGroups(
        of kind: GroupClass, _ cluster: LiveCluster, _ context: inout MasterContext
    ) {
        var (kept, counts) = (Set<SetID>(), [DiskID: Int]())
        func keep(_ id: SetID, _ context: MasterContext) {
            guard context.metadata.tree.stripes[id]?.groupClass == kind,
                let disks = usableDisks(of: id, cluster, context)
            else { return }
            kept.insert(id)
            for disk in disks { counts[disk.id, default: 0] += 1 }
        }
        func lacks(_ disk: DiskID) -> Bool { counts[disk] ?? 0 < Limits.openSetsPerDisk }
        for id in Set((open[kind] ?? []) + starting.groups).sorted() { keep(id, context) }
        let eligible = cluster.views.cell.disks.filter {
            Self.isEligible($0, for: kind, cluster, context)
        }.map(\.id)
        var (random, created, fits) = (context.random, 0, true)
        let examined = max(1, cluster.disks.count * kind.code.width)
        let most = min(Self.groupsPerRun, 1 + Self.examinedDisks / examined)
        for disk in eligible.filter(lacks).shuffled(using: &random) {
            for id in reusable.next(on: disk, limit: 8 * Self.draws) where lacks(disk) {
                if !kept.contains(id) { keep(id, context) }
            }
            guard lacks(disk), created < most, fits else { continue }
            let disks = newDisks(
                kind, including: disk, &random, cluster, context, isPreferred: lacks)
            fits = disks != nil
            guard let disks else { continue }
            for member in disks { counts[member, default: 0] += 1 }
            context.submit(.createGroup(kind, disks, replacing: nil), for: .createGroup)
            created += 1
        }
        (open[kind], context.random) = (kept.sorted(), random)
        // While nothing is encoded, the waiting layers may all be whole chunks.
        let isEncoding = !context.metadata.tree.stripes.encodings.isEmpty
        let length = UInt32(isEncoding ? Limits.replicatedChunk : Limits.chunk)
        guard created == 0, choose(kind, length: length, random: &random, cluster, context) == nil
        else { return }
        obstacles[kind] = Self.wouldFit(kind, cluster) ? .full : .tooFewDisks
    }

    /// Whether the code would have enough disks if none were full.
    private static func wouldFit(_ kind: GroupClass, _ cluster: LiveCluster) -> Bool {
        let (view, hosts) = (cluster.views.cell, cluster.views.hosts)
        var counts = hosts.diskCounts.map { _ in 0 }
        for disk in view.disks where view.obstacle(disk.id) ?? .isFull == .isFull {
            guard disk.has(kind.medium), cluster.servers.hasReported(disk.server) else { continue }
            if let host = hosts.host(of: disk.server) { counts[host] += 1 }
        }
        return kind.code.mostShards(onOneOf: counts) != nil
    }

    /// Fewer distinct lists of disks make it less likely that several failures hit one group.
    private func newDisks(
        _ kind: GroupClass, including first: DiskID, _ random: inout SeededRandom,
        _ cluster: LiveCluster, _ context: MasterContext, isPreferred: (DiskID) -> Bool
    ) -> [DiskID]? {
        func isAllowed(_ disk: ClusterView.Disk) -> Bool {
            Self.isEligible(disk, for: kind, cluster, context)
        }
        let (view, code) = (cluster.views.cell, kind.code)
        let search = cluster.views.columnSearch(for: kind)
        guard
            let fresh = search.group(
                including: first, random: &random, isAllowed: isAllowed, isPreferred: isPreferred)
        else { return nil }
        let columns = context.metadata.cluster.setIDs(in: [first])
        guard columns.count >= Self.usualColumns else { return fresh }
        let fullest = fresh.compactMap(view.disk).map(\.usedPercent).max() ?? 0
        for _ in 0..<Self.draws {
            let column = columns[random.below(columns.count)]
            guard let group = context.metadata.tree.stripes.groups(listing: column).last,
                group.code == code
            else { continue }
            let known = Set(context.metadata.disks(of: group.columns)).sorted()
            let usable = known.compactMap(view.disk).filter {
                isAllowed($0) && $0.usedPercent <= fullest + 10
            }
            if known.count == code.width, usable.count == code.width,
                search.crowding(of: known) <= search.crowding(of: fresh)
            {
                return known.shuffled(using: &random)
            }
        }
        return fresh
    }
}

extension GroupState {
    fileprivate func hasRoom(_ context: MasterContext) -> Bool {
        group.takesStripes && isServing && stored < context.options.setSize
    }
}
