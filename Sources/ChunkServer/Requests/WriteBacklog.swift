// The sets that have queued writes, by what they wait for. The writes are in `HostedSet.waiting`.

import Base

/// The sets whose writes are ready, or wait for credit or space.
struct WriteBacklog: Sendable {
    private var ready = SetQueue()
    private var awaitingCredit = SetQueue()
    private var awaitingSpace = SetQueue()
    /// The stored bytes of all queued writes.
    private var bytes = 0

    /// Whether another write of this size may be queued (S10).
    func hasRoom(for size: Int) -> Bool { bytes + size <= Limits.clientBudget }
    mutating func add(bytes size: Int, to set: Int) {
        bytes += size
        ready.add(set)
    }
    mutating func remove(bytes size: Int) { bytes -= size }

    /// The queue of a set may be able to advance.
    mutating func wake(_ set: Int) { ready.add(set) }
    mutating func nextReady() -> Int? { ready.next() }

    mutating func awaitCredit(_ set: Int) { awaitingCredit.add(set) }
    mutating func retryCredit() { while let set = awaitingCredit.next() { ready.add(set) } }

    mutating func awaitSpace(_ set: Int) { awaitingSpace.add(set) }
    mutating func retrySpace() { while let set = awaitingSpace.next() { ready.add(set) } }
    func awaitsSpace(_ set: Int) -> Bool { awaitingSpace.contains(set) }
}
