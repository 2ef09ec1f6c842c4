// Starts, follows and stops a rebalance plan, and reports on the last one.

package import Base
package import MartletKit
import Placement
import Wire

package struct Rebalancing {
    private let admin: Admin
    private let id: UInt64
    private var abandoned = 0
    /// Moves that were redirected, unnecessary or abandoned, as of the last `progress`.
    package private(set) var skipped = 0

    /// Starts a plan. `name` identifies it in errors; a rate of 0 is unlimited. The leader extends
    /// a plan that `continues` until the cell is balanced, whatever the plan has predicted.
    package init(
        starting plan: PlanFile, called name: String, continues: Bool, bytesPerSecond: UInt64,
        _ overview: CellOverview, _ admin: Admin
    ) throws(MartletError) {
        guard overview.status.cell == plan.cell else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(name) is a plan for cell \(plan.cell), but this is cell \(overview.status.cell)")
        }
        self.admin = admin
        id = plan.id
        let moves = plan.entries.map(\.move)
        let first = Rebalance(id: id, bytesPerSecond: bytesPerSecond, moves: moves)
        let threshold = UInt32(PlanFile.usualThreshold * 10_000)
        let continuing = Operation.startBalancing(first, threshold: threshold)
        try admin.perform(continues ? continuing : .startRebalance(first), name)
    }

    package mutating func progress() throws(MartletError) -> TaskProgress {
        var now = try admin.overview(with: [])
        guard let plan = now.operations.rebalance, plan.id == id else {
            throw MartletError(.failed, "the plan was replaced by another one")
        }
        if plan.state == .cancelled { throw MartletError(.partlyDone, "the plan was cancelled") }
        now = try now.loading(.named(plan.setsNotMoved), from: admin)
        skipped = plan.count(.skipped)
        abandoned = now.abandonedMoves(of: plan)
        let open = plan.moves.filter { $0.state == .waiting }
        let sets = open.compactMap { now.set($0.set) }
        // A continuing plan is still open while the leader computes its next moves.
        let total = plan.moves.count + (plan.state.isOpen && open.isEmpty ? 1 : 0)
        return TaskProgress(
            done: plan.moves.count - open.count, mark: now.copied, total: total,
            unit: "moves",
            blocker: plan.state == .paused ? "martlet rebalance resume" : now.blocker(of: sets),
            left: TaskProgress.left(
                bytes: open.reduce(0) { $0 + $1.bytes }, now.operations.copyRate))
    }

    /// Fails if the finished plan abandoned any move.
    package func checkComplete() throws(MartletError) {
        guard abandoned > 0 else { return }
        throw MartletError(
            .partlyDone,
            "\(abandoned) moves were abandoned because no disk could take them: see martlet "
                + "health, then plan again")
    }

    /// Pauses, resumes or cancels the open plan.
    package static func set(_ state: RebalanceState, _ admin: Admin) throws(MartletError) {
        guard let plan = try admin.operations("rebalance").rebalance, plan.state.isOpen else {
            throw MartletError(.notFound, "no plan is active: see martlet rebalance status")
        }
        try admin.perform(.setRebalance(id: plan.id, state), "plan \(plan.id)")
    }
}

package struct RebalanceReport: PlainReport {
    private let overview: CellOverview

    package init(_ admin: Admin) throws(MartletError) {
        let overview = try admin.overview(with: [.irregular])
        if overview.isSmall, overview.obstacleToBalancing == nil, !overview.isBalanced {
            self.overview = try admin.overview()
        } else {
            let sets = overview.operations.rebalance?.setsNotMoved ?? []
            self.overview = try overview.loading(.named(sets), from: admin)
        }
    }

    package var text: String {
        let automatic = "\nautomatic balancing: " + overview.balancing
        guard let plan = overview.operations.rebalance else {
            return "no plan has been applied" + automatic
        }
        return describe(plan) + (plan.state.isOpen ? "" : automatic)
    }

    private func describe(_ plan: Rebalance) -> String {
        var rows = [["SET", "FROM", "TO", "BYTES", "STATE"]]
        for move in plan.moves where move.state == .waiting {
            let task = overview.set(move.set)?.task
            let isFilling = task.map { $0.kind == .move && $0.waits == nil } ?? false
            let reason = (task?.waits).map { " for " + overview.text($0) } ?? ""
            let state = isFilling ? "copying, \(task?.percent ?? 0) %" : "waiting" + reason
            rows.append([
                "\(move.set)", overview.name(of: move.from),
                overview.name(of: isFilling ? task?.to ?? move.to : move.to),
                Amounts.human(move.bytes), state,
            ])
        }
        let rate = plan.bytesPerSecond
        let abandoned = overview.abandonedMoves(of: plan)
        let head =
            "plan \(plan.id): \(plan.state), \(plan.count(.done)) of \(plan.moves.count) moves "
            + "done, \(plan.count(.skipped) - abandoned) redirected or unnecessary, "
            + "\(abandoned) abandoned"
            + (rate == 0 ? "" : ", at most \(Amounts.human(rate))/s")
        guard plan.state.isOpen else { return head }
        if rows.count > 1 { return head + "\n\n" + table(rows) }
        return plan.state == .paused ? head : head + "; the leader is looking for further moves"
    }

    package var json: JSON {
        // Every copy that is running or queued, whether or not a plan started it.
        let tasks = overview.sets.compactMap { set in
            set.task.map {
                JSON([
                    "set": set.id.rawValue, "percent": $0.percent, "text": overview.task(of: set),
                ])
            }
        }
        let activity = JSON(["under_way": tasks, "automatic": overview.balancing])
        guard let plan = overview.operations.rebalance else {
            return JSON(["schema": 1, "plan": JSON.null]) + activity
        }
        return JSON([
            "schema": 1, "plan": "\(plan.id)", "state": "\(plan.state)",
            "bytes_per_second": plan.bytesPerSecond, "moves": plan.moves.count,
            "done": plan.count(.done), "skipped": plan.count(.skipped),
            "abandoned": overview.abandonedMoves(of: plan),
        ]) + activity
    }
}

