// The current rebalance plan: a list of replica moves (C19).
//
// Invariants:
//  1. Epoch changes end moves, whoever proposed them. An epoch without `from` ends the move, which
//     counts as done if `to` is a member.
//  2. At most one plan is open. It finishes when all of its moves have ended, unless it is a
//     continuing plan and one of these moves succeeded. The leader then extends it or finishes it.

package import Base
import FileTree

package struct Rebalancer: Sendable {
    /// The latest plan, open or ended.
    package private(set) var plan: Rebalance?
    /// Non-nil while a continuing plan is open: the difference in usage at which it ends, in
    /// millionths of a disk.
    package private(set) var threshold: UInt32?
    /// The position of each waiting move in the plan.
    private var waiting: [SetID: Int] = [:]

    var openPlan: UInt64? { plan.flatMap { $0.state.isOpen ? $0.id : nil } }

    /// Whether the running plan has no moves left and waits for the leader to extend it.
    package var awaitsMoves: Bool { threshold != nil && plan?.state == .running && waiting.isEmpty }

    /// Starts a plan. It replaces an open plan only if that is `automatic`.
    mutating func start(
        _ new: Rebalance, threshold: UInt32? = nil, replacing automatic: UInt64?,
        in cluster: ClusterMap, _ events: inout EventLog
    ) throws(Refusal) {
        if let openPlan, openPlan != automatic { throw Refusal(.openPlan, openPlan) }
        guard !new.moves.isEmpty, new.id != 0 else { throw Refusal(.emptyPlan, new.id) }
        var seen: Set<SetID> = []
        for move in new.moves {
            let cause = cluster.objection(to: move)
            guard cause == nil, seen.insert(move.set).inserted else {
                throw Refusal(cause ?? .badMove, move.set.rawValue)
            }
        }
        plan = new
        plan?.state = .running
        self.threshold = threshold
        indexMoves()
        events.note(.planStarted, new.id)
    }

    /// Gives a continuing plan its next moves, except those that have become invalid.
    mutating func extend(by next: Rebalance, in cluster: ClusterMap, _ events: inout EventLog)
        -> Outcome
    {
        guard awaitsMoves, plan?.id == next.id else { return .conflict }
        guard !next.moves.isEmpty else {
            finish(&events)
            return .done
        }
        var seen: Set<SetID> = []
        let moves = next.moves.filter {
            cluster.objection(to: $0) == nil && seen.insert($0.set).inserted
        }
        guard !moves.isEmpty else { return .conflict }
        plan?.moves = moves
        indexMoves()
        return .done
    }

    private mutating func indexMoves() {
        waiting = [:]
        for (index, move) in (plan?.moves ?? []).enumerated() where move.state == .waiting {
            waiting[move.set] = index
        }
    }

    /// Pauses, resumes or cancels the open plan.
    mutating func set(_ id: UInt64, _ state: RebalanceState, _ events: inout EventLog)
        throws(Refusal)
    {
        guard openPlan == id, state != .finished else { throw Refusal(.unknownPlan, id) }
        plan?.state = state
        if state == .cancelled { threshold = nil }
        switch state {
        case .running: events.note(.planResumed, id)
        case .paused: events.note(.planPaused, id)
        case .cancelled, .finished: events.note(.planCancelled, id)
        }
    }

    /// Cancels the open plan, if there is one.
    mutating func cancel() {
        if openPlan != nil { plan?.state = .cancelled }
        threshold = nil
    }

    /// Ends the move of a set that has a new epoch, if the source has left or the target has
    /// joined.
    mutating func endMoves(of configuration: SetConfiguration, _ events: inout EventLog) {
        guard let index = waiting[configuration.set], let move = plan?.moves[index] else { return }
        let members = configuration.members
        switch (members.contains(move.from), members.contains(move.to)) {
        case (true, false): break
        case (false, true): endMove(of: move.set, as: .done, &events)
        default: endMove(of: move.set, as: .skipped, &events)
        }
    }

    mutating func skipMove(of set: SetID, in id: UInt64, _ events: inout EventLog) {
        if plan?.id == id { endMove(of: set, as: .skipped, &events) }
    }
    mutating func skipMoves(to disks: [DiskID], _ events: inout EventLog) {
        for move in plan?.moves.filter({ disks.contains($0.to) }) ?? [] {
            endMove(of: move.set, as: .skipped, &events)
        }
    }

    private mutating func endMove(
        of set: SetID, as state: ReplicaMove.State, _ events: inout EventLog
    ) {
        guard openPlan != nil, let index = waiting.removeValue(forKey: set) else { return }
        plan?.moves[index].state = state
        guard waiting.isEmpty else { return }
        // A plan that made no progress would only be given the same moves again.
        let continues = threshold != nil && plan?.moves.contains { $0.state == .done } == true
        if !continues { finish(&events) }
    }

    private mutating func finish(_ events: inout EventLog) {
        guard let id = openPlan else { return }
        plan?.state = .finished
        threshold = nil
        events.note(.planFinished, id)
    }

    func encode(into writer: inout ByteWriter) {
        writer.writeOptional(plan) { $1.encode(into: &$0) }
    }
    mutating func read(_ reader: inout ByteReader) throws(DecodeError) {
        plan = try reader.readOptional(Rebalance.init(from:))
        indexMoves()
    }
    mutating func readThreshold(_ reader: inout ByteReader) throws(DecodeError) {
        guard threshold == nil, openPlan != nil else {
            throw .invalid(field: "threshold of a plan", value: 0)
        }
        threshold = try reader.read(UInt32.self)
    }
}

extension ClusterMap {
    /// Why a plan cannot contain the move; nil if it can.
    package func objection(to move: ReplicaMove) -> Refusal.Cause? {
        guard let current = set(move.set)?.configuration, current.epoch == move.epoch else {
            return .stale
        }
        let isValid =
            current.members.contains(move.from) && !current.members.contains(move.to)
            && disks.contains(move.to) && !isDraining(move.to) && move.state == .waiting
        return isValid ? nil : .badMove
    }
}
