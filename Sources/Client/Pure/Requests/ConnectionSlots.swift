// Decides which connections of a pool are open.
//
// Invariants:
//  1. At most `capacity` connections are open or being opened.
//  2. Only an idle connection is closed: after `idleTime`, or when another one needs its slot.
//  3. Connections get slots in the order in which they asked for one.

package import Base

/// Tracks connections by number. The cost of a call does not depend on how many are open.
package struct ConnectionSlots: Sendable {
    package enum Action: Hashable, Sendable {
        case open(UInt64)
        case close(UInt64)
    }
    /// An unused connection is closed after this time, and at the latest after twice this time.
    package static let idleTime = Interval.seconds(60)

    private struct Slot: Sendable {
        /// Nil while the connection is in use.
        var idleSince: Instant?
        var isCandidate = false
    }
    private let capacity: Int
    private var slots: [UInt64: Slot] = [:]
    private var waiting: ArraySlice<UInt64> = []
    /// Each idle connection appears once. One that was used after `since` moves to the end when it
    /// reaches the front, which approximates the order of last use.
    private var candidates: ArraySlice<(id: UInt64, since: Instant)> = []

    package init(capacity: Int) {
        precondition(capacity > 0, "a pool without connections")
        self.capacity = capacity
    }

    /// Queues a new connection. It is in use from its `open` action until `markIdle`.
    package mutating func request(_ id: UInt64) { waiting.append(id) }
    /// Frees the slot of a connection that could not be opened.
    package mutating func remove(_ id: UInt64) { slots[id] = nil }

    package mutating func markBusy(_ id: UInt64) { slots[id]?.idleSince = nil }
    package mutating func markIdle(_ id: UInt64, at now: Instant) {
        guard let slot = slots[id] else { return }
        if !slot.isCandidate { candidates.append((id, now)) }
        slots[id] = Slot(idleSince: now, isCandidate: true)
    }

    /// Returns the next action that is due, and counts it as done.
    package mutating func next(at now: Instant) -> Action? {
        if slots.count < capacity, let id = waiting.popFirst() {
            slots[id] = Slot()
            return .open(id)
        }
        while let (id, since) = candidates.first, !waiting.isEmpty || now - since >= Self.idleTime {
            candidates.removeFirst()
            guard let idleSince = slots[id]?.idleSince else {
                slots[id]?.isCandidate = false
                continue
            }
            if idleSince == since {
                slots[id] = nil
                return .close(id)
            }
            candidates.append((id, idleSince))
        }
        return nil
    }
}
