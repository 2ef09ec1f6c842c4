// Keeps open replica sets on every disk, so that a new chunk never waits for a set.
//
// Invariants:
//  1. A set on fewer servers than its goal is created only after servers have had time to register.
//  2. Closing a set only steers new chunks away from it. A closed set still accepts writes, so
//     reopening it changes nothing for its replicas.
//  3. If every open set has a slow disk, a set without one is opened, so that new chunks can avoid
//     the disk. Failure domains, media and links outrank speed, so they can exclude such a set.
//  4. Likewise, if no open set has safe room, one with more than twice the room is opened (C40).

import Base
import MasterState
import Placement
import Wire

struct SetAllocator: Sendable {
    private static let registrationTime = Interval.seconds(2)
    /// The limits of one round: sets opened, and disks examined for their placement.
    private static let setsPerRound = 64
    private static let examinedDisks = 32_768
    /// The maximum number of closed sets to consider for reuse before creating a set.
    private static let reuseCandidates = 64

    /// The sets that one round may open: their class, their goal and the disks they may use.
    private struct Scope {
        let setClass: SetClass
        let goal: Redundancy
        let allowed: Set<DiskID>

        /// Returns nil if no set can include the disk, or if invariant 1 excludes the best one.
        func chooseMembers(
            including disk: DiskID, _ view: ClusterView, _ cluster: LiveCluster,
            _ context: inout MasterContext
        ) -> MemberChoice? {
            var random = context.random
            defer { context.random = random }
            let choice = PlacementPolicy.chooseMembers(
                goal: goal, including: disk, in: view, random: &random, isAllowed: allowed.contains,
                copysets: { cluster.views.copysets(of: $0, context) })
            let servers = Set(choice?.members.compactMap { view.disk($0)?.server.unit } ?? [])
            let isSettled = context.now - cluster.servers.lastRegistration >= registrationTime
            return isSettled || !goal.isShort(servers.count) ? choice : nil
        }
    }

    private var reusable = ReusableSets()

    /// Proposes to close a set that has reached its size limit. Returns true if it made a proposal.
    mutating func closeIfFull(
        _ state: SetState, _ sets: inout SetTable, _ context: inout MasterContext
    ) -> Bool {
        if state.record.isFull, !state.record.isColumn {
            reusable.note(
                state.id, on: state.configuration.members, isReusable: state.isHalfEmpty(context))
        }
        guard !state.record.isFull, !state.isChanging, state.hasReachedSize(context) else {
            return false
        }
        sets.beginChange(of: state.id, .setFull(state.id), &context)
        return true
    }

    /// Creates or reopens sets of each class on the disks that have too few.
    mutating func openSets(_ cluster: inout LiveCluster, _ context: inout MasterContext) {
        cluster.views.expireCopysets(now: context.now)
        guard cluster.sets.isComplete(context), !context.proposals.isPending(.createSet),
            SetAdoption.hasUnusedSetIDs(cluster, context)
        else { return }
        // Wait if a disk has just failed again, because its open sets will soon serve without it.
        // Otherwise every outage would add more sets.
        guard !context.faults.hasRelapse(now: context.now) else { return }
        for setClass in [.cell] + cluster.conditions.setClasses {
            openSets(of: setClass, &cluster, &context)
        }
    }

