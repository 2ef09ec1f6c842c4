// Computes rebalance plans, a part in each round. `Repairer` executes their moves.
//
//   condition                                          the leader
//   disk usage is uneven (`AutomaticBalance`), all     starts an automatic plan, and another
//   sets are healthy, and no plan is open              soon after that one has ended
//   a continuing plan has no moves left                extends it, or ends it if no move helps
//   no move of an automatic plan can proceed           cancels it
//
// Invariant: after an operator cancels an automatic plan, none starts until `balance` is set again.

import Base
import FileTree
import MasterState
import Placement
import Wire

struct Balancer: Sendable {
    /// A plan that takes several rounds to compute.
    private struct Draft: Sendable {
        var planner: RebalancePlanner
        /// The ID of the running plan that this draft extends; nil for a new automatic plan.
        let extended: UInt64?
    }

    /// The number of sets and copysets that the planner examines in one round.
    private static let workPerRound = 4_096
    /// The time that source disks need to report their new usage after a plan's last move.
    private static let settleTime = Interval.seconds(10)

    private var lastCheck: Instant
    /// The time of an extra balance check, shortly after a plan has run out of moves.
    private var earlyCheck: Instant?
    /// Whether an automatic plan was open in the last round. It starts as true, so that a new
    /// leader checks early and frequent elections cannot prevent all checks.
    private var wasRunning = true
    private var progress = PlanProgress()
    @Indirect private var draft: Draft?

    init(now: Instant) { lastCheck = now }

    mutating func advance(_ cluster: LiveCluster, _ context: inout MasterContext) {
        guard !context.proposals.isPending(.operate),
            var next = draft.take() ?? startDraft(cluster, &context)
        else { return }
        let before = next.planner.work
        let isComplete = next.planner.advance(
            by: Self.workPerRound, over: Catalog(cluster: cluster, context: context))
        context.work.sets += UInt64(next.planner.work - before)
        if isComplete { propose(next, cluster.views.cell, &context) } else { draft = next }
    }

    private mutating func startDraft(_ cluster: LiveCluster, _ context: inout MasterContext)
        -> Draft?
    {
        let (now, pause) = (context.now, context.options.balancePause)
        let (plans, sets) = (context.metadata.rebalancer, cluster.sets)
        let ownPlan = plans.plan.flatMap {
            $0.state.isOpen && $0.id == context.metadata.settings.ownPlan ? $0 : nil
        }
        if earlyCheck == nil, plans.awaitsMoves || wasRunning && ownPlan == nil {
            earlyCheck = now + min(pause, Self.settleTime)
        }
        wasRunning = ownPlan != nil
        guard now >= earlyCheck ?? lastCheck + pause, sets.isComplete(context) else { return nil }
        // Do not reset the timer when postponing a check, because a busy cell is rarely healthy.
        if plans.awaitsMoves, let threshold = plans.threshold {
            guard !cluster.servers.table.awaitsInventory else { return nil }
            (lastCheck, earlyCheck) = (now, nil)
            let planner = RebalancePlanner(view: cluster.views.cell, threshold: Int(threshold))
            return Draft(planner: planner, extended: plans.plan?.id)
        }
        if context.mayStartPlan, !sets.withTask.isEmpty || sets.counts.waiting > 0 { return nil }
        (lastCheck, earlyCheck) = (now, nil)
        if let ownPlan, context.balancesAutomatically, ownPlan.state == .running,
            ownPlan.moves.allSatisfy({
                $0.state != .waiting || sets[$0.set]?.waits?.isBlocked == true
            })
        {
            context.report("cancelling plan \(ownPlan.id): none of its targets can take a replica")
            context.submit(.balance(nil), for: .operate)
        }
        guard context.mayStartPlan else { return nil }
        let planner = AutomaticBalance.planner(for: cluster.views.cell, percent: context.tolerance)
        return Draft(planner: planner, extended: nil)
    }

    private mutating func propose(
        _ draft: Draft, _ view: ClusterView, _ context: inout MasterContext
    ) {
        let planned = draft.planner.moves.map(\.move)
        // Sets may have changed while the plan was being computed.
        let moves = planned.filter { context.metadata.cluster.objection(to: $0) == nil }
        guard moves.isEmpty == planned.isEmpty else { return }
        if let id = draft.extended {
            let continues = progress.continues(id, unevenness: draft.planner.scoreBefore)
            let plan = Rebalance(id: id, bytesPerSecond: 0, moves: continues ? moves : [])
            return context.submit(.extendPlan(plan), for: .operate)
        }
        guard context.mayStartPlan,
            case .plan = AutomaticBalance(
                moves: moves, in: view, minimum: context.options.balanceBytes)
        else { return }
        context.report("disk usage is uneven: moving \(moves.count) replicas")
        let rate = AutomaticBalance.rate(of: moves, in: view)
        let plan = Rebalance(id: context.random.next() | 1, bytesPerSecond: rate, moves: moves)
        context.submit(.balance(plan), for: .operate)
    }

    /// Skips a move for which no target works, so that every plan ends (C23).
    static func skipStalledMove(_ sets: SetTable, _ context: inout MasterContext) {
        guard let plan = context.metadata.rebalancer.plan, plan.state == .running,
            !context.proposals.isPending(.operate)
        else { return }
        let stalled = plan.moves.first { move in
            move.state == .waiting && sets.stalled.contains(move.set)
                && sets[move.set]?.watch.stalledTime ?? .zero >= CopyWatch.moveTimeout
        }
        guard let set = stalled?.set else { return }
        context.report(
            "plan \(plan.id): skipping set \(set), because its move makes no progress; see "
                + "martlet health", isAlarm: true)
        context.submit(.skipMove(plan: plan.id, set), for: .operate)
    }
}

/// The leader's sets, as the planner reads them.
private struct Catalog: SetCatalog {
    let cluster: LiveCluster
    let context: MasterContext

    func copysets(of disk: DiskID) -> [[DiskID]] { context.metadata.cluster.copysets(of: disk) }

    func movableSets(in copyset: [DiskID]) -> [MovableSet] {
        context.metadata.cluster.setIDs(in: copyset).compactMap { id in
            guard let state = cluster.sets[id], state.isServing, state.task == nil,
                !state.condition.isDamaged
            else { return nil }
            var set = MovableSet(
                set: id, epoch: state.configuration.epoch, members: state.configuration.members,
                bytes: state.storedBytes(context))
            guard state.record.isColumn else { return set }
            set.group = context.metadata.tree.stripes.groups(listing: id).last?.key
            return set
        }
    }

    func admits(_ disk: DiskID, to column: MovableSet) -> Bool {
        cluster.admits(disk, to: column.set, replacing: column.members.first, context)
    }
}

extension MasterContext {
    /// The permitted difference in disk usage, in percent; 0 disables automatic plans.
    fileprivate var tolerance: UInt8 { metadata.settings.values.balance ?? Limits.balancePercent }

    fileprivate var balancesAutomatically: Bool {
        tolerance > 0 && metadata.settings.mayBalance
    }

    fileprivate var mayStartPlan: Bool {
        balancesAutomatically && metadata.rebalancer.plan?.state.isOpen != true
            && metadata.cluster.draining.isEmpty && metadata.resting.isEmpty
    }
}
