// Copies that are made: one path for all who ask (C9, C19). The primary fills a disk as a learner
// and says when it may become a member; then it takes the place of the copy that goes, if one
// does, in one new epoch.
//
//   task     a set                                        the disk that is filled
//   repair   has fewer members than the goal              at once one that left and is back with
//                                                         its copy; after `repairDelay` and all
//                                                         maintenance, or if nothing can be
//                                                         written or none ever left, another
//   drain    has a member on a server that is drained     the best place there is
//            or its only member is cut off from a client
//   move     an open plan says so                         the plan's
//   (none)   is filled all the same                       is let go, with a new epoch
//
// Invariants:
//  1. Repairs come before drains, drains before moves, sets with the fewest members first; a disk
//     feeds, or is, at most `Limits.fillsPerDisk` learners.
//  2. No task ever leaves a set with fewer members than it found.
//  3. What is filled is soft: a new leader goes on with the learners that primaries report, and
//     chooses the others again.
//  4. A target that is unreachable or stores nothing is abandoned for another. A move for which no
//     target works is skipped, so every plan ends (C23).

import Base
import Consensus
import MasterState
import Node
import Placement
import Wire

/// What a set needs; see the table.
struct SetTask: Hashable, Sendable {
    var kind: TaskStatus.Kind
    /// The member that goes.
    var from: DiskID?
    /// The plan's target; nil once that target has failed.
    var to: DiskID?
}

/// How much of a plan was begun.
struct CopyPace: Hashable, Sendable {
    /// Of the plan that was last carried out.
    var plan: UInt64 = 0
    var since = Instant.zero
    /// Bytes of its moves that were begun since then.
    var begun: UInt64 = 0
}

extension MasterCore {
    /// Looks after the sets that need another copy.
    mutating func repairSets() {
        guard lead != nil else { return }
        let moves = openMoves
        var load: [DiskID: Int] = [:]
        var due: [Int] = []
        for index in lead?.sets.states.indices ?? 0..<0 {
            guard let state = lead?.sets.states[index] else { continue }
            let task = task(of: state, moves)
            note(task, isPlanned: moves[state.id] != nil, at: index)
            if task != nil || state.fill != nil || learner(of: state) != nil { due.append(index) }
            guard let fill = state.fill else { continue }
            load[fill, default: 0] += 1
            load[state.record.configuration.primary, default: 0] += 1
        }
        guard let states = lead?.sets.states else { return }
        let ranked = due.sorted { rank(states[$0], $0) < rank(states[$1], $1) }
        for index in ranked { perform(at: index, &load) }
        skipStalledMove()
    }

    private mutating func skipStalledMove() {
        guard let plan = metadata.rebalancer.plan, plan.state == .running, metadata.format >= 3,
            lead?.isOperating == false
        else { return }
        let stalled = plan.moves.first { move in
            let time = lead?.sets[move.set]?.watch.stalledTime ?? .zero
            return move.state == .waiting && time >= CopyWatch.moveTimeout
        }
        guard let stalled else { return }
        report("plan \(plan.id): skipping set \(stalled.set), which cannot move", isAlarm: true)
        lead?.isOperating = true
        submit(.skipMove(plan: plan.id, stalled.set), for: .operate)
    }

    private func rank(_ state: SetState, _ index: Int) -> (UInt8, Int, Int) {
        (state.task?.kind.rawValue ?? 0, state.record.configuration.members.count, index)
    }

    /// Moves of the open plan that are still to come, by set.
    var openMoves: [SetID: ReplicaMove] {
        guard let plan = metadata.rebalancer.plan, plan.state == .running else { return [:] }
        var moves: [SetID: ReplicaMove] = [:]
        for move in plan.moves where move.state == .waiting { moves[move.set] = move }
        return moves
    }

    private func task(of state: SetState, _ moves: [SetID: ReplicaMove]) -> SetTask? {
        let members = state.record.configuration.members
        if members.count < goal { return SetTask(kind: .repair) }
        if hasSurplus(state.record.configuration) { return nil }
        if let from = members.first(where: metadata.cluster.isDraining) {
            return SetTask(kind: .drain, from: from)
        }
        if members.count == 1, state.avoided.relocates(members[0], now: time.now) {
            return SetTask(kind: .drain, from: members[0])
        }
        guard let move = moves[state.id], members.contains(move.from) else { return nil }
        let target = state.watch.hasFailed(move.to) ? nil : move.to
        return SetTask(kind: .move, from: move.from, to: target)
    }