    private mutating func openSets(
        of setClass: SetClass, _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) {
        guard var view = cluster.views[setClass] else { return }
        // A full medium does not spill over (E17).
        if setClass.medium != nil, view.takesFull { return }
        let (now, goal) = (context.now, context.goal.overridden(by: setClass.goal))
        // Tiny sets fill up between two reports, so more of them are kept open.
        let wanted = context.options.setSize < 1 << 20 ? Self.setsPerRound : Limits.openSetsPerDisk
        let disks = Self.eligibleDisks(in: view, goal, cluster, context)
        if openRoomySet(of: setClass, among: disks, &view, &cluster, &context) { return }
        let lacksFastSet = Self.lacksFastSet(of: setClass, view, cluster.sets)
        guard
            lacksFastSet || setClass != .cell || !view.links.isIntact
                || disks.count < view.disks.count
                || disks.contains(where: { cluster.sets.openCount(on: $0.id) < wanted })
        else { return }
        let scope = Scope(setClass: setClass, goal: goal, allowed: Set(disks.map(\.id)))
        var candidates = disks.preferring { !view.isForeign($0) }.preferring { !view.isSlow($0) }
            .map(\.id)
        if !view.sets.isEmpty {
            candidates.removeAll { context.faults.hasJustReturned($0, now: now) }
        }
        let attempts = min(Self.setsPerRound, Self.examinedDisks / max(1, view.disks.count) + 1)
        if lacksFastSet {
            for disk in candidates.shuffled(using: &context.random).prefix(attempts) {
                guard let choice = scope.chooseMembers(including: disk, view, cluster, &context),
                    view.slowCount(of: choice.members) == 0
                else { continue }
                openSet(like: choice, on: disk, scope, &view, &cluster, &context)
                return
            }
        }
        var counts = Self.openCounts(among: scope.allowed, of: setClass, view, cluster.sets)
        var lacking = candidates.filter { counts[$0] ?? 0 < wanted }
        lacking.shuffle(using: &context.random)
        for _ in 0..<attempts {
            lacking.removeAll { counts[$0] ?? 0 >= wanted }
            guard let disk = lacking.min(by: { counts[$0] ?? 0 < counts[$1] ?? 0 }) else { return }
            guard let choice = scope.chooseMembers(including: disk, view, cluster, &context) else {
                lacking.removeAll { $0 == disk }
                continue
            }
            let members = openSet(like: choice, on: disk, scope, &view, &cluster, &context)
            for member in members { counts[member, default: 0] += 1 }
        }
    }

    /// Opens the set of invariant 4. Returns false if none is needed, or none is possible.
    private mutating func openRoomySet(
        of setClass: SetClass, among disks: [ClusterView.Disk], _ view: inout ClusterView,
        _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) -> Bool {
        guard view.mostRoom < ClusterView.safeRoom(ahead: Limits.chunksPerAllocation),
            let size = view.sets.first?.members.count
        else { return false }
        let room = Self.mostRoom(of: setClass, size: size, view, cluster.sets)
        let roomy = disks.filter { $0.free / 2 > room && $0.has(setClass.medium) }
        guard roomy.count >= size, let disk = roomy.max(by: { $0.free < $1.free })?.id else {
            return false
        }
        let goal = context.goal.overridden(by: setClass.goal)
        let scope = Scope(setClass: setClass, goal: goal, allowed: Set(roomy.map(\.id)))
        let whole = Scope(setClass: setClass, goal: goal, allowed: Set(disks.map(\.id)))
        guard let choice = scope.chooseMembers(including: disk, view, cluster, &context),
            let model = whole.chooseMembers(including: disk, view, cluster, &context),
            choice.members.count >= size,
            PlacementPolicy.isAsGood(choice.members, as: model.members, in: view)
        else { return false }
        openSet(like: choice, on: disk, scope, &view, &cluster, &context)
        return true
    }

    /// The most room of an open set with at least `size` members, even if it does not serve yet.
    private static func mostRoom(
        of setClass: SetClass, size: Int, _ view: ClusterView, _ sets: SetTable
    ) -> UInt64 {
        var room = view.mostRoom
        view.forEachOpenSet(in: sets, of: setClass) { state in
            let members = state.configuration.members
            if members.count >= size { room = max(room, view.room(on: members)) }
        }
        return room
    }

    /// Reopens a set of the disk that is as good as `choice`, or else creates the chosen set.
    /// Counts the set's primary in `view`, and returns its members.
    @discardableResult private mutating func openSet(
        like choice: MemberChoice, on disk: DiskID, _ scope: Scope, _ view: inout ClusterView,
        _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) -> [DiskID] {
        let reopened = reopenSet(of: scope.setClass, on: disk, cluster.sets, &context) { set in
            set.members.allSatisfy(scope.allowed.contains)
                && view.hasHub(set.members)
                && PlacementPolicy.isAsGood(set.members, as: choice.members, in: view)
        }
        if reopened == nil {
            cluster.views.expect(copyset: choice.members, now: context.now)
            let reason = choice.reason.text { cluster.servers.name(of: $0, context) }
            context.report("creating a replica set: \(reason)")
            let creation = Command.Action.createSet(
                members: choice.members, primary: choice.primary, minMembers: scope.goal.minMembers,
                goal: scope.setClass.goal, medium: scope.setClass.medium)
            context.submit(creation, for: .createSet)
        }
        view.countPrimary(reopened?.primary ?? choice.primary)
        return reopened?.members ?? choice.members
    }

