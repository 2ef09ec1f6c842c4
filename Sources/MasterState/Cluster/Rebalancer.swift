// The current rebalance plan: a list of replica moves (C19).
//
// Invariants:
//  1. Epoch changes end moves, whoever proposed them. An epoch without `from` ends the move, which
//     counts as done if `to` is a member.
//  2. At most one plan is open. It finishes when all of its moves have ended.

package import Base
import FileTree

package struct Rebalancer: Sendable {
    /// The latest plan, open or ended.
    package private(set) var plan: Rebalance?

    var openPlan: UInt64? { plan.flatMap { $0.state.isOpen ? $0.id : nil } }

    /// Starts a plan. It replaces an open plan only if that is `automatic`.
    mutating func start(
        _ new: Rebalance, replacing automatic: UInt64?, in cluster: ClusterMap,
        _ events: inout EventLog
    ) throws(Refusal) {
        if let openPlan, openPlan != automatic { throw Refusal(.openPlan, openPlan) }
        guard !new.moves.isEmpty, new.id != 0 else { throw Refusal(.emptyPlan, new.id) }
        var seen: Set<SetID> = []
        for move in new.moves {
            guard let set = cluster.set(move.set), set.configuration.epoch == move.epoch else {
                throw Refusal(.stale, move.set.rawValue)
            }
            let members = set.configuration.members
            guard members.contains(move.from), !members.contains(move.to),
                cluster.disks.contains(move.to), !cluster.isDraining(move.to),
                move.state == .waiting,
                seen.insert(move.set).inserted
            else { throw Refusal(.badMove, move.set.rawValue) }
        }
        plan = new
        plan?.state = .running
        events.note(.planStarted, new.id)
    }

    /// Pauses, resumes or cancels the open plan.
    mutating func set(_ id: UInt64, _ state: RebalanceState, _ events: inout EventLog)
        throws(Refusal)
    {
        guard openPlan == id, state != .finished else { throw Refusal(.unknownPlan, id) }
        plan?.state = state
        switch state {
        case .running: events.note(.planResumed, id)
        case .paused: events.note(.planPaused, id)
        case .cancelled, .finished: events.note(.planCancelled, id)
        }
    }

    /// Cancels the open plan, if there is one.
    mutating func cancel() {
        if openPlan != nil { plan?.state = .cancelled }
    }

    /// Ends the move of a set that has a new epoch, if the source has left or the target has
    /// joined.
    mutating func endMoves(of configuration: SetConfiguration, _ events: inout EventLog) {
        let members = configuration.members
        endMoves(&events) { move in
            guard move.set == configuration.set else { return nil }
            switch (members.contains(move.from), members.contains(move.to)) {
            case (true, false): return nil
            case (false, true): return .done
            default: return .skipped
            }
        }
    }

    mutating func skipMove(of set: SetID, in id: UInt64, _ events: inout EventLog) {
        if plan?.id == id { endMoves(&events) { $0.set == set ? .skipped : nil } }
    }
    mutating func skipMoves(to disks: [DiskID], _ events: inout EventLog) {
        endMoves(&events) { disks.contains($0.to) ? .skipped : nil }
    }

    private mutating func endMoves(
        _ events: inout EventLog, _ end: (ReplicaMove) -> ReplicaMove.State?
    ) {
        guard var plan = self.plan, plan.state.isOpen else { return }
        for index in plan.moves.indices where plan.moves[index].state == .waiting {
            if let state = end(plan.moves[index]) { plan.moves[index].state = state }
        }
        if plan.moves.allSatisfy({ $0.state != .waiting }) {
            plan.state = .finished
            events.note(.planFinished, plan.id)
        }
        self.plan = plan
    }

    func encode(into writer: inout ByteWriter) {
        writer.writeOptional(plan) { $1.encode(into: &$0) }
    }
    mutating func read(_ reader: inout ByteReader) throws(DecodeError) {
        plan = try reader.readOptional { (reader) throws(DecodeError) in
            try Rebalance(from: &reader)
        }
    }
}
