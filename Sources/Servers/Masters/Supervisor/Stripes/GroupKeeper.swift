// Watches the groups, replaces their bad columns, and ends the unused ones (decision 0070).
//
//   condition of a group                                          the leader
//   a column is damaged, or is given up                           replaces that column
//   a column has not served or has lacked shards for the repair   the same, outside maintenance
//   delay
//   a column has had surplus shards for 10 s                      the same
//   the disk of a running rebuild is full                         the same
//   another host with room would be less crowded (E19)            the same, for one column
//   it is unused, and replaced, faulty or of no volume's class    ends the group
//
// Invariant: a group is reviewed after each review of one of its columns, and is polled while it
// waits for something.

package import Base
import FileTree
import MasterState
import Placement
package import Wire

package struct GroupKeeper: Sendable {
    /// A group that is not in order.
    private struct Fault: Sendable {
        var spare: Int
        /// The stored bytes of the missing shards; nil if no stripe lacks a shard.
        var missingBytes: UInt64?
        var lacksShardsSince: Instant?
        var surplusSince: Instant?
        /// A column that a less crowded host could take.
        var crowded: SetID?
        /// Its stripes are on their way to better disks, or should be.
        var isMoving = false
    }
    private static let reviewsPerTurn = 128
    /// The most disks that the searches of one turn examine.
    private static let examinedDisks = 32_768
    /// A report can lag behind the log, so it must lack shards for at least this long.
    private static let reportLag = Interval.seconds(10)

    private var changed = SetIndex()
    private var watched = SetIndex()
    private var lastChanged = SetID.none
    private var lastWatched = SetID.none
    private var faults: [SetID: Fault] = [:]
    /// The degraded groups by their spare count, from 1 below 0 up.
    private var degraded = [SetIndex](
        repeating: SetIndex(), count: ErasureCode.parityShards.count + 2)
    private var crowded = SetIndex()
    private var moving = SetIndex()
    package private(set) var missingBytes: UInt64 = 0
    /// The groups with a pending command, and the disks that it reserves.
    private var pending: [SetID: [DiskID]] = [:]
    private var searches = 0
    private var allocator = GroupAllocator()
    private var rebuilds = RebuildQueue()

    var hasWork: Bool { !changed.isEmpty }

    // MARK: Input

    mutating func noteChange(of group: SetID) { changed.insert(group) }

    mutating func noteReview(of column: SetID, _ context: MasterContext) {
        let stripes = context.metadata.tree.stripes
        for group in stripes.groups(listing: column) {
            for one in [group] + stripes.groups(replacedBy: group.key) { changed.insert(one.key) }
        }
    }

    mutating func noteCreation(of group: SetID, now: Instant) {
        allocator.noteCreation(of: group, now: now)
    }

    /// Completes a command for a group.
    mutating func finishChange(of group: SetID) {
        rebuilds.count(pending.removeValue(forKey: group) ?? [], -1)
        changed.insert(group)
    }

    // MARK: Turns

    mutating func poll() {
        for group in watched.rotation(after: lastWatched, limit: Self.reviewsPerTurn) {
            changed.insert(group)
            lastWatched = group
        }
    }

    /// Until every group has been reviewed once, one that could be reused may be unknown.
    mutating func openGroups(_ cluster: LiveCluster, _ context: inout MasterContext) {
        guard cluster.sets.isComplete(context), !cluster.reviews.isCatchingUp,
            changed.count <= 8 * Self.reviewsPerTurn
        else { return }
        allocator.openGroups(cluster, &context)
    }

    mutating func review(_ cluster: LiveCluster, _ context: inout MasterContext) {
        searches = max(4, Self.examinedDisks / max(1, cluster.views.cell.disks.count))
        let batch = changed.rotation(after: lastChanged, limit: Self.reviewsPerTurn)
        var states: [GroupState] = []
        for id in batch {
            changed.remove(id)
            lastChanged = id
            guard let group = context.metadata.tree.stripes[id] else {
                record(nil, of: id)
                rebuilds.remove(id)
                continue
            }
            states.append(state(of: group, cluster, context))
        }
        // The most endangered groups get the free disks.
        for state in states.sorted(by: { ($0.spare, $0.group.key) < ($1.spare, $1.group.key) }) {
            review(state, cluster, &context)
        }
    }

    func state(of group: StripeGroup, _ cluster: LiveCluster, _ context: MasterContext)
        -> GroupState
    {
        var state = GroupState(group, cluster.sets, context)
        let since = faults[group.key]?.lacksShardsSince ?? context.now
        state.isShort = context.now - since >= Self.reportLag
        return state
    }

    private mutating func review(
        _ state: GroupState, _ cluster: LiveCluster, _ context: inout MasterContext
    ) {
        let (group, now) = (state.group, context.now)
        allocator.note(state, context)
        var fault = Fault(spare: state.spare)
        if state.columns.contains(where: \.lacksShards) {
            fault.lacksShardsSince = faults[group.key]?.lacksShardsSince ?? now
        }
        if state.columns.contains(where: \.hasSurplus) {
            fault.surplusSince = faults[group.key]?.surplusSince ?? now
        }
        let missing = state.columns.count { !state.isSound($0) }
        if group.stripes > 0, missing > 0 {
            fault.missingBytes = state.bytesPerColumn * UInt64(missing)
        }
        followRebuild(of: state, cluster, context)
        let bad = state.columns.indices.filter {
            isBad(state.columns[$0], fault, in: group, cluster, context)
        }
        let isUnused = context.metadata.tree.stripes.isUnused(group)
        let isObsolete =
            isUnused
            && (!group.takesStripes
                || !context.metadata.tree.volumes.groupClasses.contains(group.groupClass))
        if isObsolete || isUnused && !bad.isEmpty {
            if context.metadata.mayEnd(group) { submit(.endGroup(group.key), [], group, &context) }
        } else if !bad.isEmpty, group.takesStripes {
            replace(bad, of: state, cluster, &context)
        } else if state.isServing, group.takesStripes {
            fault.crowded = spread(state, cluster, &context)
        }
        fault.isMoving =
            group.stripes > 0 && state.isServing && (fault.crowded != nil || !group.takesStripes)
        let isInOrder =
            state.isServing && fault.lacksShardsSince == nil && fault.surplusSince == nil
            && group.takesStripes && bad.isEmpty
            && fault.crowded == nil && !isObsolete
        record(isInOrder ? nil : fault, of: group.key)
    }

    private mutating func followRebuild(
        of state: GroupState, _ cluster: LiveCluster, _ context: MasterContext
    ) {
        guard state.group.stripes > 0,
            let newest = state.group.replacement.flatMap({ context.metadata.tree.stripes[$0] })
        else { return rebuilds.remove(state.group.key) }
        let targets = GroupState(newest, cluster.sets, context).columns.filter {
            !state.group.columns.contains($0.set)
        }
        rebuilds.review(state, targets: targets, context)
    }

    private mutating func record(_ fault: Fault?, of group: SetID) {
        func bucket(_ fault: Fault) -> Int { min(max(fault.spare + 1, 0), degraded.count - 1) }
        if let old = faults[group], let bytes = old.missingBytes {
            missingBytes -= bytes
            degraded[bucket(old)].remove(group)
        }
        if let fault, let bytes = fault.missingBytes {
            missingBytes += bytes
            degraded[bucket(fault)].insert(group)
        }
        faults[group] = fault
        watched.include(group, if: fault != nil)
        crowded.include(group, if: fault?.crowded != nil)
        moving.include(group, if: fault?.isMoving == true)
    }

    // MARK: Replacements

    private func isBad(
        _ column: GroupState.Column, _ fault: Fault, in group: StripeGroup,
        _ cluster: LiveCluster, _ context: MasterContext
    ) -> Bool {
        guard !context.metadata.restore.isHeld(column.set) else { return false }
        if column.isBroken { return true }
        if column.hasSurplus, let since = fault.surplusSince, context.now - since >= Self.reportLag
        {
            return true
        }
        if column.lacksShards, let lacksSince = fault.lacksShardsSince {
            return context.now - lacksSince >= max(context.repairDelay, Self.reportLag)
        }
        if let since = column.idleSince {
            // A disk that its running server has lost will not return.
            return cluster.servers.disks.isLost(column.disk)
                || context.now - since >= max(context.repairDelay, Limits.leaseWait)
                    && !context.isInMaintenance(column.disk)
                    && !cluster.servers.disks.unheard.contains(column.disk)
        }
        let stripes = context.metadata.tree.stripes
        return context.disk(column.disk).map(cluster.servers.refusesData) == true
            && stripes.groups(replacedBy: group.key).contains {
                $0.stripes > 0 && !$0.columns.contains(column.set)
            }
    }

    private mutating func admitSearch(for group: StripeGroup) -> Bool {
        guard pending[group.key] == nil, searches > 0 else { return false }
        searches -= 1
        return true
    }

    /// A column without a valid target stays, and its group stays degraded (E8).
    private mutating func replace(
        _ bad: [Int], of state: GroupState, _ cluster: LiveCluster, _ context: inout MasterContext
    ) {
        guard admitSearch(for: state.group) else { return }
        var targets = [DiskID?](repeating: nil, count: state.columns.count)
        for position in bad {
            let staying = targets.indices.filter { $0 != position && targets[$0] == nil }
            let others =
                context.metadata.disks(of: staying.map { state.group.columns[$0] })
                + targets.compactMap(\.self)
            targets[position] = target(beside: others, for: state, cluster, &context) { _ in true }
        }
        let disks = targets.compactMap(\.self)
        guard !disks.isEmpty, disks.allSatisfy(rebuilds.isFree) else { return }
        replace(state.group, on: targets, cluster, &context)
    }

    private func target(
        beside others: [DiskID], for state: GroupState, _ cluster: LiveCluster,
        _ context: inout MasterContext, isAllowed: (ClusterView.Disk) -> Bool
    ) -> DiskID? {
        var random = context.random
        defer { context.random = random }
        return cluster.columnSearch(for: state.group).pick(
            beside: others, random: &random,
            isAllowed: {
                cluster.takesShards($0, context) && $0.hasRoom(for: state.stored) && isAllowed($0)
            }, isPreferred: rebuilds.isFree)
    }

    /// Moves a column off a crowded host or rack, so that a cell that grows gains tolerance.
    /// Returns the column if a better place exists.
    private mutating func spread(
        _ state: GroupState, _ cluster: LiveCluster, _ context: inout MasterContext
    ) -> SetID? {
        let (search, disks) = (cluster.columnSearch(for: state.group), state.disks)
        func others(than position: Int) -> [DiskID] { disks.filter { $0 != disks[position] } }
        let crowding = disks.indices.map {
            search.crowding(of: disks[$0], beside: others(than: $0))
        }
        let worstFirst = disks.indices.filter { crowding[$0] > .none }.sorted {
            (crowding[$1], $0) < (crowding[$0], $1)
        }
        // A host with too many columns is a fault even if no other place exists (E8).
        let excess = worstFirst.first { !search.admits(disks[$0], beside: others(than: $0)) }
        let movable = worstFirst.first {
            search.hasBetterHost(than: crowding[$0], beside: others(than: $0))
        }
        guard let position = excess ?? movable else { return nil }
        let (column, others) = (state.group.columns[position], others(than: position))
        guard movable != nil else { return column }
        guard admitSearch(for: state.group) else { return faults[state.group.key]?.crowded }
        let medium = state.group.groupClass.medium
        let better = target(beside: others, for: state, cluster, &context) {
            search.crowding(of: $0.id, beside: others) < crowding[position]
                && $0.usedPercent < Limits.nearlyFullPercent && ($0.has(medium) || excess != nil)
        }
        guard let better else { return excess == nil ? nil : column }
        let isSettled =
            context.metadata.tree.stripes.groups(replacedBy: state.group.key).allSatisfy {
                $0.stripes == 0
            }
            && state.group.columns.allSatisfy { cluster.sets[$0]?.task == nil }
        if isSettled, rebuilds.isFree(better), context.metadata.resting.isEmpty {
            replace(
                state.group, on: disks.indices.map { $0 == position ? better : nil }, cluster,
                &context)
        }
        return column
    }

    private mutating func replace(
        _ group: StripeGroup, on targets: [DiskID?], _ cluster: LiveCluster,
        _ context: inout MasterContext
    ) {
        guard SetAdoption.hasUnusedSetIDs(cluster, context) else { return }
        let disks = targets.compactMap(\.self)
        let names = disks.map { cluster.servers.name(of: $0, context) }.joined(separator: ", ")
        if group.stripes > 0 { context.report("group \(group.key): rebuilding shards on \(names)") }
        submit(
            .createGroup(group.groupClass, targets, replacing: group.key), disks, group, &context)
    }

    private mutating func submit(
        _ action: Command.Action, _ disks: [DiskID], _ group: StripeGroup,
        _ context: inout MasterContext
    ) {
        guard pending[group.key] == nil else { return }
        pending[group.key] = disks
        rebuilds.count(disks, 1)
        context.submit(action, for: .changeGroup(group.key))
    }

    // MARK: Requests from the rest of the leader

    /// `failed` has the jobs that the worker could not finish.
    package mutating func takeRebuild(failed: [LayerJob], _ context: MasterContext) -> LayerJob? {
        for case .rebuild(let layer, _) in failed {
            rebuilds.noteFailure(of: layer)
            changed.insert(layer.set)
        }
        return rebuilds.nextJob(context)
    }

    package func chooseGroup(
        _ groupClass: GroupClass, length: UInt32, random: inout SeededRandom,
        _ cluster: LiveCluster, _ context: MasterContext
    ) -> SetID? {
        allocator.choose(groupClass, length: length, random: &random, cluster, context)
    }

    package func obstacle(for groupClass: GroupClass) -> StorageObstacle? {
        allocator.obstacle(for: groupClass)
    }

    /// Whether the stripes of a group could be decoded at its last review.
    package func isReadable(_ group: SetID) -> Bool { !degraded[0].contains(group) }

    /// The groups whose stripes could not be decoded at their last review.
    var undecodable: [SetID] { Array(degraded[0]) }

    /// Whether stripes of this class have yet to move to better disks.
    package func isMoving(_ kind: GroupClass, _ context: MasterContext) -> Bool {
        moving.contains { context.metadata.tree.stripes[$0]?.groupClass == kind }
    }

    package func facts(_ cluster: LiveCluster, _ context: MasterContext) -> StorageFacts {
        let stripes = context.metadata.tree.stripes
        var facts = StorageFacts()
        guard let settings = stripes.settings else { return facts }
        (facts.isEnabled, facts.countsServers) = (true, settings.countsServers)
        (facts.codedBytes, facts.rebuildBytes) = (stripes.bytes, missingBytes)
        facts.degradedCount = UInt64(degraded.reduce(0) { $0 + $1.count })
        facts.degraded = degraded.flatMap { $0.prefix(StorageFacts.limit) }.prefix(
            StorageFacts.limit
        )
        .compactMap { stripes[$0] }.map { state(of: $0, cluster, context).status }
        facts.crowded = crowded.prefix(StorageFacts.limit).compactMap { faults[$0]?.crowded }
        facts.keepsGroups = settings.keepsGroups
        return facts
    }
}
