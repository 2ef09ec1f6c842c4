// The replicated state machine of the masters: the file tree, sessions, keys, the cluster map,
// settings and events. Every master applies the same commands in the same order and reaches the
// same `digest()`.
//
// Each part owns its data. `MasterState` routes commands to the parts, and coordinates the changes
// that involve several of them. Other modules can read the parts but not change them.
//
// Invariants:
//  1. A refused command changes nothing but the time and the reply cache.
//  2. Time never goes back and comes only from commands (M14). It expires sessions and yields
//     the date, and decides nothing else (S1).

package import Base
package import FileTree

/// A value type: a copy is a consistent checkpoint that shares memory with the original.
package struct MasterState: Sendable {
    /// The log time: the highest time of any applied command (M14).
    package private(set) var time = Timestamp.zero
    /// The time that users see (M23).
    @inline(__always) package var date: Timestamp { tree.calendar.date(at: time) }
    /// The slot of the last applied command.
    package private(set) var applied = Slot.none
    /// The latest leader and the round of its ballot. The round is 0 before the first leader.
    package private(set) var leader = (round: 0 as UInt64, master: MasterID(rawValue: 0))

    package internal(set) var tree: FileTree
    package internal(set) var sessions = SessionTable()
    package internal(set) var predecessors = Predecessors()
    package internal(set) var keys = KeyTable()
    package internal(set) var cluster = ClusterMap()
    package internal(set) var rebalancer = Rebalancer()
    package internal(set) var scrubs = ScrubSchedule()
    package internal(set) var restore = RestoreState()
    @Indirect package internal(set) var doubts = DoubtTable()
    package internal(set) var archive = ArchiveState()
    package internal(set) var settings = SettingsTable()
    @Indirect package internal(set) var notifications = NotifyTable()
    package internal(set) var events = EventLog()
    package internal(set) var elections = ElectionHistory()
    /// The columns that the last `endGroup` has removed. A checkpoint omits them.
    package internal(set) var endedColumns: [SetID] = []

    /// Creates the state of a new cell. Every master of a cell must be given the same mode. The
    /// owner applies until the log records the leader's.
    package init(rootMode: UInt16 = 0o755, rootUser: UInt32 = 0, rootGroup: UInt32 = 0) {
        tree = FileTree(rootMode: rootMode, rootUser: rootUser, rootGroup: rootGroup)
    }

    init(_ head: CheckpointHead) {
        self.init()
        time = head.time
        applied = head.applied
        leader = (head.round, head.master)
        sessions = SessionTable(lastSession: head.lastSession)
        cluster = ClusterMap(lastSet: head.lastSet)
        scrubs = ScrubSchedule(lastRun: head.lastScrub)
    }

    /// Applies a command. A slot may contain several, which are applied in order. The outcome
    /// depends only on the state and the command.
    package mutating func apply(_ command: Command, slot: Slot) -> Outcome {
        precondition(slot >= applied, "slots are applied in order")
        applied = slot
        let previous = time
        advanceTime(for: command)
        archive.note(command.action, in: slot, at: time)
        defer {
            indexOrders()
            recordVolumeEvents()
        }
        switch command.action {
        case .client(let session, let number, let firstIncomplete, let change):
            return apply(change, of: session, in: command, number, firstIncomplete)
        case .openSession(let nonce, let label):
            return openSession(nonce, label, with: command.keyID)
        case .tick: tick(ending: sessions.expired(at: time))
        case .sparingTick(let ending, let silent): tick(ending: ending, sparing: silent)
        case .begin(let round, let master): begin(round, master, after: time - previous)
        case .registerServer(let server, let disks): return cluster.register(server, disks, &events)
        case .checkpoint: break
        case .operate(let operation): return operate(operation)
        case .raise(let format): raise(format)
        case .balance(let plan):
            do throws(Refusal) { try balance(plan) } catch { return .refused(error) }
        case .createSet(let members, let primary, let minMembers, let goal, let medium):
            let setClass = SetClass(goal: goal, medium: medium)
            return cluster.createSet(members, primary, minMembers, of: setClass)
        case .changeEpoch(let configuration, let incarnations):
            return changeEpoch(configuration, incarnations)
        case .adoptSet(let configuration, let base, let incarnations):
            return adopt(configuration, base, incarnations)
        case .setFull(let set): return cluster.markFull(set)
        case .reopenSet(let set): return cluster.reopen(set)
        case .confirmDrops(let orders): confirmDrops(orders)
        case .confirmCuts(let cuts): for cut in cuts { tree.confirmCut(cut) }
        case .confirmFences(let version): confirmFences(through: version)
        case .confirmEnds(let ends): for end in ends { tree.confirmEnd(end, recoveryContext) }
        case .skipMove(let plan, let set): rebalancer.skipMove(of: set, in: plan, &events)
        case .extendPlan(let next): return rebalancer.extend(by: next, in: cluster, &events)
        case .seedPolicy(let policy):
            return settings.seed(
                policy, isNewCell: cluster.setCount == 0 && restore.load == nil, &events)
        case .recordRootOwner(let user, let group, let changed):
            return recordRootOwner(user, group, changed)
        case .postponeDeadlines(let jump): postponeDeadlines(by: jump)
        case .correctDate(let new): correctDate(to: min(max(new, .zero), .latest))
        case .listAbsentDisks(let disks): restore.listAbsent(disks)
        case .record(let kind, let subject, let name): record(kind, subject, name)
        case .maintainVolumes(let isShort): maintainVolumes(allVolumes, isShortOfSpace: isShort)
        case .maintainScope(let scope, let isShort): maintainVolumes(scope, isShortOfSpace: isShort)
        case .freeLeases(let version): freeLeases(through: version)
        case .freeLease(let session, let volume): tree.freeLease(of: session, in: volume)
        case .freeLocks(let session): confirmFence(of: session)
        case .exemptSessions(let number, let ids):
            Conversions.noteRefreshed(Set(ids), after: number, &tree)
        case .archive(let step): return apply(step)
        case .skipRestore(let number): return skipRestore(number)
        case .coldBarrier(let volume): return tree.passColdBarrier(of: volume, context)
        case .createGroup(let groupClass, let disks, let old):
            return createGroup(groupClass, on: disks, replacing: old)
        case .endGroup(let group): return endGroup(group)
        case .judge(let verdicts): record(verdicts)
        case .advanceLocks(let elapsed, let mark):
            tree.advanceLocks(by: elapsed, since: mark, context)
        case .useKey(let id, let address): keys.noteUse(of: id, from: address, at: date, &events)
        case .scheduledSnapshot(let volume, let identity):
            return tree.takeScheduledSnapshot(of: volume, identity: identity, context)
        }
        return .done
    }

    private mutating func record(_ kind: CellEvent.Kind, _ subject: UInt64, _ name: String) {
        events.record(kind, subject, name)
        // The verified copy of the key file has only the old key.
        if kind == .rotationFinished { settings.copiedKey = nil }
    }

    @inline(__always) private mutating func apply(
        _ change: Change, of session: SessionID, in command: Command, _ number: RequestNumber,
        _ firstIncomplete: RequestNumber
    ) -> Outcome {
        if sessions.contains(session), keys.keyID(of: session) != command.keyID {
            return .failed(.accessDenied)
        }
        if change.isAudited { events.author = author(of: session) }
        let isRecorded = tree.keepsChanges
        if isRecorded { tree.changeSource = source(session, command.author) }
        defer { if isRecorded { tree.changeSource = .none } }
        guard case .volume(.bypass(let bypass)) = change else {
            return applyOnce(session, number, firstIncomplete, change, isVouched: command.isVouched)
        }
        // The pins include the skipped layers that the bypass does not release, because the removal
        // of a snapshot may release them before the bypass is archived (A4).
        let shards = bypass.skipped.compactMap { tree.frozenLayer($0)?.stripe?.shard(0).chunk }
        let outcome = applyOnce(session, number, firstIncomplete, change)
        if outcome == .done {
            for chunk in bypass.skipped + shards { archive.pin(chunk, in: applied) }
        }
        return outcome
    }

    /// A gateway may name an access key whose secret it could obtain.
    @inline(never) private func source(_ session: SessionID, _ author: Author?) -> ChangeSource {
        var key = keys.key(of: session)
        if key?.role ?? .gateway == .gateway || key?.role == .admin, let named = author?.key,
            named != 0, key.map({ mayObtain(named, with: $0) }) ?? true
        {
            key = keys.key(named) ?? key
        }
        return ChangeSource(session, author, at: date, label: sessions.label(of: session), key: key)
    }

    /// A client chooses its label, so the name of its key comes first.
    @inline(never) private func author(of session: SessionID) -> String? {
        let label = sessions.records[session]?.label
        guard rules.has(.safeDefaults), let key = keys.key(of: session) else { return label }
        return "key \(key.name), \(label ?? "")"
    }

    private mutating func recordVolumeEvents() {
        for event in tree.takeEvents() {
            events.note(
                event.kind, event.subject, event.name, remarks: event.remarks,
                merges: event.kind == .deletedPurgedEarly)
        }
    }

    private mutating func confirmDrops(_ orders: [UInt64]) {
        for order in orders {
            guard let drop = tree.confirmDrop(order) else { continue }
            cluster.removeChunks(drop.chunks.count, from: drop.set)
            doubts.forget(drop)
        }
    }

    /// Brings the cluster map's counts of shards and its index of pending orders up to date.
    mutating func indexOrders() {
        for column in tree.takeUncountedShards() { cluster.addChunk(to: column) }
        for set in tree.takeChangedSets() {
            cluster.note(set, hasOrders: tree.chunks.hasOrders(in: set))
        }
    }

    /// Every command gets a distinct time, even if the leader's clock is behind the log.
    private mutating func advanceTime(for command: Command) {
        let previous = time
        time = min(max(time + Interval(nanoseconds: 1), command.time), .latest)
        if case .begin = command.action { tree.absorbElection(time - previous, at: time) }
        events.advance(to: date, rules: rules)
    }

    /// Ends everything whose deadline has passed, and seals the deletion orders. A session may have
    /// been renewed since the leader listed it.
    private mutating func tick(ending: [SessionID], sparing silent: [SessionID] = []) {
        for session in ending where sessions.isOverdue(session, at: time) { expire(session) }
        for session in silent where sessions.contains(session) {
            tree.touchOverwritten(by: session, recoveryContext)
        }
        tree.expireChanges(at: date)
        tree.sealDrops { [pins = archive.pins] in pins.contains($0.pin) }
        for server in settings.endServerMaintenance(at: date) {
            cluster.note(.restEnded, of: server, &events)
        }
        settings.endMutesAndMasterMaintenance(at: date, &events)
        if rules.has(.keyRenewal) {
            keys.retainExpired(at: date, rules: rules, &events)
        }
        for key in keys.ended(at: date) { revoke(key) }
    }

    private mutating func maintainVolumes(_ scope: ExpiryScope, isShortOfSpace: Bool) {
        tree.maintain(scope, isShortOfSpace: isShortOfSpace, context) { [sessions] in
            SessionCensus(live: sessions.records.map(\.id), lastFenced: sessions.fences.last)
        }
    }

    private mutating func begin(_ round: UInt64, _ master: MasterID, after gap: Interval) {
        leader = (round, master)
        if rules.has(.logMarks) { elections.note(slot: applied, time: time) }
        if rules.has(.sessionGrace) {
            sessions.extendAll(by: gap, at: time)
        } else {
            sessions.renewAll(at: time)
        }
        events.note(.leader, UInt64(master.rawValue))
    }

    mutating func raise(_ new: UInt16) {
        guard !rules.includes(format: new) else { return }
        let isFirst = !rules.has(.events)
        settings.raise(format: new)
        if rules.has(.safeDefaults) {
            inquireIntoEarlierLosses()
            tree.reviewColdData()
        }
        events.advance(to: date, rules: rules)
        events.note(.format, UInt64(new))
        // Format 0 has no events, so the start of the current leader was not recorded.
        if isFirst, leader.round > 0 { events.note(.leader, UInt64(leader.master.rawValue)) }
    }

    /// Gives every master the leader's root owner, whatever its own `--owner` was. Fails if the
    /// directory changed after the leader read it, so that it cannot undo a concurrent `chown`.
    private mutating func recordRootOwner(_ user: UInt32, _ group: UInt32, _ changed: Timestamp)
        -> Outcome
    {
        guard policy.isSeeded, !policy.hasRootOwner,
            tree.setRootOwner(user, group, changed: changed)
        else { return .conflict }
        settings.noteRootOwner()
        return .done
    }

    /// Keys, maintenance and mutes keep their remaining time.
    private mutating func correctDate(to new: Timestamp) {
        let step = new - date
        tree.correctDate(to: new, by: step)
        guard step < .zero || step > Limits.clockTolerance else { return }
        keys.postponeDeadlines(by: step)
        settings.postponeDeadlines(by: step)
        events.advance(to: new, rules: rules)
        let seconds = UInt64(max(step, step * -1).wholeSeconds)
        events.note(.dateCorrected, seconds, step < .zero ? "back" : "forward")
    }

    /// Compensates for a forward jump of the log time: every deadline keeps its distance.
    private mutating func postponeDeadlines(by jump: Interval) {
        guard jump > .zero else { return }
        keys.postponeDeadlines(by: jump)
        settings.postponeDeadlines(by: jump)
        tree.noteClockJump(at: date)
        events.note(.clockJump, UInt64(jump.wholeSeconds), "master \(leader.master)")
    }
}

