// Which bytes to give to the kernel's page cache after a random read.
//
// At first, that is only the block that was read. Once an eighth of the file has been read this
// way, the rest will probably follow, and the ranges widen. Blocks that the kernel already got are
// left out of them.

import Base

/// The prefills of one file.
package struct Scatter: Hashable, Sendable {
    /// The widest range, in blocks. It divides the bits of a mask.
    private static let widest: UInt64 = 8
    /// The masks cover 16 GiB. Beyond that they are dropped, which only repeats some blocks.
    private static let maxMasks = 4_096

    /// The sum of all widths, in bytes.
    private var fetched: UInt64 = 0
    /// One bit for each block that was given to the kernel, by block number / 64.
    private var given: [UInt64: UInt64] = [:]

    package init() {}

    /// The ranges to prefill after a random read at `offset`, which is below `size`. They are
    /// ascending, and one of them contains the offset.
    package mutating func surroundings(of offset: UInt64, size: UInt64) -> [Range<UInt64>] {
        let unit = UInt64(Limits.block)
        let (block, width) = (offset / unit, nextWidth(size: size))
        let first = block / width * width
        if given.count >= Self.maxMasks, given[block / 64] == nil { given = [:] }
        let known = given[block / 64, default: 0]
        given[block / 64] = known | ((1 << width) - 1) << (first % 64)
        // If the kernel has lost this block, it has probably lost the neighbors too.
        let skipped = known >> (block % 64) & 1 == 0 ? known : 0
        var ranges: [Range<UInt64>] = []
        for block in first..<first + width
        where block * unit < size && skipped >> (block % 64) & 1 == 0 {
            let isAdjacent = ranges.last?.upperBound == block * unit
            let start = isAdjacent ? ranges.removeLast().lowerBound : block * unit
            ranges.append(start..<min((block + 1) * unit, size))
        }
        return ranges
    }

    /// The kernel drops its pages of the file.
    package mutating func forgetGiven() { given = [:] }

    /// The width of the next range, in blocks.
    private mutating func nextWidth(size: UInt64) -> UInt64 {
        var width: UInt64 = 1
        // A file that is fetched more than twice does not stay in memory.
        if fetched <= 2 * size {
            var part = size / 8
            while width < Self.widest, fetched >= part {
                width *= 2
                part *= 2
            }
        }
        fetched += width * UInt64(Limits.block)
        return width
    }
}
