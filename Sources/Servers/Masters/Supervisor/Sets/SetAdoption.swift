// Resumes the replica sets after a metadata restore (decision 0014). They are *held* until an
// operator confirms that all chunk servers are up. Each set is then *adopted*: it gets the members
// of the highest epoch that a disk reports, and a new epoch far above that one.
//
// Invariants:
//  1. A set is adopted only after every known disk has reported all its sets and every member is up
//     with its replica, unless the operator has declared the missing disks lost.
//  2. The new members were members of that highest epoch, so they have all acknowledged data (C5).

import Base
import FileTree
import MasterState
import Wire

enum SetAdoption {
    private struct Obstacle: Error { var reason: HoldReason }

    /// Proposes to resume a set that is offline after a restore, or records why the set must wait.
    static func review(
        _ state: SetState, unreported: DiskID?, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) {
        var reason = HoldReason.goesOn
        do throws(Obstacle) {
            let command = try adoption(of: state, unreported, cluster, context)
            if !state.isChanging { cluster.sets.beginChange(of: state.id, command, &context) }
        } catch { reason = error.reason }
        if reason != state.held { cluster.sets.updateActivity(of: state.id) { $0.held = reason } }
    }

    /// Finds a disk that keeps restored sets offline, because it has not reported all its sets.
    /// Returns nil until an operator has run `martlet meta adopt`.
    static func unreportedDisk(_ servers: ServerMonitor, _ context: MasterContext) -> DiskID? {
        let order = context.metadata.restore.adoption
        guard order != .notOrdered else { return nil }
        return context.metadata.cluster.diskRecords.first { disk in
            let inventory = servers.inventory(of: disk.server)
            let isUp = servers.isUp(disk, now: context.now)
            if order == .ordered { return !isUp || !inventory.isConfirmed }
            // Missing disks count as lost, but reports that have arrived must be read first.
            return isUp && inventory.isStale
                || !inventory.isConfirmed && servers.backlog.contains(disk.server)
        }?.id
    }

    private static func adoption(
        of state: SetState, _ unreported: DiskID?, _ cluster: LiveCluster, _ context: MasterContext
    ) throws(Obstacle) -> Command.Action {
        let (old, order) = (state.configuration, context.metadata.restore.adoption)
        guard order != .notOrdered else { throw Obstacle(reason: .notOrdered) }
        if let unreported { throw Obstacle(reason: .notReported(unreported)) }
        if repeatsRestore(cluster, context) || cluster.conditions.awaitsAbsentList
            || cluster.conditions.adoption != order
        {
            throw Obstacle(reason: .goesOn)
        }
        let replicas = state.reports(context).filter { cluster.servers.isUsable($0.disk, context) }
        let best = replicas.max { $0.epoch < $1.epoch }
        let base = max(old.epoch, best?.epoch ?? .none)
        // A set that was discarded after an earlier restore resumes empty.
        let hasMoved = base > old.epoch && best?.members != UnknownSets.nobody
        let members = hasMoved ? best?.members ?? [] : old.members
        // A set that never reached a disk has no data to lose.
        let isNew = replicas.isEmpty && state.record.chunks == 0
        var present = members.filter { disk in
            isNew ? cluster.servers.isUsable(disk, context) : replicas.contains { $0.disk == disk }
        }
        // A column resumes in any state, because its group can rebuild it (E16).
        if state.record.isColumn, present.isEmpty { present = [old.primary] }
        if order != .withoutMissing, !state.record.isColumn,
            let absent = members.first(where: { !present.contains($0) })
        {
            throw Obstacle(
                reason: context.disk(absent) != nil ? .hasNoCopy(absent) : .isUnknown(absent))
        }
        let sound = replicas.filter { present.contains($0.disk) && !$0.hasRot }
        let chosen = isNew ? present.first : Reconfiguration.choosePrimary(sound, old: old.primary)
        guard let primary = chosen ?? (state.record.isColumn ? present.first : nil) else {
            throw Obstacle(reason: .noSoundCopy)
        }
        // The inquiry precedes the adoption, which waives the missing records (L1).
        let last = sound.first { $0.disk == primary }?.prepared ?? .none
        if !isNew, !state.record.isColumn, last < context.metadata.requiredNumber(of: state.id),
            context.metadata.doubts.inquiries[state.id]?.intactThrough.map({ $0 > last }) ?? true
        {
            return .operate(.doubtSet(state.id, intactThrough: last))
        }
        if present != members, !old.acceptsWrites(with: present.count) { present = [primary] }
        var next = old
        next.epoch = context.metadata.restore.firstEpoch(of: state.id, above: base)
        (next.members, next.primary, next.acceptsLoss) = (present, primary, false)
        let incarnations = present.compactMap { context.disk($0)?.incarnation }
        return .adoptSet(next, base: base, incarnations: incarnations)
    }

    // MARK: Identifiers

    /// Infers the number of earlier restores from a report's set IDs, epochs and fence version.
    static func collectRestores(
        in report: ServerReport, _ unknown: inout UnknownSets, _ context: MasterContext
    ) {
        guard context.metadata.unusedRestore != nil else { return }
        for set in report.sets {
            unknown.note(restore: RestoreState.number(of: set.set, in: set.epoch))
        }
        if report.fences > context.metadata.sessions.fenceVersion {
            unknown.note(restore: report.fences / Limits.loadedIDs)
        }
    }

    /// Whether an earlier restore may already have used this restore's range of identifiers (A7).
    static func repeatsRestore(_ cluster: LiveCluster, _ context: MasterContext) -> Bool {
        context.metadata.unusedRestore.map { $0 <= cluster.sets.unknown.lastRestore } ?? false
    }

    static func skipUsedRestore(_ cluster: LiveCluster, _ context: inout MasterContext) {
        guard repeatsRestore(cluster, context), !context.proposals.isPending(.skipRestore)
        else { return }
        context.submit(.skipRestore(context.metadata.restore.count), for: .skipRestore)
    }

    /// Whether the leader still awaits a disk whose report could reveal an earlier restore.
    private static func awaitsTraces(_ servers: ServerMonitor, _ context: MasterContext) -> Bool {
        let restore = context.metadata.restore
        guard context.metadata.unusedRestore != nil, restore.heldCount > 0 else { return false }
        guard restore.awaitsOperator else { return unreportedDisk(servers, context) != nil }
        return context.metadata.cluster.diskRecords.contains {
            !servers.inventory(of: $0.server).isConfirmed
        }
    }

    /// Whether new set IDs cannot collide with sets on the disks (S8). A collision is possible if
    /// the masters started on empty disks, or from a dump that was restored before.
    static func hasUnusedSetIDs(_ cluster: LiveCluster, _ context: MasterContext) -> Bool {
        if repeatsRestore(cluster, context) || awaitsTraces(cluster.servers, context)
            || AbsentDisks.awaitsList(cluster.servers, context)
        {
            return false
        }
        if context.metadata.cluster.setCount == 0 || context.metadata.restore.awaitsOperator,
            cluster.servers.table.states.contains(where: { $0.isUp && !$0.inventory.isSettled })
        {
            return false
        }
        return !cluster.sets.unknown.follows(lastSet: context.metadata.cluster.lastSet)
    }
}