/// The totals for `martlet status` and statfs.
package struct MetadataCounts: Hashable, Sendable {
    /// All inodes but directories.
    package var files: UInt64
    /// Includes the root.
    package var directories: UInt64
    package var sessions: UInt64
    /// The sum of all file sizes, at most 2^64 - 1.
    package var fileBytes: UInt64
}

// Queries that involve several parts.
extension MasterState {
    /// The newest format that the log may contain.
    package var format: UInt16 { settings.facts.format }
    @inline(__always) package var rules: Rules { Rules(format: format) }
    @inline(__always) var context: ChangeContext { ChangeContext(time: date, rules: rules) }
    package var policy: CellPolicy { settings.policy }
    /// The settings, maintenance windows and mutes, with the log time.
    package var cellFacts: CellFacts {
        var facts = settings.facts
        facts.time = date
        return facts
    }
    /// The chunk servers that are in maintenance now.
    package var resting: [Rest] { settings.facts.resting.filter { $0.until > time } }
    /// Whether a deadline other than a session's is pending, so that ticks are needed.
    package var awaitsEnds: Bool { settings.hasDeadlines || keys.hasDeadlines }
    /// Whether the cell has never had a session or a replica set.
    package var isUntouched: Bool { sessions.lastSession == 0 && cluster.lastSet == 0 }