    private mutating func note(_ task: SetTask?, isPlanned: Bool, at index: Int) {
        guard let state = lead?.sets.states[index] else { return }
        let now = time.now
        let isActive = task != nil || isPlanned
        var watch = isActive && task?.kind == state.task?.kind ? state.watch : CopyWatch()
        if isActive {
            watch.observe(
                target: state.fill, learner: learner(of: state), isQueued: isQueued(state), now: now
            )
        }
        lead?.sets.update(at: index) { set in
            set.watch = watch
            set.task = task
            if task?.kind != .repair {
                set.completeCount = set.record.configuration.members.count
                set.lacksSince = nil
            } else if set.lacksSince == nil {
                set.lacksSince = now
            }
            if task == nil {
                set.fill = nil
                set.waits = nil
            }
        }
    }

    /// Whether the set waits for something that ends by itself, maintenance included.
    private func isQueued(_ state: SetState) -> Bool {
        switch state.waits {
        case .busy, .planRate, .absent: true
        case .place(let target): isResting(target.disk)
        case .primary: state.record.configuration.members.contains(where: isResting)
        default: false
        }
    }
    private func isResting(_ disk: DiskID) -> Bool {
        metadata.resting.contains { $0.server == metadata.cluster.disk(disk)?.server }
    }

    /// The learner that the primary of the present epoch reports.
    func learner(of state: SetState) -> LearnerProgress? {
        let current = state.record.configuration
        guard let primary = replica(state.id, current.primary), primary.epoch == current.epoch
        else { return nil }
        return primary.learner
    }

    private mutating func perform(at index: Int, _ load: inout [DiskID: Int]) {
        guard let state = lead?.sets.states[index], !state.isChanging else { return }
        let current = state.record.configuration
        if state.isFrozen {
            return wait(index, state.held.map(WaitReason.held) ?? .frozen)
        }
        guard isUsable(current.primary) else {
            // It fills nobody: others get their turn.
            lead?.sets.update(at: index) { $0.fill = nil }
            return wait(index, .primary(current.primary))
        }
        if reroute(state) { return }
        guard let primary = replica(state.id, current.primary), primary.epoch == current.epoch,
            primary.isServing
        else { return wait(index, .primary(current.primary)) }
        // One that died before writes waited for it gives way to another.
        if let learner = primary.learner, learner.isCounted || !isGone(learner.disk) {
            return follow(learner, state)
        }
        guard let task = state.task else { return }
        if let fill = state.fill {
            if isUsable(fill), !current.members.contains(fill) { return }
            lead?.sets.update(at: index) { $0.fill = nil }
        }
        switch choose(task, state, load) {
        case .failure(let no): wait(index, no.reason)
        case .success(let choice):
            load[choice, default: 0] += 1
            load[current.primary, default: 0] += 1
            if task.kind == .move { lead?.pace.begun += primary.stored }
            lead?.sets.update(at: index) { set in
                set.fill = choice
                set.waits = nil
            }
            report("set \(state.id): \(name(of: choice)) is to become a member")
            if let server = metadata.cluster.disk(current.primary)?.server { lead?.owe(server) }
        }
    }

    /// Changes the source or the target of a copy that cannot proceed; false if it can.
    private mutating func reroute(_ state: SetState) -> Bool {
        let current = state.record.configuration
        guard let target = state.fill else {
            guard let planned = state.task?.to, state.waits?.isBlocked == true,
                state.watch.stalledTime >= CopyWatch.timeout
            else { return false }
            abandon(planned, of: state, because: "it cannot take the replica")
            return true
        }
        guard !current.members.contains(target) else { return false }
        let idle = state.watch.idleTime(time.now)
        if idle >= Limits.memberSilence { suspectLink(current.primary, target) }
        // Damage on the primary stops every copy, so another target would only waste space.
        if idle >= CopyWatch.timeout, replica(state.id, current.primary)?.hasRot != true {
            abandon(target, of: state, because: "no progress for \(idle.wholeSeconds) s")
        } else if lead?.view.connects(current.primary, to: [target]) == true {
            return false
        } else if let hub = hubs(of: state, reaching: current.members + [target]).first {
            propose(current.members, preferring: hub, for: state.record)
        } else {
            abandon(target, of: state, because: "it has no link to \(name(of: current.primary))")
        }
        return true
    }

