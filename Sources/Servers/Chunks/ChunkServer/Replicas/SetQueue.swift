// A queue of the sets that need some work, so that no turn has to search for them.

import DequeModule

/// Positions in the `ReplicaTable`, in order of arrival and without duplicates.
struct SetQueue: Sendable {
    private var order = Deque<Int>()
    private var isQueued: [Bool] = []

    var isEmpty: Bool { order.isEmpty }
    func contains(_ index: Int) -> Bool { index < isQueued.count && isQueued[index] }

    mutating func add(_ index: Int) {
        guard !contains(index) else { return }
        while isQueued.count <= index { isQueued.append(false) }
        isQueued[index] = true
        order.append(index)
    }

    mutating func next() -> Int? {
        guard !order.isEmpty else { return nil }
        let index = order.removeFirst()
        isQueued[index] = false
        return index
    }
}