    package var counts: MetadataCounts {
        let (files, directories, bytes) = tree.counts
        return MetadataCounts(
            files: files, directories: directories, sessions: UInt64(sessions.count),
            fileBytes: bytes)
    }

    /// The command that records this state's root owner; nil once the log has one.
    package var rootOwnerCommand: Command.Action? {
        guard !policy.hasRootOwner, let root = try? tree.attributes(of: .root) else { return nil }
        return .recordRootOwner(user: root.user, group: root.group, changed: root.changed)
    }

    /// At most `limit` unconfirmed deletions. `isWanted` is called once for each set that has any.
    package func pendingDrops(limit: Int, where isWanted: (SetRecord) -> Bool) -> [DropOrder] {
        tree.chunks.pendingDrops(limit: limit) { cluster.set($0).map(isWanted) ?? false }
    }
    /// The same for truncations.
    package func pendingCuts(limit: Int, where isWanted: (SetRecord) -> Bool) -> [CutOrder] {
        tree.chunks.pendingCuts(limit: limit) { cluster.set($0).map(isWanted) ?? false }
    }

    /// At most `limit` unconfirmed deletions of the wanted sets whose primary is `disk`.
    /// `last` returns the highest order number that a set may get.
    package func pendingDrops(
        ledBy disk: DiskID, limit: Int, through last: (SetID) -> UInt64 = { _ in .max },
        where isWanted: (SetRecord) -> Bool
    ) -> [DropOrder] {
        orders(ledBy: disk, limit, isWanted) { set, limit in
            let last = last(set)
            return tree.chunks.pendingDrops(in: set, limit: limit).filter { $0.order <= last }
        }
    }
    /// The same for truncations.
    package func pendingCuts(ledBy disk: DiskID, limit: Int, where isWanted: (SetRecord) -> Bool)
        -> [CutOrder]
    {
        orders(ledBy: disk, limit, isWanted) { tree.chunks.pendingCuts(in: $0, limit: $1) }
    }

    private func orders<Order>(
        ledBy disk: DiskID, _ limit: Int, _ isWanted: (SetRecord) -> Bool,
        _ pending: (SetID, _ limit: Int) -> [Order]
    ) -> [Order] {
        var found: [Order] = []
        for set in cluster.setTable.idsWithOrders(ledBy: disk) {
            guard found.count < limit else { break }
            let orders = pending(set, limit - found.count)
            if !orders.isEmpty, cluster.set(set).map(isWanted) == true { found += orders }
        }
        return found
    }
}
