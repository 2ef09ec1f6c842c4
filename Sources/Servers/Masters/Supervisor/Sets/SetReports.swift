// Derives the state of a set from the reports of its replicas.

import Base
import MasterState
import Wire

extension Replica {
    /// Whether the report is from the disk's current incarnation.
    func isCurrent(_ context: MasterContext) -> Bool {
        incarnation == context.disk(disk)?.incarnation
    }
}

extension SetReport {
    var hasContent: Bool { stored > 0 || prepared > .none }

    /// Whether the replica may have data from an epoch that restored masters never saw (S6, C10).
    func isUnseen(_ context: MasterContext) -> Bool {
        context.metadata.restore.isUnseen(epoch, of: set) && hasContent
    }
}

extension SetState {
    var configuration: SetConfiguration { record.configuration }
    /// Whether a replica reports a learner, or members that are silent or slow.
    var hasDetail: Bool { replicas.contains { $0.hasDetail } }

    /// Whether the replica is an undamaged member in exactly the state that the log implies.
    func expects(_ replica: Replica) -> Bool {
        guard let index = record.configuration.members.firstIndex(of: replica.disk) else {
            return false
        }
        return replica.epoch == record.configuration.epoch
            && replica.incarnation == record.incarnations[index]
            && replica.isServing == (replica.disk == record.configuration.primary)
            && !replica.hasRot && !replica.hasLostBlocks && !replica.hasDetail
    }

    /// The report from the current incarnation of a disk.
    func report(from disk: DiskID, _ context: MasterContext) -> SetReport? {
        guard let replica = replica(on: disk), replica.isCurrent(context) else { return nil }
        return replica.report(of: id)
    }

    /// The current reports of all disks that have the set, in ascending order of disks.
    func reports(_ context: MasterContext) -> [SetReport] {
        replicas.filter { $0.isCurrent(context) }.map { $0.report(of: id) }
    }

    /// The primary's report, which may be from an earlier epoch.
    func primaryReport(_ context: MasterContext) -> SetReport? {
        report(from: configuration.primary, context)
    }

    /// The primary's report, if it is from the current epoch.
    func epochReport(_ context: MasterContext) -> SetReport? {
        primaryReport(context).flatMap { $0.epoch == configuration.epoch ? $0 : nil }
    }

    func storedBytes(_ context: MasterContext) -> UInt64 { primaryReport(context)?.stored ?? 0 }

    /// The disk that the primary is backfilling.
    func learner(_ context: MasterContext) -> LearnerProgress? {
        hasDetail ? epochReport(context)?.learner : nil
    }

    /// How many of the primary's records a replica lacks; nil if either has not reported.
    func lag(of disk: DiskID, _ context: MasterContext) -> UInt64? {
        guard let own = report(from: disk, context)?.prepared,
            let last = primaryReport(context)?.prepared
        else { return nil }
        return last.rawValue - min(last, own).rawValue
    }

    /// Whether a member has not restarted since the epoch began.
    func isInSameRun(_ disk: DiskID, _ context: MasterContext) -> Bool {
        configuration.members.firstIndex(of: disk).map {
            record.incarnations[$0] == context.disk(disk)?.incarnation
        } ?? false
    }

    /// Whether a member has yet to show that it has all records that clients have synced (C30).
    /// A member that has not reported the set counts as empty.
    func mayBeOutdated(_ disk: DiskID, _ context: MasterContext) -> Bool {
        guard configuration.members.contains(disk), held == nil else { return false }
        let replica = report(from: disk, context)
        // Reports lag behind writes, but every write waits for a member that has caught up.
        let hasCaughtUp = replica?.epoch == configuration.epoch && replica?.lacksRecords == false
        if isInSameRun(disk, context), hasCaughtUp || condition.isPrimaryServing { return false }
        return replica?.prepared ?? .none < context.metadata.requiredNumber(of: id)
    }

    /// As `mayBeOutdated`, but false while a late report can be the explanation.
    func isOutdated(_ disk: DiskID, _ context: MasterContext) -> Bool {
        mayBeOutdated(disk, context) && (!isInSameRun(disk, context) || isBlocked(context))
    }

    /// Whether a replica needs another one, or an operator's consent, before its set can use it.
    func isFaulty(_ replica: SetReport, _ context: MasterContext) -> Bool {
        replica.hasRot || isOutdated(replica.disk, context)
    }

    /// The members that do not answer their primary. A restarted member does not count, because it
    /// must stay silent until the next epoch (C10).
    func silentMembers(_ context: MasterContext) -> [DiskID] {
        epochReport(context)?.silent.filter { isInSameRun($0, context) } ?? []
    }

    /// The members or the learner that delay writes, if they are a minority.
    func slowMembers(_ context: MasterContext) -> [SlowMember] {
        guard let primary = epochReport(context), primary.isServing else { return [] }
        let awaited = configuration.members.count + (primary.learner?.isCounted == true ? 1 : 0)
        return primary.slow.count * 2 < awaited ? primary.slow : []
    }

    /// Whether a write or the start of an epoch has been waiting for a member.
    func isBlocked(_ context: MasterContext) -> Bool {
        idleSince.map { context.now - $0 >= Limits.memberSilence } ?? false
            || !silentMembers(context).isEmpty
    }

    /// Whether a client of the set cannot reach the disk's server.
    func avoids(_ disk: DiskID, _ context: MasterContext) -> Bool {
        context.disk(disk).map { avoided.contains($0.server, now: context.now) } ?? false
    }

    /// Derives the condition from the reports and from the disks as of the last round.
    func condition(under record: SetRecord, _ disks: DiskWatch, _ context: MasterContext)
        -> SetCondition
    {
        let set = record.configuration
        var condition = SetCondition(
            isShort: context.goal(of: set).isShort(set.members.count), blocksFences: false)
        guard held == nil else { return condition }
        (condition.isUp, condition.isCurrent) = (true, true)
        var (isHeard, enforcesFences) = (false, false)
        for (index, member) in set.members.enumerated() {
            let (incarnation, isUp) = (context.disk(member)?.incarnation, disks.isUp(member))
            let replica = replicas.first {
                $0.disk.rawValue == member.rawValue
                    && $0.incarnation.rawValue == incarnation?.rawValue
            }
            let hasEpoch = replica?.epoch == set.epoch
            if isUp { isHeard = true } else { condition.isUp = false }
            if incarnation != record.incarnations[index] { condition.isCurrent = false }
            if replica == nil { condition.unreported |= 1 << index }
            if !hasEpoch { condition.unconfigured |= 1 << index }
            if replica?.hasRot == true { condition.isDamaged = true }
            guard member == set.primary else { continue }
            condition.isPrimaryServing = hasEpoch && replica?.isServing == true
            enforcesFences = isUp && (hasEpoch || isFrozen)
        }
        condition.blocksFences = isHeard && !enforcesFences
        return condition
    }
}
