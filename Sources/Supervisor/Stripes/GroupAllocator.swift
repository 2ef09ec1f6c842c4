// Keeps open groups of each code on every disk, and chooses the group of an encoding.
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
    /// The most groups that one run creates for a code, and the most that it tries to reuse for a
    /// disk.
    private static let groupsPerRun = 8
    private static let draws = 8
    /// A disk with this many columns reuses the disks of their groups (decision 0045).
    private static let usualColumns = 16
    /// Below this free space, a choice allows for the encodings that have begun.
    private static let tightSpace: UInt64 = 1 << 30

    private var open: [ErasureCode: [SetID]] = [:]
    private var reusable = ReusableSets()
    private var obstacles: [ErasureCode: CodingObstacle] = [:]
    private var nextRun = Instant.zero
    /// The new groups. The next run waits a while for them, or it would create more.
    private var starting: (groups: [SetID], until: Instant) = ([], .zero)

    func obstacle(for code: ErasureCode) -> CodingObstacle? { obstacles[code] }

    mutating func noteCreation(of group: SetID, now: Instant) {
        starting = (starting.groups.suffix(8 * Self.groupsPerRun) + [group], now + .seconds(5))
        nextRun = .zero
    }

    mutating func note(_ state: GroupState, _ context: MasterContext) {
        reusable.note(state.group.key, on: state.disks, isReusable: state.hasRoom(context))
    }

    // MARK: Choosing a group

    /// The emptier of two open groups that have room for a layer of this length.
    func choose(
        _ code: ErasureCode, length: UInt32, random: inout SeededRandom, _ cluster: LiveCluster,
        _ context: MasterContext
    ) -> SetID? {
        guard let all = open[code], !all.isEmpty else { return nil }
        var found: [(group: SetID, percent: Int)] = []
        let first = random.below(all.count)
        for index in (0..<all.count).prefix(4 * Self.draws) where found.count < 2 {
            let id = all[(first + index) % all.count]
            guard let disks = usableDisks(of: id, cluster, context),
                disks.allSatisfy({ hasRoom(for: length, code, on: $0, context) })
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
            Self.isEligible($0, for: group.code, cluster, context)
        }
        return state.hasRoom(context) && disks.count == group.code.width ? disks : nil
    }

    /// The disk must have room for a shard of a whole chunk, or else 1 % of its capacity.
    private static func isEligible(
        _ disk: ClusterView.Disk, for code: ErasureCode, _ cluster: LiveCluster,
        _ context: MasterContext
    ) -> Bool {
        cluster.takesShards(disk, context)
            && disk.hasRoom(for: min(UInt64(Limits.chunk / code.data), disk.capacity / 100))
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
        let codes = context.metadata.tree.volumes.codes
        nextRun = context.now + Self.pause * Int64(max(1, codes.count / 2))
        (open, obstacles) = (open.filter { codes.contains($0.key) }, [:])
        for code in codes { openGroups(of: code, cluster, &context) }
        starting.groups = []
    }

    private mutating func openGroups(
        of code: ErasureCode, _ cluster: LiveCluster, _ context: inout MasterContext
    ) {
        var (kept, counts) = ([SetID](), [DiskID: Int]())
        func keep(_ id: SetID, _ context: MasterContext) {
            guard context.metadata.tree.stripes[id]?.code == code,
                let disks = usableDisks(of: id, cluster, context)
            else { return }
            kept.append(id)
            for disk in disks { counts[disk.id, default: 0] += 1 }
        }
        func lacks(_ disk: DiskID) -> Bool { counts[disk] ?? 0 < Limits.openSetsPerDisk }
        for id in Set((open[code] ?? []) + starting.groups).sorted() { keep(id, context) }
        let eligible = cluster.views.cell.disks.filter {
            Self.isEligible($0, for: code, cluster, context)
        }.map(\.id)
        var (random, created, fits) = (context.random, 0, true)
        for disk in eligible.filter(lacks).shuffled(using: &random) {
            for id in reusable.next(on: disk, limit: 8 * Self.draws) where lacks(disk) {
                if !kept.contains(id) { keep(id, context) }
            }
            guard lacks(disk), created < Self.groupsPerRun, fits else { continue }
            let disks = newDisks(
                code, including: disk, &random, cluster, context, isPreferred: lacks)
            fits = disks != nil
            guard let disks else { continue }
            for member in disks { counts[member, default: 0] += 1 }
            context.submit(.createGroup(code, disks, replacing: nil), for: .createGroup)
            created += 1
        }
        (open[code], context.random) = (kept, random)
        guard created == 0,
            choose(code, length: UInt32(Limits.replicatedChunk), random: &random, cluster, context)
                == nil
        else { return }
        obstacles[code] = Self.wouldFit(code, cluster) ? .full : .tooFewDisks
    }

    /// Whether the code would have enough disks if none were full.
    private static func wouldFit(_ code: ErasureCode, _ cluster: LiveCluster) -> Bool {
        let (view, hosts) = (cluster.views.cell, cluster.views.hosts)
        var counts = hosts.diskCounts.map { _ in 0 }
        for disk in view.disks where view.obstacle(disk.id) ?? .isFull == .isFull {
            if let host = hosts.host(of: disk.server) { counts[host] += 1 }
        }
        return code.mostShards(onOneOf: counts) != nil
    }

    /// Fewer distinct lists of disks make it less likely that several failures hit one group.
    private func newDisks(
        _ code: ErasureCode, including first: DiskID, _ random: inout SeededRandom,
        _ cluster: LiveCluster, _ context: MasterContext, isPreferred: (DiskID) -> Bool
    ) -> [DiskID]? {
        func isAllowed(_ disk: ClusterView.Disk) -> Bool {
            Self.isEligible(disk, for: code, cluster, context)
        }
        let (search, view) = (cluster.columnSearch(for: code), cluster.views.cell)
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
