// What the leader knows of one replica set. A cell has millions of sets, so the state of a healthy
// set is small: whatever only a repair or a fault needs is in a separately allocated `SetActivity`.

import Base
import MasterState
import Wire

/// The last report of a replica, in half the memory of a `SetReport`.
struct Replica: Equatable, Sendable {
    private indirect enum Detail: Equatable, Sendable {
        case primary(LearnerProgress?, silent: [DiskID], slow: [SlowMember])
    }
    let disk: DiskID
    /// The disk's incarnation when it reported. The report is valid only while that is current.
    let incarnation: Incarnation
    let epoch: Epoch
    let members: [DiskID]
    private let prepared: RecordNumber
    let stored: UInt64
    private let detail: Detail?
    private let chunks: UInt32
    let hasRot: Bool
    let isServing: Bool
    let hasLostBlocks: Bool
    private let lacksRecords: Bool

    /// Stores a report. If its member list equals `members`, the two arrays share their memory.
    init(_ report: SetReport, incarnation: Incarnation, sharing members: [DiskID] = []) {
        (disk, epoch, prepared) = (report.disk, report.epoch, report.prepared)
        (stored, chunks, hasLostBlocks) = (report.stored, report.chunks, report.hasLostBlocks)
        (hasRot, isServing, lacksRecords) = (report.hasRot, report.isServing, report.lacksRecords)
        self.incarnation = incarnation
        self.members = report.members == members ? members : report.members
        let isPlain = report.learner == nil && report.silent.isEmpty && report.slow.isEmpty
        detail = isPlain ? nil : .primary(report.learner, silent: report.silent, slow: report.slow)
    }

    /// Whether the replica reports a learner, or members that are silent or slow.
    var hasDetail: Bool { detail != nil }

    func report(of set: SetID) -> SetReport {
        var report = SetReport(
            set: set, disk: disk, epoch: epoch, members: members, prepared: prepared,
            hasRot: hasRot, isServing: isServing, stored: stored, chunks: chunks,
            lacksRecords: lacksRecords)
        report.hasLostBlocks = hasLostBlocks
        if case .primary(let learner, let silent, let slow) = detail {
            (report.learner, report.silent, report.slow) = (learner, silent, slow)
        }
        return report
    }
}

/// The health of a set, derived from its record, its members' reports and their disks.
struct SetCondition: Equatable, Sendable {
    /// All members are up.
    var isUp = false
    /// No member has restarted since the epoch began.
    var isCurrent = false
    /// The primary reports that it serves the epoch.
    var isPrimaryServing = false
    /// The set has fewer members than the goal.
    var isShort = false
    /// A member reports damaged records.
    var isDamaged = false
    /// A member is up, but no primary is known to enforce the fence list (C16).
    var blocksFences = true
    /// Bit masks in member order: the members that have not reported the current epoch, and those
    /// that have not reported the set at all.
    var unconfigured: UInt16 = 0
    var unreported: UInt16 = 0
}

/// The state of a set that has a task or a fault.
struct SetActivity: Sendable {
    /// Why a restored set does not resume yet.
    var held: HoldReason?
    /// When the set fell below its goal.
    var lacksSince: Instant?
    /// When the set was left with one live member, which is too few for writes.
    var aloneSince: Instant?
    /// The last replica is damaged, and the alarm was raised (decision 0020).
    var needsOperator = false
    var task: SetTask?
    /// The disk that the primary backfills for the task.
    var fill: DiskID?
    var fillKind = FillKind.copy
    /// Why the task does not proceed, and when that was determined.
    var waits: WaitReason?
    var waitsAsOf = Instant.zero
    /// After a failed target search: retry at `time`, or when `DiskWatch.generation` changes.
    var nextSearch: (time: Instant, generation: UInt64)?
    /// Disks whose stray replicas may be deleted (C14).
    var discards: [DiskID] = []
    var watch = CopyWatch()
    var avoided = AvoidedPrimaries()

