// The content of a block out of the extents that were written to it: each is laid over what came
// before, and bytes that none covers are zeros.
// Invariant: every byte of the destination is written at least once when `finish` returns, and no
// byte is zeroed that an earlier layer had written.

package import Base

/// Lays extents over each other in memory that starts as garbage. Not to be used after an error.
package struct BlockAssembler {
    private let destination: UnsafeMutableRawBufferPointer
    /// The offset of the destination in the block.
    private let origin: Int
    /// The one run of bytes that hold their content so far.
    private var covered = 0..<0

    /// Assembles `destination.count` bytes of a block, from offset `origin`. The memory must
    /// outlive the assembler.
    package init(into destination: UnsafeMutableRawBufferPointer, from origin: Int = 0) {
        precondition(origin + destination.count <= Limits.block, "more than a block")
        self.destination = destination
        self.origin = origin
    }

    /// Lays the first `visible` bytes of an extent's content over what is there; the rest was
    /// truncated away.
    package mutating func lay(_ extent: Extent, visible: Int) throws(BlockError) {
        precondition(visible >= 0 && visible <= Int(extent.length), "visible beyond the extent")
        let start = Int(extent.start) - origin
        let end = min(start + visible, destination.count)
        if start >= 0, start + Int(extent.length) == end {
            let target = UnsafeMutableRawBufferPointer(rebasing: destination[start..<end])
            try BlockCodec.decode(extent, into: target)
            cover(start..<end)
        } else {
            // All of it is decoded even so: its checksums cover all of it.
            let content = try BlockCodec.decode(extent)
            content[..<visible].withUnsafeBytes { lay($0, at: Int(extent.start)) }
        }
    }

    /// Lays plain bytes at an offset of the block, clipped to the destination.
    package mutating func lay(_ bytes: UnsafeRawBufferPointer, at offset: Int) {
        let start = offset - origin
        let range = (start..<start + bytes.count).clamped(to: destination.indices)
        guard !range.isEmpty else { return }
        let source = bytes[range.lowerBound - start..<range.upperBound - start]
        UnsafeMutableRawBufferPointer(rebasing: destination[range])
            .copyMemory(from: UnsafeRawBufferPointer(rebasing: source))
        cover(range)
    }

    /// Zeroes what nothing covers.
    package mutating func finish() {
        zero(0..<covered.lowerBound)
        zero(covered.upperBound..<destination.count)
        covered = 0..<destination.count
    }

    private mutating func cover(_ range: Range<Int>) {
        if covered.isEmpty {
            covered = range
            return
        }
        if range.lowerBound > covered.upperBound { zero(covered.upperBound..<range.lowerBound) }
        if range.upperBound < covered.lowerBound { zero(range.upperBound..<covered.lowerBound) }
        covered =
            min(covered.lowerBound, range.lowerBound)..<max(covered.upperBound, range.upperBound)
    }

    private func zero(_ range: Range<Int>) {
        guard !range.isEmpty else { return }
        UnsafeMutableRawBufferPointer(rebasing: destination[range])
            .initializeMemory(as: UInt8.self, repeating: 0)
    }
}
