// The states of all sets by identifier. Identifiers come from a counter, so they are dense, and a
// look-up needs to find only the page. A slot is empty, or holds a staged or a loaded state.

import Base
import FileTree

struct SetPages: Sendable {
    private struct Page: Keyed, Sendable {
        let key: UInt64
        var slots = [SetState?](repeating: nil, count: Int(SetPages.pageSize))
        /// A bit mask of the slots whose states are loaded.
        var loaded: UInt64 = 0

        func isLoaded(_ slot: UInt64) -> Bool { loaded >> slot & 1 == 1 }
    }
    private static let pageSize: UInt64 = 64

    private var pages = OrderedTable<Page>()
    /// The number of loaded states.
    private(set) var count = 0

    /// The loaded states, in ascending order of identifiers.
    var all: some Sequence<SetState> {
        pages.lazy.flatMap { page in
            (0..<Self.pageSize).compactMap { page.isLoaded($0) ? page.slots[Int($0)] : nil }
        }
    }

    subscript(id: SetID) -> SetState? { state(of: id, isLoaded: true) }
    func staged(_ id: SetID) -> SetState? { state(of: id, isLoaded: false) }

    @inline(__always) private func state(of id: SetID, isLoaded: Bool) -> SetState? {
        let (page, slot) = id.rawValue.quotientAndRemainder(dividingBy: Self.pageSize)
        guard let page = pages[page], page.isLoaded(slot) == isLoaded else { return nil }
        return page.slots[Int(slot)]
    }

    /// Stores a loaded state. It replaces a staged one.
    mutating func insert(_ state: SetState) {
        let (page, slot) = state.id.rawValue.quotientAndRemainder(dividingBy: Self.pageSize)
        if !pages.contains(page) { pages.insert(Page(key: page)) }
        pages.update(page) { page in
            precondition(!page.isLoaded(slot), "a set is inserted once")
            page.slots[Int(slot)] = state
            page.loaded |= 1 << slot
        }
        count += 1
    }

    /// Changes a staged state in place, and returns the result of `change`. `initial` fills an
    /// empty slot. Returns false if the set is loaded, or if `initial` returns nil.
    mutating func stage(
        _ id: SetID, initial: () -> SetState?, _ change: (inout SetState) -> Bool
    ) -> Bool {
        let (key, slot) = id.rawValue.quotientAndRemainder(dividingBy: Self.pageSize)
        let result = pages.update(key) { page in
            guard !page.isLoaded(slot), var state = page.slots[Int(slot)].take() ?? initial()
            else { return false }
            defer { page.slots[Int(slot)] = state }
            return change(&state)
        }
        if let result { return result }
        guard var state = initial(), change(&state) else { return false }
        var page = Page(key: key)
        page.slots[Int(slot)] = state
        pages.insert(page)
        return true
    }

    /// Changes a set's state. Returns the old and the new state, or nil if the set is not loaded.
    mutating func update(_ id: SetID, _ change: (inout SetState) -> Void)
        -> (old: SetState, new: SetState)?
    {
        let (page, slot) = id.rawValue.quotientAndRemainder(dividingBy: Self.pageSize)
        let versions = pages.update(page) { page -> (old: SetState, new: SetState)? in
            guard page.isLoaded(slot), let old = page.slots[Int(slot)] else { return nil }
            var new = old
            change(&new)
            page.slots[Int(slot)] = new
            return (old, new)
        }
        return versions ?? nil
    }

    /// Empties a slot, whether its state is loaded or staged.
    mutating func remove(_ id: SetID) {
        let (page, slot) = id.rawValue.quotientAndRemainder(dividingBy: Self.pageSize)
        if self[id] != nil { count -= 1 }
        pages.update(page) { page in
            page.slots[Int(slot)] = nil
            page.loaded &= ~(1 << slot)
        }
    }

    /// Frees about `limit` sets. Returns true if none are left.
    mutating func release(limit: Int) -> Bool {
        for _ in 0..<limit / Int(Self.pageSize) {
            guard let last = pages.last?.key else { return true }
            count -= pages.remove(last)?.loaded.nonzeroBitCount ?? 0
        }
        return false
    }
}
