// The size of a client's write buffer on a large host.
//
// A stream uses several replica sets at once only if its buffer spans several chunks. A buffer that
// a slow link cannot empty within a second would exceed the loss window, however.
//
// Invariant: beyond its least size, the buffer holds only what the cell has just stored in `span`.

package import Base

package struct WriteWindow: Sendable {
    package static let span = Interval.milliseconds(250)

    private let sizes: ClosedRange<Int>
    private var start = Instant.zero
    private var current = 0
    private var previous = 0

    package init(_ sizes: ClosedRange<Int>) { self.sizes = sizes }

    /// Counts bytes that the replicas have acknowledged.
    package mutating func noteStored(_ bytes: Int, at now: @autoclosure () -> Instant) {
        guard sizes.count > 1 else { return }
        advance(to: now())
        current += bytes
    }

    package mutating func size(at now: @autoclosure () -> Instant) -> Int {
        guard max(current, previous) > sizes.lowerBound else { return sizes.lowerBound }
        advance(to: now())
        return min(max(current, previous, sizes.lowerBound), sizes.upperBound)
    }

    private mutating func advance(to now: Instant) {
        guard now - start >= Self.span else { return }
        (previous, current) = (now - start < Self.span * 2 ? current : 0, 0)
        start = now
    }
}
