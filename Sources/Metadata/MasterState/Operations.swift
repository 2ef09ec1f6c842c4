// Operator commands (C19), and the changes of the cluster that involve several parts of the state.
//
// Invariant: an operation is refused as a whole, before it changes anything.

package import Base
import FileTree

extension MasterState {
    mutating func operate(_ operation: Operation) -> Outcome {
        do throws(Refusal) {
            switch operation {
            case .drain(let server, let isDraining):
                if isDraining, cluster.server(server) != nil { try checkCodes(draining: server) }
                try cluster.drain(server, isDraining, &events)
            case .removeServer(let server):
                try cluster.removeServer(server, &rebalancer, &events)
                settings.setMaintenance(of: server, until: nil)
                scrubs.remove(server)
            case .startRebalance(let plan):
                try rebalancer.start(plan, replacing: settings.ownPlan, in: cluster, &events)
            case .startBalancing(let plan, let threshold):
                try rebalancer.start(
                    plan, threshold: threshold, replacing: settings.ownPlan, in: cluster, &events)
            case .setRebalance(let id, let state):
                try rebalancer.set(id, state, &events)
                if state == .cancelled, id == settings.ownPlan { settings.suspendBalancing() }
            case .scrub(let server, let isPaused):
                try scrubs.set(server, isPaused: isPaused, in: cluster)
            case .adopt(let withoutMissing): try restore.orderAdoption(withoutMissing, &events)
            case .removeDisk(let disk):
                let server = cluster.disk(disk).flatMap { cluster.server($0.server) }
                try cluster.remove([disk], &rebalancer, &events)
                events.note(.diskForgotten, disk.rawValue, server?.name ?? "")
            case .acceptLoss(let set, let epoch, let members, let primary):
                return try acceptLoss(set, epoch, members, primary)
            case .abandonSet(let set, let epoch, let chunks, let disk):
                return try abandon(set, epoch, chunks: chunks, on: disk)
            case .auditSet(let set): try cluster.noteLostWrites(of: set)
            case .doubtSet(let set, let number): try doubt(set, intactThrough: number)
            case .acceptFiles(let files): accept(files)
            case .noteKeyCopy(let key):
                settings.copiedKey = key
                events.note(.keyCopyChecked, 0)
            case .notify(let change): try notify(change)
            case .labelDisk(let label, let hasFailed): try cluster.note(label, hasFailed, &events)
            case .setMedium(let disk, let medium, let isDetected):
                try cluster.setMedium(of: disk, to: medium, isDetected: isDetected, &events)
            case .together(let operations, _): try operateTogether(operations)
            case .emptyTrash: cluster.emptyTrash(&events)
            case .discard(let leftovers): try discard(leftovers)
            case .useJournals(let isOn): tree.enableDelegations(isOn)
            case .evict(let session):
                guard sessions.contains(session) else {
                    throw Refusal(.unknownClient, session.rawValue)
                }
                events.note(.clientEvicted, session.rawValue)
                expire(session)
            case .configure(let values): try configure(values)
            case .rest(let server, let seconds): try setMaintenance(of: server, seconds)
            case .mute(let code, let seconds): try settings.mute(code, seconds, at: date, &events)
            case .allow(let key):
                guard (try? tree.attributes(of: key.root))?.kind == .directory else {
                    throw Refusal(.badSetting, 0)
                }
                try keys.allow(key, at: date, rules: rules, &events)
            case .revoke(let name): try revokeKey(named: name)
            case .setGoal(let goal): try settings.setGoal(goal, &events)
            case .setTrashHours(let hours): try settings.setTrashHours(hours, &events)
            case .maintainMaster(let master, let seconds):
                try settings.setMaintenance(of: master, seconds, at: date, &events)
            case .renewKey(let name, let seconds):
                try keys.renew(name, seconds, at: date, rules: rules, &events)
            }
            return .done
        } catch {
            return .refused(error)
        }
    }

    /// Applies all of the operations or none: a refusal restores the previous state.
    private mutating func operateTogether(_ operations: [Operation]) throws(Refusal) {
        let before = self
        for operation in operations {
            guard case .refused(let refusal) = operate(operation) else { continue }
            self = before
            throw refusal
        }
    }

    private mutating func notify(_ change: NotifyChange) throws(Refusal) {
        var table = notifications
        try table.apply(change, &events)
        notifications = table
    }

    private mutating func revokeKey(named name: String) throws(Refusal) {
        if keys.forgetExpiredKey(name) { return events.note(.keyRevoked, 0, name, merges: false) }
        guard let key = keys.key(named: name) else { throw Refusal(.unknownKey, 0) }
        revoke(key)
    }

