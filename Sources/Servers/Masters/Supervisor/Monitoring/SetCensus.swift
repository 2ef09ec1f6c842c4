// The totals and indexes for monitoring, so that no query visits every set (decision 0049).
//
// Invariant: once its review is done, an irregular set is either waiting, and so listed in
// `SetTable.unhealthy`, or it is listed in `flagged`.

import Base
import FileTree
import MasterState
import Placement
import Wire

struct SetCensus: Sendable {
    /// The interval between rebuilds of `domains` is this time multiplied by the number of disks.
    private static let refreshPause = Interval.milliseconds(1)

    private(set) var totals = SetTotals()
    /// The sets with a fault, a task or a stray replica, except those with `SetState.isWaiting`.
    private(set) var flagged = SetIndex()
    /// The sets with data and a foreign member.
    private(set) var foreign = SetIndex()
    /// The sets in which every reporting member has damaged or lost blocks, and the columns with
    /// lost blocks.
    private(set) var marred = SetIndex()
    private var domains = FailureDomains(ClusterView(servers: [], disks: [], sets: []))
    private var nextRefresh = Instant.zero
    /// Whether two members of any set have been seen in the same failure domain.
    private var hasSeenSharing = false

    /// Updates the totals and `flagged` for one set. Every review ends with this call.
    mutating func count(_ state: SetState, _ context: MasterContext) {
        let (members, goal) = (state.configuration.members, context.goal(of: state.configuration))
        var isSound = state.isPlain && goal.matches(members.count)
        if isSound {
            totals.put(plain: state)
        } else {
            isSound = countFromStatus(state, goal: goal, context)
        }
        if state.record.isColumn,
            let code = context.metadata.tree.stripes.groups(listing: state.id).first?.code
        {
            totals.scale(state.id, to: code)
        }
        let spread = state.isWaiting ? .separate : domains.spread(of: members)
        if spread != .separate { hasSeenSharing = true }
        flagged.include(state.id, if: !state.isWaiting && (spread == .avoidable || !isSound))
        let isMarred = state.isMarred(context)
        if isMarred || !marred.isEmpty { marred.include(state.id, if: isMarred) }
        if state.record.medium != nil || !foreign.isEmpty {
            let isForeign = !state.foreignMembers(context).isEmpty
            foreign.include(state.id, if: isForeign && state.storedBytes(context) > 0)
        }
    }

    mutating func remove(_ set: SetID) {
        totals.remove(set)
        flagged.remove(set)
        foreign.remove(set)
        marred.remove(set)
    }

    /// A member that shares a server, a host or a rack with another one, although it need not.
    func misplacedMember(of state: SetState) -> DiskID? {
        guard hasSeenSharing, !state.isWaiting, !state.configuration.isLost else { return nil }
        let members = state.configuration.members
        return domains.spread(of: members) == .avoidable ? domains.misplaced(members)?.disk : nil
    }

    /// Counts any set. Returns whether it is sound.
    private mutating func countFromStatus(
        _ state: SetState, goal: Redundancy, _ context: MasterContext
    ) -> Bool {
        let members = state.configuration.members
        var (repairBytes, copyRate) = (UInt64(0), UInt64(0))
        if state.task?.kind == .repair {
            let missing = state.storedBytes(context) &* UInt64(goal.missing(members.count))
            repairBytes = missing - min(missing, state.filledBytes(context))
        }
        if let learner = state.learner(context), learner.milliseconds >= 1_000 {
            copyRate = learner.copied &* 1_000 / learner.milliseconds
        }
        let set = state.status(context)
        totals.put(set, goal: goal, repairBytes: repairBytes, copyRate: copyRate, now: context.now)
        return set.isSound(goal: goal)
    }

    /// Rebuilds the failure domains, and queues a review of the sets whose spread may have changed.
    mutating func watchFailureDomains(_ cluster: inout LiveCluster, _ context: MasterContext) {
        guard context.now >= nextRefresh else { return }
        let view = cluster.servers.reportedView(context)
        let old = exchange(&domains, with: FailureDomains(view))
        nextRefresh = context.now + Self.refreshPause * Int64(view.disks.count)
        if hasSeenSharing, domains.hasOtherSpares(than: old) { return cluster.reviews.addAllSets() }
        guard totals.count > 0 else { return }
        for disk in domains.disks(movedSince: old) { cluster.reviews.addSets(on: disk) }
    }
}

extension SetState {
    /// Whether the set serves, and has no task, no fault and no replicas but those of its members.
    /// Such a set is counted without its status, which would take a third of its review.
    fileprivate var isPlain: Bool {
        !isWaiting && !isFrozen && !hasActivity && !condition.isDamaged
            && replicas.count == record.configuration.members.count && !hasDetail
    }

    fileprivate func isMarred(_ context: MasterContext) -> Bool {
        guard replicas.contains(where: { $0.hasRot || $0.hasLostBlocks }) else { return false }
        let reports = configuration.members.compactMap { report(from: $0, context) }
        return !reports.isEmpty
            && reports.allSatisfy { $0.hasLostBlocks || $0.hasRot && !record.isColumn }
    }

    func status(_ context: MasterContext) -> SetStatus {
        let copies = reports(context).map {
            CopyStatus(
                disk: $0.disk, epoch: $0.epoch, prepared: $0.prepared, stored: $0.stored,
                chunks: $0.chunks, hasRot: isFaulty($0, context),
                wasMember: $0.members.contains($0.disk))
        }
        let task = task.map {
            TaskStatus(
                kind: $0.kind, from: $0.from, to: fill ?? $0.to, percent: filledPercent(context),
                waits: waitReason(now: context.now))
        }
        return SetStatus(
            configuration: configuration, isFull: record.isFull, isServing: isServing && !isWaiting,
            isFrozen: isFrozen, keepsTrash: keepsTrash(context),
            idle: idleSince.map { (context.now - $0).wholeSeconds } ?? 0, held: held,
            chunks: context.metadata.cluster.set(id)?.chunks ?? record.chunks, copies: copies,
            task: task)
    }

    /// The bytes backfilled so far. Record numbers would mislead: overwritten records are skipped.
    fileprivate func filledBytes(_ context: MasterContext) -> UInt64 {
        guard let disk = learner(context)?.disk else { return 0 }
        return min(storedBytes(context), report(from: disk, context)?.stored ?? 0)
    }

    private func filledPercent(_ context: MasterContext) -> UInt8 {
        let all = storedBytes(context)
        guard all > 0 else { return learner(context)?.isReady == true ? 100 : 0 }
        return UInt8(UInt128(filledBytes(context)) * 100 / UInt128(all))
    }
}
