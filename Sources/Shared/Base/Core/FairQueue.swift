// A queue that serves tenants in rotation (S16). A single tenant needs no hashing or allocation.
//
// Invariants:
//  1. The elements of one tenant leave in the order of their arrival.
//  2. A tenant's oldest element waits for at most one element of each other tenant.
//  3. The current lane is empty only if the whole queue is. No other lane is empty.

@usableFromInline package struct FairQueue<Element: Sendable>: Sendable {
    /// A queue in two arrays, so that a removal does not move the other items.
    @usableFromInline struct Line<Item: Sendable>: Sendable {
        /// The older items, oldest last.
        @usableFromInline var front: [Item] = []
        @usableFromInline var back: [Item] = []

        @inlinable init() {}
        @inlinable var count: Int { front.count + back.count }
        @inlinable var items: [Item] { front.reversed() + back }

        @inlinable mutating func popFirst() -> Item? {
            if front.isEmpty {
                swap(&front, &back)
                // An array's own `reverse` copies its items. A buffer moves them.
                if front.count > 1 { front.withUnsafeMutableBufferPointer { $0.reverse() } }
            }
            return front.popLast()
        }
    }
    /// The elements of one tenant.
    @usableFromInline typealias Lane = Line<Element>

    /// The tenant that is served next, and its lane.
    @usableFromInline var tenant = Tenant(key: 0)
    @usableFromInline var current = Lane()
    /// The other tenants in the order of service, and their lanes.
    @usableFromInline var rotation = Line<Tenant>()
    @usableFromInline var lanes: [Tenant: Lane] = [:]
    @usableFromInline var total = 0

    package init() {}

    @inlinable package var count: Int { total }
    @inlinable package var isEmpty: Bool { total == 0 }
    /// The element that `popFirst` returns next.
    @inlinable package var first: Element? { current.front.last ?? current.back.first }

    /// All elements, grouped by tenant.
    @inlinable package var elements: [Element] {
        current.items + rotation.items.flatMap { lanes[$0]?.items ?? [] }
    }

    @inlinable package func count(of owner: Tenant) -> Int {
        owner == tenant ? current.count : lanes[owner]?.count ?? 0
    }

    @inlinable package mutating func append(_ element: Element, of owner: Tenant) {
        if isEmpty { tenant = owner }
        total += 1
        guard owner != tenant else { return current.back.append(element) }
        lanes[owner, default: Lane()].back.append(element)
        if lanes.count > rotation.count { rotation.back.append(owner) }
    }

    @inlinable package mutating func popFirst() -> Element? {
        guard !isEmpty else { return nil }
        let element = current.popFirst()
        total -= 1
        rotate()
        return element
    }

    /// Removes and returns the matching elements. The rotation keeps its order.
    @inlinable package mutating func remove(where matches: (Element) -> Bool) -> [Element] {
        let removed = elements.filter(matches)
        guard !removed.isEmpty else { return [] }
        total -= removed.count
        for _ in 0...rotation.count {
            current.front.removeAll(where: matches)
            current.back.removeAll(where: matches)
            rotate()
        }
        return removed
    }

    @inlinable mutating func rotate() {
        guard let next = rotation.popFirst(), let lane = lanes.removeValue(forKey: next) else {
            return
        }
        if current.count > 0 {
            lanes[tenant] = current
            rotation.back.append(tenant)
        }
        (tenant, current) = (next, lane)
    }
}
