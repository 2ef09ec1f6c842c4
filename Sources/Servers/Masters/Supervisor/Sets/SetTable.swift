// The leader's table of replica sets, with its indexes and running counts (decision 0044).
//
// A new leader *stages* the reports that agree with the log: it stores them without indexing or
// reviewing their sets (decision 0063). A staged set counts as not loaded.
//
// Invariant: every index and count is a function of the loaded states alone. All changes pass
// through `insert` and `update`, which apply the difference between the old state and the new one.

import Base
import MasterState
import Wire

/// The indexes of sets for one disk. The index of the disk's memberships is in `ClusterMap`.
struct SetsOnDisk: Equatable, Sendable {
    fileprivate struct Roles: OptionSet {
        let rawValue: UInt8
        static var stray: Roles { Roles(rawValue: 1) }
        static var unconfigured: Roles { Roles(rawValue: 2) }
        static var notFull: Roles { Roles(rawValue: 4) }
        static var filling: Roles { Roles(rawValue: 8) }
        static var discard: Roles { Roles(rawValue: 16) }
        static var unreported: Roles { Roles(rawValue: 32) }
        static var primary: Roles { Roles(rawValue: 64) }
        static var open: Roles { Roles(rawValue: 128) }
    }
    /// The sets of which the disk has a replica without being a member.
    private(set) var strays = SetIndex()
    /// The sets whose current configuration the disk still needs.
    private(set) var unconfigured = SetIndex()
    private(set) var notFull = SetIndex()
    /// The sets in which the disk, as the primary, must backfill another disk.
    private(set) var filling = SetIndex()
    /// The sets whose stray replica on the disk may be deleted.
    private(set) var discards = SetIndex()
    private(set) var unreportedCount = 0
    /// The number of sets with this disk as primary, except those held after a restore.
    private(set) var primaryCount = 0
    /// The number of the disk's open sets of the cell's class.
    private(set) var openCount = 0

    fileprivate mutating func change(_ set: SetID, from old: Roles, to new: Roles) {
        let changed = old.symmetricDifference(new)
        func step(_ role: Roles) -> Int { changed.contains(role) ? new.contains(role) ? 1 : -1 : 0 }
        if step(.stray) != 0 { strays.include(set, if: new.contains(.stray)) }
        if step(.unconfigured) != 0 { unconfigured.include(set, if: new.contains(.unconfigured)) }
        if step(.notFull) != 0 { notFull.include(set, if: new.contains(.notFull)) }
        if step(.filling) != 0 { filling.include(set, if: new.contains(.filling)) }
        if step(.discard) != 0 { discards.include(set, if: new.contains(.discard)) }
        unreportedCount += step(.unreported)
        primaryCount += step(.primary)
        openCount += step(.open)
    }
}

struct SetTable: Sendable {
    /// Running counts over the sets that are loaded.
    struct Counts: Equatable, Sendable {
        var waiting = 0
        var short = 0
        /// The sets that are neither waiting nor under-replicated.
        var healthy = 0
        /// Columns are in none of the above, because their groups decide whether they matter.
        var columns = 0
        var blockingFences = 0
    }
    private var states = SetPages()
    private var disks: [DiskID: SetsOnDisk] = [:]
    private(set) var counts = Counts()
    /// Usable sets that are not full.
    private(set) var open = SetIndex()
    /// The sets that are waiting, under-replicated, frozen or damaged, or have a task.
    private(set) var unhealthy = SetIndex()
    private(set) var withTask = SetIndex()
    /// Sets whose task or planned move has made no progress for `CopyWatch.timeout`.
    private(set) var stalled = SetIndex()
    var unknown = UnknownSets()
    private var hasOpenChange = false

    // MARK: Queries

    var count: Int { states.count }
    subscript(id: SetID) -> SetState? { states[id] }
    func on(_ disk: DiskID) -> SetsOnDisk { disks[disk] ?? SetsOnDisk() }
    func strays(on disk: DiskID) -> SetIndex { disks[disk]?.strays ?? SetIndex() }
    func openCount(on disk: DiskID) -> Int { disks[disk]?.openCount ?? 0 }

    /// Whether the table has every set of the log. A new leader fills it over several turns.
    func isComplete(_ context: MasterContext) -> Bool { count == context.metadata.cluster.setCount }

    /// Whether deletions and truncations may be sent to the set. It must be loaded and not frozen.
    func takesOrders(_ set: SetRecord) -> Bool { self[set.key]?.isFrozen == false }

    /// The state of a set, or the state with which it would be loaded.
    func state(of id: SetID, _ context: MasterContext) -> SetState? {
        if let state = self[id] { return state }
        return context.metadata.cluster.set(id).map { initialState(of: $0, context) }
    }

    private func initialState(of record: SetRecord, _ context: MasterContext) -> SetState {
        SetState(
            record: record, isHeld: context.metadata.restore.isHeld(record.key),
            replicas: states.staged(record.key)?.replicas ?? [])
    }

