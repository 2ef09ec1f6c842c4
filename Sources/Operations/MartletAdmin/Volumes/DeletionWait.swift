// Follows the deletion of the chunks that the masters have released so far.

import Base
import Wire

/// A chunk is pinned by the archive, then ordered for deletion, and then confirmed. Later deletions
/// do not prolong the wait.
struct DeletionWait {
    private enum Phase {
        case beginning
        case archiving(Slot)
        case ordering(after: UInt64)
        case deleting(through: UInt64)
    }
    private static let deletion = "the deletion of the old copies"

    private var phase = Phase.beginning

    /// Returns what the deletion waits for; nil once it is complete.
    mutating func advance(_ now: DeletionProgress) -> String? {
        switch phase {
        case .beginning: phase = .archiving(now.applied)
        case .archiving(let slot):
            guard now.unpinned >= slot else { return "the metadata archive" }
            phase = .ordering(after: now.lastOrder)
        case .ordering(let last):
            guard !now.hasUnordered || now.lastOrder > last else { return Self.deletion }
            phase = .deleting(through: now.lastOrder)
        case .deleting(let last): return now.oldestOrder ?? .max > last ? nil : Self.deletion
        }
        return advance(now)
    }
}
