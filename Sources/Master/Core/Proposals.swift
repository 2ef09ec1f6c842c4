// The commands that the leader issues itself, from submission until they are applied or fail.

import DequeModule
import MasterState

struct Proposals: Sendable {
    private var queue = Deque<(action: Command.Action, purpose: Purpose)>()
    private var pending: [Purpose: Int] = [:]
    /// The number of pending commands that change an existing replica set.
    private(set) var setChanges = 0

    /// Whether a command awaits its log entry.
    var hasQueued: Bool { !queue.isEmpty }

    /// Whether a command is queued or undecided. `SetState.isChanging` tells this for a set.
    func isPending(_ purpose: Purpose) -> Bool { pending[purpose] != nil }

    mutating func submit(_ action: Command.Action, for purpose: Purpose) {
        queue.append((action, purpose))
        count(purpose, 1)
    }

    mutating func next() -> (action: Command.Action, purpose: Purpose)? { queue.popFirst() }

    /// The command was applied, or its entry failed.
    mutating func finish(_ purpose: Purpose) { count(purpose, -1) }

    private mutating func count(_ purpose: Purpose, _ change: Int) {
        switch purpose {
        case .client: break
        case .changeEpoch, .fillSet: setChanges += change
        default:
            let count = pending[purpose, default: 0] + change
            pending[purpose] = count > 0 ? count : nil
        }
    }
}