    var stalledCopies: [StalledCopy] {
        stalled.prefix(Limits.reportedSets).compactMap { id in
            guard let watch = self[id]?.watch, let failure = watch.lastFailure else { return nil }
            return StalledCopy(
                set: id, target: failure.target, seconds: watch.stalledTime.wholeSeconds)
        }
    }

    // MARK: Transitions

    /// Stages the report of a closed set that is not loaded. Returns false, and stores no report,
    /// if the set may need action.
    mutating func stage(
        _ report: SetReport, from incarnation: Incarnation, _ context: MasterContext
    ) -> Bool {
        guard !isComplete(context) else { return false }
        return states.stage(report.set) {
            guard let record = context.metadata.cluster.set(report.set), record.isFull,
                !context.metadata.restore.isHeld(report.set),
                !context.goal(of: record.configuration).isShort(record.configuration.members.count)
            else { return nil }
            return SetState(record: record, isHeld: false)
        } _: { state in
            let replica = Replica(
                report, incarnation: incarnation, sharing: state.record.configuration.members)
            guard state.expects(replica) else { return false }
            state.put(replica)
            return true
        }
    }

    /// Loads a set if necessary. Returns nil if the log does not have it.
    mutating func load(_ id: SetID, _ context: MasterContext) -> SetState? {
        if let state = self[id] { return state }
        guard let record = context.metadata.cluster.set(id) else { return nil }
        let state = takeInitialState(of: record, context)
        insert(state)
        return state
    }

    /// Loads a set together with its condition, so that a healthy set never enters the indexes of
    /// unhealthy ones.
    private mutating func load(_ record: SetRecord, _ disks: DiskWatch, _ context: MasterContext)
        -> SetState
    {
        var state = takeInitialState(of: record, context)
        state.set(record, state.condition(under: record, disks, context), now: context.now)
        if !state.isWaiting, !state.condition.isShort {
            state.completeCount = UInt8(record.configuration.members.count)
        }
        insert(state)
        return state
    }

    private mutating func takeInitialState(of record: SetRecord, _ context: MasterContext)
        -> SetState
    {
        var state = initialState(of: record, context)
        for replica in unknown.takeReplicas(of: state.id) { state.put(replica) }
        return state
    }

    /// Brings the record and the condition of a set up to date.
    mutating func refresh(_ id: SetID, _ disks: DiskWatch, _ context: MasterContext) -> SetState? {
        guard let record = context.metadata.cluster.set(id) else { return nil }
        guard var state = self[id] else { return load(record, disks, context) }
        if state.held != nil, !context.metadata.restore.isHeld(id) {
            state = update(id) { $0.resume() } ?? state
        }
        let (condition, now) = (state.condition(under: record, disks, context), context.now)
        let isIdle = state.isWaiting || !state.isServing
        if record == state.record, condition == state.condition, isIdle == (state.idleSince != nil)
        {
            return state
        }
        return update(id) { $0.set(record, condition, now: now) }
    }

    mutating func record(_ replica: Replica, of id: SetID, freezes: Bool) -> SetState? {
        update(id) { state in
            state.put(replica)
            if freezes { state.isFrozen = true }
        }
    }

    /// Proposes a command for the set, and sets `isChanging` until `finishChange`.
    mutating func beginChange(
        of id: SetID, _ action: Command.Action, _ context: inout MasterContext
    ) {
        update(id) { $0.isChanging = true }
        context.submit(action, for: .changeSet(id))
    }

    mutating func finishChange(of id: SetID) -> SetState? { update(id) { $0.isChanging = false } }

    /// Stores the task that a review has found.
    mutating func assign(_ activity: SetActivity, to id: SetID) -> SetState? {
        update(id) { set in
            set.activity = activity
            if set.task?.kind != .repair {
                set.completeCount = UInt8(set.configuration.members.count)
            }
        }
    }

    mutating func startFill(of id: SetID, to target: DiskID, _ kind: FillKind) {
        updateActivity(of: id) {
            ($0.fill, $0.fillKind, $0.waits, $0.nextSearch) = (target, kind, nil, nil)
        }
    }

    mutating func stopFill(of id: SetID) { updateActivity(of: id) { $0.fill = nil } }

    mutating func wait(_ state: SetState, for reason: WaitReason, _ now: Instant) {
        guard reason != state.waitReason(now: now) else { return }
        updateActivity(of: state.id) { ($0.waits, $0.waitsAsOf) = (reason, now) }
    }

    @discardableResult
    mutating func updateActivity(of id: SetID, _ change: (inout SetActivity) -> Void) -> SetState? {
        update(id) { change(&$0.activity) }
    }

    // MARK: Indexes

    private mutating func insert(_ state: SetState) {
        states.insert(state)
        reindex(from: nil, to: state)
    }