    private mutating func abandon(_ target: DiskID, of state: SetState, because reason: String) {
        let now = time.now
        lead?.sets.update(state.id) { set in
            set.watch.abandon(target, now: now)
            set.fill = nil
        }
        let name = name(of: target)
        report("set \(state.id): abandoned the copy to \(name): \(reason)")
        guard state.watch.lastFailure?.target != target, let disk = metadata.cluster.disk(target)
        else {
            return
        }
        record(.copyAbandoned, subject: disk.server.rawValue, name: name)
    }

    private mutating func wait(_ index: Int, _ reason: WaitReason?) {
        lead?.sets.update(at: index) { $0.waits = reason }
    }

    /// The primary fills a disk already.
    private mutating func follow(_ learner: LearnerProgress, _ state: SetState) {
        let current = state.record.configuration
        let isWanted =
            !isDelayedBy(learner.disk, current) && !state.watch.hasFailed(learner.disk)
            && state.task.map { $0.to == nil || $0.to == learner.disk } ?? false
        guard isWanted, isUsable(learner.disk) else {
            lead?.sets.update(state.id) { $0.fill = nil }
            // Writes wait for it, and only a new epoch ends that (C9).
            if !isWanted || learner.isCounted && isGone(learner.disk) {
                propose(current.members, for: state.record)
            }
            return
        }
        lead?.sets.update(state.id) { set in
            set.fill = learner.disk
            set.waits = nil
        }
        guard learner.isReady, let copy = replica(state.id, learner.disk), !copy.hasRot else {
            return
        }
        var stay = current.members.filter { $0 != state.task?.from }
        // The next primary must be a current member (C2), so a sole member leaves one epoch later.
        if stay.isEmpty, metadata.settings.enforcedGoal != nil { stay = current.members }
        propose((stay + [learner.disk]).sorted(), for: state.record)
    }

    /// A learner that counts makes every write wait for it (C21).
    private func isDelayedBy(_ learner: DiskID, _ configuration: SetConfiguration) -> Bool {
        isGray(learner) && slowMembers(of: configuration).contains { $0.disk == learner }
    }

    func isUsable(_ disk: DiskID) -> Bool {
        metadata.cluster.disk(disk).map { isUp($0) } ?? false
    }

    /// No disk is filled now; without a reason the next round tries again.
    private struct NoChoice: Error { var reason: WaitReason? }

    private mutating func choose(
        _ task: SetTask, _ state: SetState, _ load: [DiskID: Int]
    ) -> Result<DiskID, NoChoice> {
        guard let view = lead?.view else { return .failure(NoChoice()) }
        let current = state.record.configuration
        let isFree = { (disk: DiskID) in load[disk, default: 0] < Limits.fillsPerDisk }
        guard isFree(current.primary) else {
            return .failure(NoChoice(reason: .busy(current.primary)))
        }
        if let to = task.to {
            if let copy = replica(state.id, to), isUnseen(copy) {
                return .failure(NoChoice(reason: .unseen(to)))
            }
            guard canJoin(to, state, view) else {
                return .failure(NoChoice(reason: .place(UnfitDisk(disk: to, obstacle: nil))))
            }
            return place(to, view, isFree)
        }
        var patience: WaitReason?
        if task.kind == .repair {
            let returned = returnedDisks(of: state, view)
            let eligible = returned.filter { canJoin($0, state, view) }
            if let back = eligible.first(where: isFree) { return .success(back) }
            let left = max(
                (state.lacksSince ?? time.now) + repairDelay - time.now, rest(of: state))
            // Waiting is pointless if the disk is back but unusable, or if only the goal rose.
            let expectsDisk =
                (returned.isEmpty || !eligible.isEmpty)
                && current.members.count < state.completeCount
            if left > .zero, expectsDisk, current.members.count >= Int(current.minMembers) {
                patience = .absent(seconds: left.wholeSeconds)
                // A set that was made too small waits for nobody, if there is a place.
                if state.record.memberLeft > .zero {
                    return .failure(NoChoice(reason: patience))
                }
            }
        }
        guard let target = drawTarget(task, state, view, isFree) else {
            let now = time.now
            if task.kind != .move { lead?.sets.update(state.id) { $0.watch.allowRetry(now: now) } }
            if task.kind == .repair, let left = maintenanceWait(of: current) {
                patience = .absent(seconds: left.wholeSeconds)
            }
            let unfit = PlacementPolicy.unfit(beside: current.members, in: view)
            return .failure(NoChoice(reason: patience ?? .noPlace(unfit)))
        }
        if task.kind == .move { return place(target, view, isFree) }
        return isFree(target) ? .success(target) : .failure(NoChoice(reason: .busy(target)))
    }

