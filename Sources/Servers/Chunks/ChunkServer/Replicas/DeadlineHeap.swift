// The timers of a disk's replicas. An idle replica has none and costs nothing.

import Base

/// A binary min-heap with at most one deadline for each position in the `ReplicaTable`.
struct DeadlineHeap: Sendable {
    private struct Entry: Sendable {
        var time: Instant
        var set: Int

        func precedes(_ other: Entry) -> Bool {
            time == other.time ? set < other.set : time < other.time
        }
    }
    private var entries: [Entry] = []
    /// The position of each set in `entries`.
    private var slots: [Int?] = []

    var first: Instant? { entries.first?.time }
    /// The sets that have a deadline, ascending.
    var sets: [Int] { entries.map(\.set).sorted() }

    /// Sets, moves or removes the deadline of a set.
    mutating func update(_ set: Int, to time: Instant?) {
        while slots.count <= set { slots.append(nil) }
        switch (slots[set], time) {
        case (nil, nil): break
        case (nil, let time?):
            entries.append(Entry(time: time, set: set))
            settle(Entry(time: time, set: set), from: entries.count - 1)
        case (let slot?, let time?):
            if entries[slot].time != time { settle(Entry(time: time, set: set), from: slot) }
        case (let slot?, nil):
            slots[set] = nil
            let last = entries.removeLast()
            if slot < entries.count { settle(last, from: slot) }
        }
    }

    /// Removes and returns the earliest sets whose deadline has passed.
    mutating func takeDue(_ now: Instant, limit: Int) -> [Int] {
        var due: [Int] = []
        while due.count < limit, let first = entries.first, first.time <= now {
            due.append(first.set)
            update(first.set, to: nil)
        }
        return due
    }

    /// Moves a vacant slot up or down until `entry` fits there.
    private mutating func settle(_ entry: Entry, from start: Int) {
        var slot = start
        while slot > 0, entry.precedes(entries[(slot - 1) / 2]) {
            put(entries[(slot - 1) / 2], at: slot)
            slot = (slot - 1) / 2
        }
        while slot * 2 + 1 < entries.count {
            var child = slot * 2 + 1
            if child + 1 < entries.count, entries[child + 1].precedes(entries[child]) { child += 1 }
            guard entries[child].precedes(entry) else { break }
            put(entries[child], at: slot)
            slot = child
        }
        put(entry, at: slot)
    }

    private mutating func put(_ entry: Entry, at slot: Int) {
        entries[slot] = entry
        slots[entry.set] = slot
    }
}
