// Explores a small abstract protocol with all of its rules, or with one rule switched off.

/// A state of such a protocol. Every run of the protocol must be finite.
package protocol RuleState: Hashable {
    associatedtype Rule: Hashable

    init(without rule: Rule?)
    var successors: [(action: String, state: Self)] { get }
    /// The safety property that the state violates.
    var fault: String? { get }
    /// Whether a run may end in this state.
    var isGoal: Bool { get }
}

package struct RuleModel<State: RuleState>: Explorable {
    private let broken: State.Rule?

    package init(without rule: State.Rule? = nil) { broken = rule }

    package var size: String { "one chunk" }
    package func start() -> State { State(without: broken) }
    package func describe(_ action: String) -> String { action }
    package func digest(of state: State) -> UInt128 { hashDigest(of: state) }

    package func fault(of state: State) -> String? {
        state.fault ?? (state.isGoal || !steps(from: state).isEmpty ? nil : "the wait never ends")
    }
    package func expand(_ state: State, _ found: (String, State, String?) -> Void) {
        for step in steps(from: state) { found(step.action, step.state, nil) }
    }
    private func steps(from state: State) -> [(action: String, state: State)] {
        state.successors.filter { $0.state != state }
    }
}

extension RuleState {
    /// The action and its result, if the action is possible.
    func step(_ action: String, if isPossible: Bool = true, _ change: (inout Self) -> Void)
        -> [(action: String, state: Self)]
    {
        guard isPossible else { return [] }
        var next = self
        change(&next)
        return [(action, next)]
    }
}

func hashDigest(of state: some Hashable) -> UInt128 {
    var low = Hasher()
    low.combine(state)
    var high = low
    high.combine(1)
    return UInt128(UInt(bitPattern: high.finalize())) << 64
        | UInt128(UInt(bitPattern: low.finalize()))
}