    /// The disks that left the set and are up again with their replica.
    private func returnedDisks(of state: SetState, _ view: ClusterView) -> [DiskID] {
        let current = state.record.configuration
        let isEmpty = replica(state.id, current.primary)?.prepared == RecordNumber.none
        return metadata.cluster.diskRecords.filter { disk in
            guard !current.members.contains(disk.id), let copy = replica(state.id, disk.id),
                isUp(disk), !isUnseen(copy)
            else { return false }
            // Its own copy may be what fills it, and is no trash while the set lacks one: what
            // it needs has room beside (C20).
            let obstacle = view.obstacle(disk.id, isBack: true)
            let hasCopy = copy.prepared > .none
            // One that left before it had anything is back too: nobody else is waited for.
            let isBack = isEmpty || hasCopy || copy.members.contains(disk.id)
            return obstacle == nil && isBack || obstacle == .isFull && hasCopy
        }.map(\.id)
    }

    /// Whether a member can fill the disk, and the resulting set has a hub (C22).
    private func canJoin(_ disk: DiskID, _ state: SetState, _ view: ClusterView) -> Bool {
        guard !state.watch.hasFailed(disk) else { return false }
        if view.links.isIntact { return true }
        let current = state.record.configuration
        let all = current.members + [disk]
        return view.hasHub(all.filter { $0 != state.task?.from })
            && (view.connects(current.primary, to: [disk])
                || !hubs(of: state, reaching: all).isEmpty)
    }

    /// The best disk for a new replica. It may be busy with other copies.
    private mutating func drawTarget(
        _ task: SetTask, _ state: SetState, _ view: ClusterView, _ isFree: (DiskID) -> Bool
    ) -> DiskID? {
        let current = state.record.configuration
        let stay = current.members.filter { $0 != task.from }
        let bytes = replica(state.id, current.primary)?.stored ?? 0
        let isRelocation =
            task.kind == .drain && task.from.map(metadata.cluster.isDraining) == false
        let allowed = Set(
            view.disks.map(\.id).filter { disk in
                guard !current.members.contains(disk), canJoin(disk, state, view),
                    replica(state.id, disk).map(isUnseen) != true
                else { return false }
                if isRelocation, isAvoided(disk, state) { return false }
                guard task.kind == .move, let source = task.from else { return true }
                return PlacementPolicy.isSubstitute(
                    disk, source: source, beside: stay, bytes: bytes, in: view)
            })
        return PlacementPolicy.chooseLearner(
            beside: stay, goal: goal, in: view, random: &random, isAllowed: allowed.contains,
            isFree: isFree)?.disk
    }

    /// The place of a plan's move, if it may be used now.
    private mutating func place(
        _ disk: DiskID, _ view: ClusterView, _ isFree: (DiskID) -> Bool
    ) -> Result<DiskID, NoChoice> {
        if let obstacle = view.obstacle(disk) {
            return .failure(
                NoChoice(reason: .place(UnfitDisk(disk: disk, obstacle: obstacle))))
        }
        guard isFree(disk) else {
            return .failure(NoChoice(reason: .busy(disk)))
        }
        guard let plan = metadata.rebalancer.plan, mayBegin(plan) else {
            return .failure(NoChoice(reason: .planRate))
        }
        return .success(disk)
    }

    /// Moves begin as the limit lets them, counted from the plan's start here.
    private mutating func mayBegin(_ plan: Rebalance) -> Bool {
        if lead?.pace.plan != plan.id {
            lead?.pace.plan = plan.id
            lead?.pace.since = time.now
            lead?.pace.begun = 0
        }
        guard plan.bytesPerSecond > 0, let pace = lead?.pace else { return true }
        let elapsed = UInt128((time.now - pace.since).nanoseconds)
        return UInt128(pace.begun) * 1_000_000_000 <= UInt128(plan.bytesPerSecond) * elapsed
    }

