// Which bytes to fetch ahead of a reader that skips a constant distance, or reads backwards.
//
// Two equal steps in a row begin a stride, and each further step doubles its window. All short
// steps backwards count as equal, because together they need every block.

import Base

struct Stride: Hashable, Sendable {
    private static let block = Int64(Limits.block)
    /// The kernel rounds offsets to pages, so equal steps can differ by one.
    private static let tolerance = Int64(Limits.page)

    /// The offsets of the first and the last read, and the number of steps between them.
    private var first: Int64 = 0
    private var last: Int64?
    private var steps: Int64 = 0
    private var isDense = false
    /// The offset of the furthest predicted read.
    private var frontier: Int64 = 0
    private var window: UInt64 = 0
    /// The bytes that are fetched ahead, at most.
    private(set) var outstanding: UInt64 = 0

    var isActive: Bool { steps > 1 }

    /// Records a read. Returns the ranges to fetch ahead, below `size`.
    mutating func note(offset: UInt64, count: Int, size: UInt64, room: UInt64) -> [Range<UInt64>] {
        let (offset, count) = (Int64(offset), Int64(count))
        guard let previous = exchange(&last, with: offset), previous != offset else { return [] }
        let step = offset - previous
        let isShort = step < 0 && -step <= max(2 * Self.block, count)
        let isAlike =
            isShort || steps > 0 && abs(step - (previous - first) / steps) <= Self.tolerance
        guard steps > 0, isShort == isDense, isAlike else {
            self = Stride()
            (first, last, steps, isDense, frontier) = (previous, offset, 1, isShort, offset)
            return []
        }
        steps += 1
        let unit = isDense ? -Self.block : (offset - first) / steps
        let length = isDense ? Self.block : count
        let cost = UInt64((length + Self.block - 1) / Self.block * Self.block)
        window = min(max(window, cost) * 2, ReadAhead.standard)
        let wanted = Int64(min(window, room) / cost)
        let known = max(0, (frontier - offset + unit / 2) / unit)
        // More is requested when half a window is left, so that requests leave together.
        guard known <= wanted / 2, known < wanted else { return [] }
        (frontier, outstanding) = (offset + wanted * unit, UInt64(wanted) * cost)
        return (known + 1...wanted).compactMap { index in
            let start = offset + index * unit
            let (lower, upper) = (max(start, 0), min(start + length, Int64(size)))
            return lower < upper ? UInt64(lower)..<UInt64(upper) : nil
        }
    }
}