    /// Changes a set and updates the indexes. Returns the new state; nil if the set is not loaded.
    @discardableResult
    private mutating func update(_ id: SetID, _ change: (inout SetState) -> Void) -> SetState? {
        guard let versions = states.update(id, change) else { return nil }
        reindex(from: versions.old, to: versions.new)
        return versions.new
    }

    /// Forgets a column that has ended, except that its replicas must be deleted. Returns its last
    /// state, without a task.
    mutating func remove(_ id: SetID) -> SetState? {
        defer { states.remove(id) }
        for replica in (self[id] ?? states.staged(id))?.replicas ?? [] {
            _ = unknown.put(replica, of: id, isDiscarded: true)
        }
        guard let state = updateActivity(of: id, { $0 = SetActivity() }) else { return nil }
        count(state, -1)
        unhealthy.remove(id)
        for disk in Set(state.configuration.members + state.replicas.map(\.disk)).sorted() {
            disks[disk]?.change(id, from: state.roles(on: disk), to: [])
        }
        return state
    }

    /// Whether the choice of sets for new chunks has changed since the last call.
    mutating func takeOpenChange() -> Bool {
        defer { hasOpenChange = false }
        return hasOpenChange
    }

    /// Frees about `limit` sets of a table that is no longer used. Returns true if none are left.
    mutating func release(limit: Int) -> Bool { states.release(limit: limit) }

    private mutating func reindex(from old: SetState?, to new: SetState) {
        let id = new.id
        if let old { count(old, -1) }
        count(new, 1)
        let wasOpen = old?.isOpen ?? false
        if wasOpen != new.isOpen {
            open.include(id, if: new.isOpen)
            hasOpenChange = true
        } else if wasOpen {
            hasOpenChange =
                hasOpenChange || old?.isServing != new.isServing
                || old?.record.configuration.epoch != new.record.configuration.epoch
        }
        if old?.isUnhealthy ?? false != new.isUnhealthy {
            unhealthy.include(id, if: new.isUnhealthy)
        }
        if (old?.task != nil) != (new.task != nil) { withTask.include(id, if: new.task != nil) }
        if old?.isStalled ?? false != new.isStalled { stalled.include(id, if: new.isStalled) }

        func reindex(_ disk: DiskID) {
            let (before, after) = (old?.roles(on: disk) ?? [], new.roles(on: disk))
            guard before != after else { return }
            disks[disk, default: SetsOnDisk()].change(id, from: before, to: after)
        }
        let members = new.record.configuration.members
        for disk in members { reindex(disk) }
        for replica in new.replicas where !members.contains(replica.disk) { reindex(replica.disk) }
        for disk in old?.record.configuration.members ?? []
        where !members.contains(disk) && new.replica(on: disk) == nil {
            reindex(disk)
        }
    }

    private mutating func count(_ state: SetState, _ step: Int) {
        if state.condition.blocksFences { counts.blockingFences += step }
        guard !state.record.isColumn else {
            counts.columns += step
            return
        }
        if state.isWaiting { counts.waiting += step }
        if state.condition.isShort { counts.short += step }
        if !state.isWaiting, !state.condition.isShort { counts.healthy += step }
    }

    /// Whether the indexes and counts equal those of a table that is built anew. For tests.
    var isConsistent: Bool {
        var fresh = SetTable()
        for state in states.all { fresh.insert(state) }
        return counts == fresh.counts && open == fresh.open && unhealthy == fresh.unhealthy
            && withTask == fresh.withTask && stalled == fresh.stalled
            && disks.filter { $0.value != SetsOnDisk() }
                == fresh.disks.filter { $0.value != SetsOnDisk() }
    }
}

extension SetState {
    fileprivate var isOpen: Bool { isUsable && !record.isFull }
    fileprivate var isUnhealthy: Bool {
        isWaiting || isFrozen || condition.isShort || condition.isDamaged || task != nil
    }
    fileprivate var isStalled: Bool { hasActivity && watch.stalledTime >= CopyWatch.timeout }

    fileprivate func roles(on disk: DiskID) -> SetsOnDisk.Roles {
        guard let index = record.configuration.members.firstIndex(of: disk) else {
            guard replicas.contains(where: { $0.disk == disk }) else { return [] }
            return discards.contains(disk) ? [.stray, .discard] : .stray
        }
        var roles: SetsOnDisk.Roles = []
        if !record.isFull { roles.insert(.notFull) }
        if isOpen, record.setClass == .cell { roles.insert(.open) }
        if !isFrozen, condition.unconfigured >> index & 1 == 1 { roles.insert(.unconfigured) }
        if !isFrozen, condition.unreported >> index & 1 == 1 { roles.insert(.unreported) }
        if disk == record.configuration.primary, held == nil {
            roles.formUnion(fill == nil ? .primary : [.primary, .filling])
        }
        return roles
    }
}