    /// Bytes a second of all copies under way, each over its whole time.
    var copyRate: UInt64 {
        (lead?.sets.states ?? []).reduce(0) { sum, state in
            guard let learner = learner(of: state), learner.milliseconds >= 1_000 else {
                return sum
            }
            return sum + learner.copied * 1_000 / learner.milliseconds
        }
    }
    /// Of the stored bytes of a set, how many its learner has. Records that were overwritten cost
    /// nothing, so their numbers say little.
    func filledBytes(_ state: SetState) -> UInt64 {
        guard let learner = learner(of: state),
            let primary = replica(state.id, state.record.configuration.primary)
        else { return 0 }
        return min(primary.stored, replica(state.id, learner.disk)?.stored ?? 0)
    }
    /// The same of 100; a copy of nothing is done when its learner is.
    func filledPercent(_ state: SetState) -> UInt8 {
        let all = replica(state.id, state.record.configuration.primary)?.stored ?? 0
        guard all > 0 else { return learner(of: state)?.isReady == true ? 100 : 0 }
        return UInt8(UInt128(filledBytes(state)) * 100 / UInt128(all))
    }

    // MARK: Orders

    /// What the primaries on a server are to fill and do not report yet.
    func fillOrders(for server: ServerID) -> [FillOrder] {
        var orders: [FillOrder] = []
        for state in lead?.sets.states ?? [] where orders.count < Limits.reportedSets {
            let current = state.record.configuration
            guard let fill = state.fill, !state.isFrozen, !state.isChanging,
                metadata.cluster.disk(current.primary)?.server == server,
                replica(state.id, current.primary)?.learner?.disk != fill,
                let disk = metadata.cluster.disk(fill),
                let home = metadata.cluster.server(disk.server)
            else { continue }
            let location = DiskLocation(
                disk: fill, server: disk.server, address: home.address, isUp: isUp(disk))
            orders.append(FillOrder(set: state.id, epoch: current.epoch, learner: location))
        }
        return orders
    }

    /// Copies on a server that no set needs: the log has the set's epoch without the disk, and
    /// every member serves it (C14, S6). One that left by a failure stays in the trash for a while.
    func discardOrders(for server: ServerID) -> [SetConfiguration] {
        let disks = lead?.server(server)?.disks ?? []
        let goal = goal
        var orders: [SetConfiguration] = []
        for state in lead?.sets.states ?? [] where orders.count < Limits.reportedSets {
            let current = state.record.configuration
            guard current.members.count >= goal, state.isServing,
                !state.isWaiting, !state.isFrozen, !state.isChanging,
                !current.members.contains(where: { replica(state.id, $0)?.hasRot == true })
            else { continue }
            let isInTheWay = disks.contains { disk in
                let id = disk.disk
                guard !current.members.contains(id), state.fill != id,
                    learner(of: state)?.disk != id, let copy = replica(state.id, id)
                else { return false }
                return copy.epoch < current.epoch && !isUnseen(copy)
                    && (copy.stored > 0 || copy.prepared > .none)
                    && (!keepsTrash(state, on: id) || isCrowded(disk))
            }
            if isInTheWay { orders.append(current) }
        }
        return orders
    }

    /// A member left it by a failure, a short time ago.
    func keepsTrash(_ state: SetState) -> Bool {
        let left = state.record.memberLeft
        return left > .zero && logTime - left < trashTime
    }
    /// Whether what a disk has of it may be such a copy. From a disk that is drained, or that a
    /// plan took it from, it moved: the one in its place has all of it.
    private func keepsTrash(_ state: SetState, on disk: DiskID) -> Bool {
        let hasMoved =
            metadata.cluster.isDraining(disk)
            || metadata.rebalancer.plan?.moves.contains {
                $0.set == state.id && $0.from == disk && $0.state == .done
            } ?? false
        return !hasMoved && keepsTrash(state)
    }

    /// Its trash is better emptied.
    private func isCrowded(_ disk: DiskReport) -> Bool {
        UInt128(disk.used) * 100 > UInt128(disk.capacity) * UInt128(Limits.trashPressure)
    }
}