    /// The disks that may get new sets. Their servers must have reported to this leader.
    @inline(never) private static func eligibleDisks(
        in view: ClusterView, _ goal: Redundancy, _ cluster: LiveCluster, _ context: MasterContext
    ) -> [ClusterView.Disk] {
        view.disks.filter { disk in
            view.obstacle(disk.id) == nil
                && cluster.servers.hasReported(disk.server)
        }.preferring { !view.isIsolated($0.server) }.preferring {
            !LinkFaults.awaitsProbe($0.server, goal, cluster.links, context)
        }
    }

    /// Whether the class has open sets, and each of them has a slow disk.
    private static func lacksFastSet(of setClass: SetClass, _ view: ClusterView, _ sets: SetTable)
        -> Bool
    {
        guard !view.sets.isEmpty, view.sets.allSatisfy({ view.slowCount(of: $0.members) > 0 })
        else { return false }
        // The view omits a new set until it serves.
        var isLacking = true
        view.forEachOpenSet(in: sets, of: setClass) { state in
            if view.slowCount(of: state.configuration.members) == 0 { isLacking = false }
        }
        return isLacking
    }

    /// Counts for each disk the open sets that have no member outside `allowed`.
    private static func openCounts(
        among allowed: Set<DiskID>, of setClass: SetClass, _ view: ClusterView, _ sets: SetTable
    ) -> [DiskID: Int] {
        var counts: [DiskID: Int] = [:]
        view.forEachOpenSet(in: sets, of: setClass) { state in
            let members = state.configuration.members
            guard members.allSatisfy(allowed.contains) else { return }
            for member in members { counts[member, default: 0] += 1 }
            guard state.condition.isShort else { return }
            // Count the set for former members too, because they are about to rejoin it.
            for replica in state.replicas where !members.contains(replica.disk) {
                counts[replica.disk, default: 0] += 1
            }
        }
        return counts
    }

    /// Reopens a healthy set of the disk that is at least half empty.
    private mutating func reopenSet(
        of setClass: SetClass, on disk: DiskID, _ sets: SetTable, _ context: inout MasterContext,
        where isSuitable: (SetConfiguration) -> Bool
    ) -> SetConfiguration? {
        for id in reusable.next(on: disk, limit: Self.reuseCandidates) {
            context.work.sets += 1
            guard let state = sets[id], state.record.isFull, state.isHalfEmpty(context),
                state.configuration.members.contains(disk),
                !context.metadata.cluster.hasLoss(id)
            else {
                reusable.note(id, on: [disk], isReusable: false)
                continue
            }
            let set = state.configuration
            guard state.isServing, !state.isChanging, state.task == nil, !set.acceptsLoss,
                !state.condition.isDamaged, state.record.setClass == setClass, isSuitable(set)
            else { continue }
            reusable.note(id, on: set.members, isReusable: false)
            context.report("reopening set \(id), which is at least half empty")
            context.submit(.reopenSet(id), for: .createSet)
            return set
        }
        return nil
    }
}

extension SetState {
    fileprivate func hasReachedSize(_ context: MasterContext) -> Bool {
        configuration.members.contains { member in
            guard let replica = report(from: member, context) else { return false }
            return replica.stored >= context.options.setSize || replica.chunks >= Limits.setChunks
        }
    }

    fileprivate func isHalfEmpty(_ context: MasterContext) -> Bool {
        let (bytes, chunks) = (context.options.setSize / 2, Limits.setChunks / 2)
        return record.chunks <= chunks
            && configuration.members.allSatisfy { member in
                guard let replica = report(from: member, context) else { return false }
                return replica.stored <= bytes && replica.chunks <= chunks
            }
    }
}
