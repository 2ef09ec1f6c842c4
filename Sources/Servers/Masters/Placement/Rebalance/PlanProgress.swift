// Ends a continuing plan whose moves no longer make the cell more even.
//
// The planner predicts disk usage from the stored bytes of a set. Record headers and padding make
// the set larger on a disk, so a move can fail to help although it was predicted to.

package struct PlanProgress: Sendable {
    /// Writes and deletions can hide the gain of a round, so a single one ends no plan.
    private static let patience = 3

    private var plan: UInt64?
    private var best = Int.max
    private var fruitlessRounds = 0

    package init() {}

    /// Records the unevenness after a round of moves. Returns false if the plan must end.
    package mutating func continues(_ plan: UInt64, unevenness: Int) -> Bool {
        if plan != self.plan || unevenness < best {
            (self.plan, best, fruitlessRounds) = (plan, unevenness, 0)
        } else {
            fruitlessRounds += 1
        }
        return fruitlessRounds < Self.patience
    }
}