extension Rebalance {
    fileprivate func count(_ state: ReplicaMove.State) -> Int { moves.count { $0.state == state } }
    fileprivate var setsNotMoved: [SetID] { moves.filter { $0.state != .done }.map(\.set).sorted() }
}

extension CellOverview {
    /// The sets that a plan may move: serving, undamaged, and without a task.
    var movableSets: SetListing {
        let movable = sets.filter { set in
            set.isServing && !set.isFrozen && set.task == nil && !set.copies.contains { $0.hasRot }
        }.map { set in
            var movable = MovableSet(
                set: set.id, epoch: set.configuration.epoch, members: set.configuration.members,
                bytes: set.stored)
            movable.group = set.groups.last?.id
            return movable
        }
        let hosts = HostMap(
            status.servers.map { ($0.id, $0.address) }, countsServers: storage.countsServers)
        let view = view
        let codes = Set(sets.flatMap(\.groups).map(\.code))
        let searches = Dictionary(
            uniqueKeysWithValues: codes.map { code in
                let racks = ColumnSearch.racks(for: GroupClass(code), in: view, hosts: hosts)
                return (code, ColumnSearch(GroupClass(code), in: view, hosts: hosts, racks: racks))
            })
        return SetListing(movable) { disk, column in
            (set(column.set)?.groups ?? []).allSatisfy { group in
                searches[group.code]?.isSubstitute(
                    disk, for: column.members[0],
                    beside: group.columns.filter { $0.set != column.set }.map(\.disk)) ?? true
            }
        }
    }

    /// The number of skipped moves whose replica is still on the source and not on the target.
    fileprivate func abandonedMoves(of plan: Rebalance) -> Int {
        plan.moves.count { move in
            guard move.state == .skipped,
                let members = set(move.set)?.configuration.members
            else { return false }
            return members.contains(move.from) && !members.contains(move.to)
        }
    }

    private var percent: UInt8 { facts.settings.balance ?? Limits.balancePercent }
    /// Whether a report can afford to fetch all sets, in order to predict the next plan.
    fileprivate var isSmall: Bool { setCount <= 8 * Limits.mappedSets }
    var isBalanced: Bool {
        AutomaticBalance.planner(for: view, percent: percent).isEven
    }

    /// Why automatic balancing does not look for moves; nil if it does.
    fileprivate var obstacleToBalancing: String? {
        let remedy = "martlet settings balance \(Limits.balancePercent) turns it on"
        if percent == 0 { return "off; \(remedy)" }
        if facts.refusesPlans { return "off because its last plan was cancelled; \(remedy)" }
        if operations.rebalance?.state.isOpen == true {
            return "waiting for the active plan to end"
        }
        if !operations.draining.isEmpty { return "waiting for drains to end" }
        if !facts.resting.isEmpty { return "waiting for maintenance to end" }
        if let set = sets.first(where: { $0.task != nil || !$0.isServing }) {
            return "waiting until all sets are healthy (martlet explain \(set.id))"
        }
        return nil
    }

    /// Why a planner found no move. `threshold` is nil if the disks differ by more than it.
    func whyNothingMoves(evenWithin threshold: Double?) -> String {
        let cause =
            threshold.map {
                "the usage of the disks differs by at most \(Amounts.decimal($0, places: 1)) "
                    + "percentage points"
            }
            ?? "every possible move is too large, would put two replicas in one failure domain, "
            + "or needs a broken link"
        let view = view
        let full = view.disks.map(\.id).filter { view.obstacle($0) == .isFull }
        guard !full.isEmpty else { return cause }
        return cause + "; to free space on \(abridged(full.map { name(of: $0) })), remove files "
            + "or add a chunk server"
    }

    /// Why automatic balancing does or does not start a plan.
    fileprivate var balancing: String {
        if let obstacleToBalancing { return obstacleToBalancing }
        guard isSmall || isBalanced else {
            return "disk usage is uneven; the leader looks for useful moves every "
                + "\(Limits.balancePause.wholeSeconds) s"
        }
        switch AutomaticBalance(
            view: view, sets: movableSets, percent: percent, minimum: Limits.balanceBytes)
        {
        case .even: return "idle; " + whyNothingMoves(evenWithin: Double(percent))
        case .noUsefulMove: return "idle; " + whyNothingMoves(evenWithin: nil)
        case .tooSmall(let bytes, let minimum):
            return "idle; the useful moves total \(Amounts.human(bytes)), below the minimum of "
                + "\(Amounts.human(minimum)) (martlet rebalance apply makes them anyway)"
        case .plan(let moves):
            return "\(moves.count) moves start within \(Limits.balancePause.wholeSeconds) s"
        }
    }
}