    fileprivate var isEmpty: Bool {
        held == nil && lacksSince == nil && aloneSince == nil && !needsOperator && task == nil
            && fill == nil && waits == nil && discards.isEmpty && watch.isEmpty && avoided.isEmpty
    }
}

/// A set as the leader sees it.
struct SetState: Sendable {
    /// The set's record in the log. Fields other than the configuration may lag until a review.
    private(set) var record: SetRecord
    private(set) var condition = SetCondition()
    /// The replicas that members and other disks have reported, in ascending order of disks.
    private(set) var replicas: [Replica] = []
    /// Holds at most one activity. The array keeps that large value on the heap.
    private var activities: [SetActivity] = []
    /// When the set stopped serving; nil while it serves.
    private(set) var idleSince: Instant?
    /// Whether the leader must leave the set unchanged: it is offline after a restore, or a disk
    /// reports a higher epoch than the log has (C10).
    var isFrozen = false
    /// Whether a command that changes the set is pending.
    var isChanging = false
    /// The set's member count when this leader last saw it meet the goal.
    var completeCount = UInt8.max

    /// Creates the state of a set before its first review.
    init(record: SetRecord, isHeld: Bool, replicas: [Replica] = []) {
        self.record = record
        self.replicas = replicas
        isFrozen = isHeld
        if isHeld { activity.held = .notOrdered }
    }

    var id: SetID { record.configuration.set }

    /// Whether every member has reported the current epoch.
    var isEpochReported: Bool { condition.unconfigured == 0 }
    /// Whether the set is not frozen, all members are up, and none has restarted during the epoch.
    var isUsable: Bool { condition.isUp && condition.isCurrent && !isFrozen }
    var isServing: Bool { isUsable && condition.isPrimaryServing }
    /// Whether a member is down, has restarted or lacks the epoch, or the primary is not serving.
    var isWaiting: Bool {
        !(condition.isUp && condition.isCurrent && isEpochReported && condition.isPrimaryServing)
    }

    var hasActivity: Bool { !activities.isEmpty }
    var activity: SetActivity {
        get { activities.first ?? SetActivity() }
        set { activities = newValue.isEmpty ? [] : [newValue] }
    }
    var held: HoldReason? { hasActivity ? activities[0].held : nil }
    var task: SetTask? { hasActivity ? activities[0].task : nil }
    var fill: DiskID? { hasActivity ? activities[0].fill : nil }
    var waits: WaitReason? { hasActivity ? activities[0].waits : nil }
    var discards: [DiskID] { hasActivity ? activities[0].discards : [] }
    var watch: CopyWatch { hasActivity ? activities[0].watch : CopyWatch() }
    var avoided: AvoidedPrimaries { hasActivity ? activities[0].avoided : AvoidedPrimaries() }

    /// The last report from any incarnation of the disk.
    func replica(on disk: DiskID) -> Replica? { replicas.first { $0.disk == disk } }

    mutating func put(_ replica: Replica) {
        let index =
            replicas.firstIndex { $0.disk.rawValue >= replica.disk.rawValue } ?? replicas.count
        if index < replicas.count, replicas[index].disk == replica.disk {
            replicas[index] = replica
        } else if replicas.count < replicas.capacity {
            replicas.insert(replica, at: index)
        } else {
            var grown: [Replica] = []
            grown.reserveCapacity(max(replicas.count + 1, record.configuration.members.count))
            grown += replicas
            grown.insert(replica, at: index)
            replicas = grown
        }
    }

    /// Unfreezes a set that has been adopted after a restore.
    mutating func resume() {
        activity.held = nil
        isFrozen = false
    }

    /// Replaces record and condition together, because the condition indexes the record's members.
    mutating func set(_ record: SetRecord, _ condition: SetCondition, now: Instant) {
        self.record = record
        self.condition = condition
        if held == nil { idleSince = isWaiting || !isServing ? idleSince ?? now : nil }
    }
}
