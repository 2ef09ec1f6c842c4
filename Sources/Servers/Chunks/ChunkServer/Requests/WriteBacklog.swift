// The sets that have queued writes, by what they wait for. The writes are in `HostedSet.waiting`.

import Base

/// The sets whose writes are ready, or wait for credit or space.
struct WriteBacklog: Sendable {
    private var ready = SetQueue()
    private var awaitingCredit = SetQueue()
    /// The sets that waited when credit returned. They precede the ready ones (S16).
    private var credited = SetQueue()
    private var awaitingSpace = SetQueue()
    /// The stored bytes of all queued writes.
    private var bytes = TenantShares()

    /// Whether another write of this size may be queued (S10, S16).
    func hasRoom(for size: Int, of tenant: Tenant) -> Bool {
        bytes.hasRoom(for: tenant, limit: Limits.clientBudget - size)
    }
    mutating func add(_ write: PendingWrite, to set: Int) {
        bytes.add(write.size, to: write.tenant)
        ready.add(set)
    }
    mutating func remove(_ write: PendingWrite) { bytes.add(-write.size, to: write.tenant) }

    /// The queue of a set may be able to advance.
    mutating func wake(_ set: Int) { ready.add(set) }
    mutating func nextReady() -> Int? { credited.next() ?? ready.next() }

    /// A set that has just used credit is visited again, and so queues behind all that wait.
    mutating func awaitCredit(_ set: Int, hasAdvanced: Bool) {
        if hasAdvanced { ready.add(set) } else { awaitingCredit.add(set) }
    }
    mutating func retryCredit() { while let set = awaitingCredit.next() { credited.add(set) } }

    mutating func awaitSpace(_ set: Int) { awaitingSpace.add(set) }
    mutating func retrySpace() { while let set = awaitingSpace.next() { ready.add(set) } }
    func awaitsSpace(_ set: Int) -> Bool { awaitingSpace.contains(set) }
}
