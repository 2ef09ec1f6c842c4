// The commands that the leader issues itself, from submission until they are applied or fail.

package import Base
import DequeModule
package import MasterState

/// The reason for a command. Most purposes allow only one pending command.
package enum Purpose: Hashable, Sendable {
    case register(ServerID)
    case changeSet(SetID)
    case changeGroup(SetID)
    case schedule(VolumeID)
    case coldBarrier(VolumeID)
    case createSet, createGroup, confirm, operate, seed, skipRestore, absentDisks
    case tick, checkpoint, fence, event, volumeStep, archive, exemption, eviction, date, verdicts
    case locks, diskLabel
}

package struct Proposals: Sendable {
    private var queue = Deque<(action: Command.Action, purpose: Purpose)>()
    private var pending: [Purpose: Int] = [:]
    /// The number of pending commands that change an existing replica set.
    private(set) var setChanges = 0

    /// Whether a submitted command has yet to be added to a log entry.
    package var hasQueued: Bool { !queue.isEmpty }

    /// Whether a command is queued or undecided. For a set, use `SetState.isChanging` instead.
    package func isPending(_ purpose: Purpose) -> Bool { pending[purpose] != nil }

    mutating func submit(_ action: Command.Action, for purpose: Purpose) {
        queue.append((action, purpose))
        count(purpose, 1)
    }

    package mutating func next() -> (action: Command.Action, purpose: Purpose)? { queue.popFirst() }

    /// Removes a command from the pending count after it was applied or its proposal failed.
    mutating func finish(_ purpose: Purpose) { count(purpose, -1) }

    private mutating func count(_ purpose: Purpose, _ change: Int) {
        if case .changeSet = purpose {
            setChanges += change
            return
        }
        let count = pending[purpose, default: 0] + change
        pending[purpose] = count > 0 ? count : nil
    }
}
