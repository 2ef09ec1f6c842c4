// The part of the leader that keeps data replicated (decision 0044). Its inputs are the reports of
// chunk servers, applied commands and the time. Its outputs are proposals for the log, and
// *orders*, which are instructions to chunk servers. A new leader rebuilds all of this state.
//
// A *replica set* is a group of disks that store the same chunks, like a placement group in Ceph.
// An *open* set receives new chunks. A *round* examines every server and disk. A *review* examines
// one set that `ReviewQueue` has selected. A *turn* is one call of `MasterCore.step`.
//
// Invariants:
//  1. A turn reviews a bounded number of sets. The next turn continues with the rest.
//  2. A set is queued for review when its inputs change, and polled while it waits for a timeout.
//  3. No set is reviewed between the steps of a round, when the placement views are outdated.

package import Base
import FileTree
package import MasterState
import Placement
package import Wire

package struct Supervisor: Sendable {
    private static let reviewsPerTurn = 512
    private static let polledPerRound = 128
    /// While at most this many sets need polling, every round polls them. Otherwise only the
    /// periodic rounds do.
    private static let fewWatched = 32
    /// Reviews pause while this many set changes are pending, so that applying them stays quick.
    private static let pendingChangeLimit = 512

    /// The current state of servers, links and sets. Other modules only read it.
    package var cluster: LiveCluster
    private var rounds: RoundSchedule
    private var reports = ReportReader()
    private var allocator = SetAllocator()
    private var balancer: Balancer
    private(set) var repairer = Repairer()
    private(set) var slowDisks = SlowDiskDetector()
    private(set) var census = SetCensus()
    package var groups = GroupKeeper()

    /// Starts the supervision under a new leader.
    package init(_ context: inout MasterContext) {
        cluster = LiveCluster(context)
        // A set that is reviewed before its members have reported needs a review for each of them.
        if context.metadata.cluster.setCount > Self.reviewsPerTurn {
            cluster.reviews.postponeSweep()
        }
        rounds = RoundSchedule(now: context.now)
        balancer = Balancer(now: context.now)
        context.faults.beginLeading(now: context.now)
        context.inference.observe(context.departures, context.metadata)
    }

    /// When the supervisor needs a turn even if no event arrives.
    package func wakeTime(_ context: MasterContext) -> Instant {
        let hasReviews = cluster.reviews.hasWork || repairer.queue.hasWork
        let hasWork =
            hasReviews && Self.mayReview(context) || ReportReader.canReadBacklog(cluster)
            || cluster.orders.hasWork || rounds.nextStep != nil || groups.hasWork
        return hasWork ? context.now : rounds.wakeTime
    }

    /// Frees a part of the set table after the leadership has ended. Returns true when it is empty.
    package mutating func releaseMemory() -> Bool { cluster.sets.release(limit: 8_192) }

    // MARK: Input from chunk servers

    /// Processes a chunk server's report. The caller has decoded `report` from `frame` with
    /// `ServerReport(onArrivalOf:)`.
    package mutating func receive(
        _ report: ServerReport, in frame: Frame, _ context: inout MasterContext
    ) {
        guard !cluster.servers.rejectIfLate(report, number: frame.request, now: context.now),
            !cluster.servers.rejectIfCopy(report, context)
        else { return }
        if context.isSmallCell || !cluster.servers.isUp(report.server) { rounds.request() }
        reports.receive(report, in: frame, &cluster, &slowDisks, &context)
    }

    package mutating func receive(_ probe: LinkProbe, now: Instant) {
        cluster.links.confirm(LinkMonitor.Path(from: probe.from, to: probe.to), now: now)
    }

    /// Records the volume barrier and the fences that a server enforces. Returns true on a change.
    package mutating func receive(_ receipt: VolumeReceipt, from server: ServerID) -> Bool {
        cluster.servers.record(receipt, of: server)
    }

    package mutating func receive(_ request: KeyListRequest, from server: ServerID) {
        cluster.orders.keyLists.receive(request, from: server)
        if cluster.servers.isUp(server) { cluster.orders.owe(server) }
    }

    package mutating func disconnect(_ server: ServerID, now: Instant) {
        cluster.servers.disconnect(server, now: now)
        cluster.orders.lose(server)
        rounds.request()
    }

    // MARK: Input from the log

    /// Updates the tables after a command of this or an earlier leader was applied.
    package mutating func didApply(
        _ action: Command.Action, _ outcome: Outcome, _ context: inout MasterContext
    ) {
        switch action {
        case .registerServer: cluster.forgetServers()
        case .client(_, _, _, .volume(.setStorage)): cluster.views.forgetHosts()
        case .listAbsentDisks(let disks):
            cluster.servers.listAbsent(disks)
            cluster.reviews.addAllSets()
        case .client(_, _, _, .operate(.allow)), .client(_, _, _, .operate(.renewKey)):
            if context.isSmallCell { announceKeys(context) }
        case .operate(let operation), .client(_, _, _, .operate(let operation)):
            cluster.forgetServers()
            if operation.changesAnySet { cluster.reviews.addAllSets() }
            for disk in operation.disksWithNewMedium { cluster.reviews.addSets(on: disk) }
            rounds.request()
        case .judge(let verdicts):
            for judged in verdicts.chunks where judged.place.chunk.isShard {
                groups.noteReview(of: judged.place.set, context)
            }
        case .createGroup, .endGroup, .client(_, _, _, .volume(.moveStripe)):
            if outcome == .done { followGroups(after: action, context) }
        default: break
        }
        if case .set(let set) = outcome { announce(set.set, context) }
    }

    private mutating func followGroups(after action: Command.Action, _ context: MasterContext) {
        let stripes = context.metadata.tree.stripes
        switch action {
        case .createGroup:
            let new = SetID(rawValue: context.metadata.cluster.lastSet)
            for column in stripes[new]?.columns ?? [] { announce(column, context) }
            groups.noteCreation(of: new, now: context.now)
        case .client(_, _, _, .volume(.moveStripe(let stored))):
            for old in stripes.groups(replacedBy: stored.group) { groups.noteChange(of: old.key) }
        case .endGroup(let group):
            groups.noteChange(of: group)
            for column in context.metadata.endedColumns {
                if let state = cluster.sets.remove(column) { repairer.forget(state) }
                cluster.reviews.watch(column, if: false, isQueued: false)
                census.remove(column)
            }
        default: break
        }
    }

    /// Queues the review and the orders of a set that has a new configuration.
    private mutating func announce(_ set: SetID, _ context: MasterContext) {
        guard let state = cluster.sets.refresh(set, cluster.servers.disks, context) else { return }
        cluster.reviews.add(state)
        for disk in state.configuration.members {
            if let server = context.disk(disk)?.server { cluster.orders.owe(server) }
        }
    }

    /// Completes a command that the leader issued itself. `outcome` is nil if its proposal failed.
    package mutating func finish(
        _ purpose: Purpose, _ outcome: Outcome?, _ context: inout MasterContext
    ) {
        context.proposals.finish(purpose)
        switch purpose {
        case .register(let server):
            cluster.servers.finishRegistration(of: server, outcome, &context)
        case .changeSet(let set):
            if let state = cluster.sets.finishChange(of: set) { cluster.reviews.add(state) }
        case .confirm: reports.finishConfirmation()
        case .skipRestore
        where outcome == .conflict && SetAdoption.repeatsRestore(cluster, context):
            return context.report(
                "cannot complete the restore: earlier restores have used up the cell's "
                    + "identifiers", isAlarm: true)
        // Completing one of these commands does not trigger a round, even after a failure.
        case .seed, .event, .volumeStep, .archive, .schedule, .coldBarrier, .exemption, .date,
            .verdicts, .locks, .diskLabel:
            return
        case .changeGroup(let group): groups.finishChange(of: group)
        case .createSet, .createGroup, .operate, .skipRestore, .absentDisks, .tick, .checkpoint,
            .fence, .eviction:
            break
        }
        rounds.request()
    }

    // MARK: Requests from the rest of the leader

    /// The first sets that have data on another medium than their own.
    package func foreignSets(limit: Int) -> [SetID] { Array(census.foreign.prefix(limit)) }

    /// Whether data that asks for this medium is on another one.
    package func hasForeignData(for medium: Medium, _ context: MasterContext) -> Bool {
        census.foreign.contains { context.metadata.cluster.setClass(of: $0).medium == medium }
    }

    /// Returns the seconds for which a writer should wait until a full member is replaced (C41).
    package mutating func makeRoom(in set: SetID, _ context: MasterContext) -> UInt32 {
        cluster.makeRoom(in: set, context)
    }

    package mutating func requestRound() { rounds.request() }

    /// Sends the changes of the key list now, without waiting for the servers' next reports.
    package mutating func announceKeys(_ context: MasterContext) {
        let version = context.metadata.keys.list.version
        guard cluster.orders.keyLists.announce(version) else { return }
        for server in cluster.servers.up where !cluster.orders.keyLists.wasSent(version, to: server)
        {
            cluster.orders.owe(server)
        }
    }

    /// Sends the fence list to all servers if it has changed. The list names the expired sessions,
    /// whose writes the servers must refuse (C16).
    package mutating func announceFences(version: UInt64) {
        guard cluster.orders.announce(fences: version) else { return }
        for server in cluster.servers.up where cluster.orders.history(of: server).fences != version
        {
            cluster.orders.owe(server)
        }
    }

    /// Chooses the set of a new chunk, or returns nil if no set is open. If the primary of the
    /// chosen set is on a server in `avoiding`, another member is asked to take over. A set with
    /// the same primary as `neighbour` is preferred while all links work.
    package mutating func chooseSet(
        of setClass: SetClass, avoiding: Set<ServerID>, near neighbour: SetID? = nil,
        ahead: Int = 0, excluded: DiskID? = nil, _ context: inout MasterContext
    ) -> SetID? {
        let goal = context.goal.overridden(by: setClass.goal)
        guard
            let choice = cluster.views.chooseSet(
                of: setClass, for: goal, avoiding: avoiding, ahead: ahead, excluded: excluded,
                random: &context.random)
        else { return nil }
        if !avoiding.isEmpty { movePrimary(of: choice.set, awayFrom: avoiding, &context) }
        guard let neighbour, avoiding.isEmpty, let view = cluster.views[setClass],
            view.links.isIntact,
            let primary = cluster.servers.locate(neighbour, context)?.configuration.primary
        else { return choice.set }
        return PlacementPolicy.alternative(to: choice, ledBy: primary, for: goal, in: view)
            ?? choice.set
    }

    /// Chooses the set of a chunk that `refused` has no room for (K60). The report of the full disk
    /// may still be on its way, so the member with the least room counts as full. Returns nil if
    /// the disks of the class are full, and `SetID.none` if no other set is open yet.
    package mutating func chooseSet(
        of setClass: SetClass, replacing refused: SetID, avoiding: Set<ServerID>,
        _ context: inout MasterContext
    ) -> SetID? {
        guard let view = cluster.views[setClass] else { return SetID.none }
        guard !view.takesFull else { return nil }
        let members = context.metadata.cluster.set(refused)?.configuration.members ?? []
        let fullest = members.compactMap(view.disk).min { $0.free < $1.free }?.id
        return chooseSet(of: setClass, avoiding: avoiding, excluded: fullest, &context)
            ?? SetID.none
    }

    /// Chooses the sets in which a client may place new files without contacting the leader.
    package mutating func reserveSets(avoiding: Set<ServerID>, _ context: inout MasterContext)
        -> [SetView]
    {
        let chosen = (0..<Limits.reservedSets).compactMap { _ in
            chooseSet(of: .cell, avoiding: avoiding, &context)
        }
        return Set(chosen).sorted().compactMap { cluster.servers.locate($0, context) }
    }

    /// Moves a primary off the servers that a client cannot reach. The call may be repeated.
    package mutating func movePrimary(
        of set: SetID, awayFrom servers: Set<ServerID>, _ context: inout MasterContext
    ) {
        LinkFaults.movePrimary(of: set, awayFrom: servers, &cluster, &context)
    }

    // MARK: Turns

    /// Performs the next step of a round, or else a batch of reviews. The caller repeats the call
    /// until `isLast` is true, and may do its own periodic work after each step.
    package mutating func step(_ context: inout MasterContext) -> (step: RoundStep?, isLast: Bool) {
        let step = rounds.takeStep(now: context.now)
        switch step {
        case .observe: observe(&context)
        case .inspect: inspect(&context)
        case .viewDisks:
            cluster.servers.updateShares()
            cluster.views.prepare(cluster.servers, links: cluster.links.map, context)
        case .viewSets:
            cluster.views.complete(cluster.sets, classes: cluster.conditions.setClasses, context)
            context.work.sets += UInt64(cluster.sets.open.count)
            _ = cluster.sets.takeOpenChange()
        case .plan: plan(&context)
        case .readReports: reports.readBacklog(&cluster, &slowDisks, &context)
        case .poll:
            review(dueSets(context) + polledSets(context), &context)
            if rounds.isPeriodic, context.metadata.tree.hasCodes { groups.poll() }
            if groups.hasWork { groups.review(cluster, &context) }
        case nil:
            reports.readBacklog(&cluster, &slowDisks, &context)
            review(dueSets(context), &context)
            if groups.hasWork { groups.review(cluster, &context) }
        }
        if rounds.continuesTurn(isSmallCell: context.isSmallCell) { return (step, false) }
        if cluster.sets.takeOpenChange() { rounds.request() }
        return (step, true)
    }

    /// Sends the orders of this turn. They also carry the list of masters and the permit secret.
    package mutating func sendOrders(
        masters: @autoclosure () -> Membership, secret: PermitSecret, changesSets: Bool = true,
        _ context: inout MasterContext
    ) {
        guard cluster.orders.hasWork else { return }
        cluster.deletions.advance(context.metadata)
        OrderWriter(
            masters: masters(), secret: secret, moves: repairer.queue.moves,
            changesSets: changesSets, context
        ).sendDue(&cluster, &context)
    }

    /// Sends the fault history to the followers, so that its timers survive an election (C26).
    package func shareFaults(with masters: Membership, _ context: inout MasterContext) {
        guard context.faults.isNoticeDue(context.now) else { return }
        context.faults.prune(to: context.metadata.cluster, now: context.now)
        guard
            let notice = context.faults.notice(copies: cluster.sets.stalledCopies, now: context.now)
        else { return }
        for master in masters.members.map(\.id)
        where master != context.id && context.isConnected(.master(master)) {
            context.send(.master(master), notice.frame())
        }
    }

    private mutating func observe(_ context: inout MasterContext) {
        context.seedPolicy()
        // A new leader reviews all sets anyway, so its first round need not queue any.
        let isFirst = cluster.servers.disks.isEmpty && cluster.reviews.isCatchingUp
        for (disk, change) in cluster.servers.observe(&context) {
            if change == .all, !isFirst { cluster.queueSets(on: disk) }
            if change == .strays, !cluster.sets.strays(on: disk).isEmpty {
                cluster.reviews.addSets(on: disk)
            }
        }
        if cluster.reviews.isSweepPostponed, !cluster.servers.awaitsFirstReports(context) {
            cluster.reviews.resumeSweep()
        }
        slowDisks.judge(&cluster, &context)
    }

    private mutating func inspect(_ context: inout MasterContext) {
        LinkFaults.probe(&cluster, &context)
        Retirement.run(&cluster, &context)
        repairer.endResizes(cluster.sets, now: context.now)
        cluster.orders.expectEnds(context.metadata)
        census.watchFailureDomains(&cluster, context)
        let conditions = CellConditions(cluster, context)
        if exchange(&cluster.conditions, with: conditions) != conditions {
            cluster.reviews.addAllSets()
        }
    }

    private mutating func plan(_ context: inout MasterContext) {
        let disks = context.isSmallCell ? 0 : context.metadata.cluster.diskCount
        rounds.scheduleNext(disks: disks, now: context.now)
        if rounds.isPeriodic { cluster.servers.beginPeriod() }
        Balancer.skipStalledMove(cluster.sets, &context)
        SetAdoption.skipUsedRestore(cluster, &context)
        AbsentDisks.propose(cluster.servers, &context)
        allocator.openSets(&cluster, &context)
        if context.metadata.tree.hasCodes { groups.openGroups(cluster, &context) }
        balancer.advance(cluster, &context)
    }

    // MARK: Reviews

    private static func mayReview(_ context: MasterContext) -> Bool {
        context.proposals.setChanges < pendingChangeLimit
    }

    private mutating func dueSets(_ context: MasterContext) -> [SetID] {
        for set in repairer.follow(context.metadata.rebalancer.plan) { cluster.reviews.add(set) }
        guard Self.mayReview(context), cluster.reviews.hasWork else { return [] }
        return cluster.reviews.takeDue(
            limit: Self.reviewsPerTurn, context.metadata.cluster, cluster.sets)
    }

    private mutating func polledSets(_ context: MasterContext) -> [SetID] {
        guard Self.mayReview(context) else { return [] }
        guard rounds.isPeriodic else {
            let isFew = cluster.reviews.watchedCount <= Self.fewWatched
            return isFew ? cluster.reviews.nextWatched(limit: Self.fewWatched) : []
        }
        return cluster.reviews.nextWatched(limit: Self.polledPerRound)
            + cluster.reviews.nextPatrolled(limit: Self.polledPerRound, context.metadata.cluster)
    }

    /// Examines all sets of the batch first, and then starts their tasks in order of urgency.
    private mutating func review(_ batch: [SetID], _ context: inout MasterContext) {
        guard !batch.isEmpty || repairer.queue.hasWork else { return }
        let unreported = SetAdoption.unreportedDisk(cluster.servers, context)
        var due: [RepairRank] = []
        var seen = Set<SetID>(minimumCapacity: batch.count)
        for set in batch.sorted(by: { $0.rawValue < $1.rawValue }) where seen.insert(set).inserted {
            if let rank = examine(set, unreported, &context) { due.append(rank) }
        }
        // Sets of the batch may have freed backfill slots.
        if Self.mayReview(context) {
            for set in repairer.wake(limit: Self.reviewsPerTurn / 4, context)
            where seen.insert(set).inserted {
                if let rank = examine(set, unreported, &context) { due.append(rank) }
            }
        }
        for rank in due.sorted() {
            repairer.resize(rank.set, &cluster, &context)
            repairer.performTask(of: rank.set, &cluster, &context)
            if let state = cluster.sets[rank.set] { finishReview(of: state, context) }
        }
    }

    /// Updates a set's state, and proposes a new epoch if one is due. Returns the urgency of the
    /// set's repair work, or nil if it has none.
    private mutating func examine(
        _ set: SetID, _ unreported: DiskID?, _ context: inout MasterContext
    ) -> RepairRank? {
        context.work.sets += 1
        guard var state = cluster.sets.refresh(set, cluster.servers.disks, context) else {
            return nil
        }
        if state.held != nil {
            SetAdoption.review(state, unreported: unreported, &cluster, &context)
            state = cluster.sets[set] ?? state
        } else {
            if allocator.closeIfFull(state, &cluster.sets, &context) {
                state = cluster.sets[set] ?? state
            }
            if state.hasDetail { slowDisks.suspectMembers(of: state, context) }
            if Reconfiguration.review(state, &cluster, &context) {
                state = cluster.sets[set] ?? state
            }
        }
        context.inference.observe(state, context.metadata)
        let foreign = cluster.replaceableMember(
            of: state, misplaced: census.misplacedMember(of: state), context)
        state = repairer.assignTask(to: state, foreign: foreign, &cluster.sets, &context)
        if state.hasTaskWork(context) { return RepairRank(state) }
        finishReview(of: state, context)
        return nil
    }

    private mutating func finishReview(of state: SetState, _ context: MasterContext) {
        let state = repairer.finishReview(of: state, &cluster, context)
        let isQueued = state.waits != nil && state.fill == nil && !state.isWaiting
        cluster.reviews.watch(state.id, if: dependsOnTime(state, context), isQueued: isQueued)
        census.count(state, context)
        if state.record.isColumn { groups.noteReview(of: state.id, context) }
    }

    /// Whether the set may need action although no report or command changes it.
    private func dependsOnTime(_ state: SetState, _ context: MasterContext) -> Bool {
        let set = state.configuration
        if state.isWaiting, state.condition.isUp, state.condition.unreported == 0 { return true }
        return state.hasActivity && (state.held != nil || state.activity.aloneSince != nil)
            || state.hasTaskWork(context) || repairer.queue.openMove(of: state.id) != nil
            || state.replica(on: set.primary)?.hasDetail == true
            || !cluster.views.cell.connects(set.primary, to: set.members)
            || !state.foreignMembers(context).isEmpty || census.misplacedMember(of: state) != nil
    }

    /// Compares the tables with a full recomputation. This visits every set, so it is for tests.
    package func indexFault(_ context: MasterContext) -> String? {
        guard cluster.sets.isConsistent else {
            return "an index differs from the states of the sets"
        }
        guard !rounds.isRequested, !cluster.reviews.hasWork, !cluster.reviews.isCatchingUp,
            cluster.conditions == CellConditions(cluster, context)
        else { return nil }
        guard cluster.sets.isComplete(context) else { return "not all sets are loaded" }
        for record in context.metadata.cluster.setRecords {
            guard let state = cluster.sets[record.key], state.configuration == record.configuration,
                state.record.isFull == record.isFull,
                state.condition == state.condition(under: record, cluster.servers.disks, context)
            else { return "set \(record.key) is out of date" }
        }
        return nil
    }
}

extension Operation {
    fileprivate var disksWithNewMedium: [DiskID] {
        switch self {
        case .setMedium(let disk, _, _): [disk]
        case .together(let operations, _): operations.flatMap(\.disksWithNewMedium)
        default: []
        }
    }

    /// Whether the operation may change sets that its outcome does not name.
    fileprivate var changesAnySet: Bool {
        switch self {
        case .emptyTrash, .auditSet, .doubtSet: true
        case .together(let operations, _):
            operations.contains {
                switch $0 {
                case .acceptLoss, .abandonSet: true
                default: $0.changesAnySet
                }
            }
        default: false
        }
    }
}