    private mutating func configure(_ values: CellSettings) throws(Refusal) {
        guard values.isValid else { throw Refusal(.badSetting, 0) }
        settings.setRepairDelay(values, &events)
        if values.balance == 0 { cancelOwnPlan() }
        settings.setBalance(values, &events)
    }

    private mutating func setMaintenance(of server: ServerID, _ seconds: UInt32) throws(Refusal) {
        try cluster.require(server)
        let wasResting = resting.contains { $0.server == server }
        settings.setMaintenance(
            of: server, until: seconds > 0 ? date + .seconds(Int64(seconds)) : nil)
        if seconds > 0 || wasResting {
            cluster.note(seconds > 0 ? .resting : .restEnded, of: server, &events)
        }
    }

    // MARK: Replica sets

    mutating func changeEpoch(_ configuration: SetConfiguration, _ incarnations: [Incarnation])
        -> Outcome
    {
        guard admits(configuration.members, to: configuration.set) else { return .conflict }
        let outcome = cluster.changeEpoch(
            configuration, incarnations, enforcedGoal: settings.enforcedGoal, at: time, &rebalancer,
            &events)
        if case .set = outcome, cluster.separatesMedia, configuration.goal == 0,
            hasUnusedClass(configuration.set)
        {
            cluster.clearMedium(of: configuration.set)
        }
        return outcome
    }

    /// Whether a set is empty, and no volume uses its class. It reverts to the cell's class in its
    /// next epoch (V12).
    package func hasUnusedClass(_ id: SetID) -> Bool {
        guard let set = cluster.set(id) else { return false }
        return set.setClass != .cell && !set.isColumn && set.chunks == 0
            && !tree.setClasses.contains(set.setClass)
    }

    /// The record that a set must have before it serves, unless its loss was accepted (C30).
    package func requiredNumber(of set: SetID) -> RecordNumber {
        guard rules.has(.lostSets), let record = cluster.set(set),
            !record.isNumberWaived, !record.configuration.isLost
        else { return .none }
        return record.number
    }

    private mutating func acceptLoss(
        _ set: SetID, _ epoch: Epoch, _ members: [DiskID], _ primary: DiskID
    ) throws(Refusal) -> Outcome {
        guard let old = cluster.set(set)?.configuration else {
            throw Refusal(.unknownSet, set.rawValue)
        }
        guard old.epoch == epoch,
            members == [primary] || members.allSatisfy({ old.members.contains($0) })
        else { throw Refusal(.changedSet, set.rawValue) }
        var next = old
        next.epoch = epoch.next
        next.members = members
        next.primary = primary
        next.acceptsLoss = true
        let outcome = changeEpoch(next, members.compactMap { cluster.disk($0)?.incarnation })
        guard case .set = outcome else { throw Refusal(.changedSet, set.rawValue) }
        if rules.has(.lostSets) { cluster.waiveNumber(of: set) }
        // The column would otherwise look sound once its damage is given up.
        if cluster.set(set)?.isColumn == true { try cluster.noteLostWrites(of: set) }
        events.note(.lossAccepted, set.rawValue)
        return outcome
    }

    private mutating func abandon(_ set: SetID, _ epoch: Epoch, chunks: UInt32, on disk: DiskID)
        throws(Refusal) -> Outcome
    {
        guard let old = cluster.set(set) else { throw Refusal(.unknownSet, set.rawValue) }
        let isHeld = restore.isHeld(set)
        guard old.configuration.epoch == epoch, old.chunks <= chunks, let disk = cluster.disk(disk),
            !isHeld || restore.adoption == .withoutMissing
        else { throw Refusal(.changedSet, set.rawValue) }
        let next = isHeld ? restore.firstEpoch(of: set, above: epoch) : epoch.next
        if isHeld { restore.noteAdopted(set, base: epoch) }
        doubts.forget(set)
        events.note(.lossAccepted, set.rawValue)
        return .set(cluster.abandon(old, in: next, on: disk, at: time))
    }

    /// Starts an automatic plan if no plan is open. With nil, cancels the open automatic plan.
    mutating func balance(_ plan: Rebalance?) throws(Refusal) {
        guard let plan else { return cancelOwnPlan() }
        try rebalancer.start(plan, replacing: nil, in: cluster, &events)
        settings.noteOwnPlan(plan.id)
    }

    private mutating func cancelOwnPlan() {
        guard rebalancer.openPlan == settings.ownPlan else { return }
        rebalancer.cancel()
        events.note(.planCancelled, settings.ownPlan)
    }
}
