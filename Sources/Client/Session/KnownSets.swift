// The last known locations and record numbers of replica sets. Every reply of the masters that
// names a set updates them.
//
// Invariants:
//  1. An older configuration never replaces a newer one (C1).
//  2. The table keeps only recently used sets. The users of a missing set query it again.

import Base
import ClientPure
import Platform
import Wire

final class KnownSets: Sendable {
    private struct State {
        var views = RecentTable<SetID, SetView>(generation: 4_096)
        var numbers = CommittedNumbers()
    }
    private let state = Monitor(State())

    func view(of set: SetID) -> SetView? { state.withLock { $0.views.use(set) } }
    func numbers<Value>(_ body: (inout CommittedNumbers) -> Value) -> Value {
        state.withLock { body(&$0.numbers) }
    }

    /// `asked` is the send time of a query for the sets alone.
    func learn(_ views: [SetView], asked: Instant = .zero) {
        guard !views.isEmpty else { return }
        state.withLock { state in
            for view in views {
                let set = view.configuration.set
                state.numbers.learn(set, view.number, asked: asked)
                let known = state.views[set]?.configuration.epoch
                if let known, known > view.configuration.epoch { continue }
                state.views.set(set, to: view)
            }
        }
    }

    func learn(from reply: MetadataReply) {
        switch reply {
        case .outcome(let outcome), .annotated(let outcome, _): learn(from: outcome)
        case .granted(_, let sets), .volume(.listings(_, let sets)): learn(sets)
        case .volume(.chain(let chain)): learn(chain.layout.sets)
        case .volume(.overlay(_, let layout, let chain)): learn(layout.sets + chain.layout.sets)
        case .spaceReserved(let reservation): learn(reservation.sets)
        case .described(let description): learn(description.layout?.sets ?? [])
        default: break
        }
    }

    private func learn(from outcome: Outcome) {
        switch outcome {
        case .created(_, let layout), .opened(_, let layout), .layout(let layout):
            learn(layout.sets)
        case .reserved(let reservation): learn(reservation.sets)
        case .leased(let lease): learn(lease.sets)
        default: break
        }
    }
}
