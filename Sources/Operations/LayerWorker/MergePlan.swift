// Decides which blocks a job copies, and which layers of a merge are worth their copying.

package import Base

/// One step of a job: the blocks to copy into a layer, before it bypasses the layers below it.
package struct MergePlan: Hashable, Sendable {
    package struct Copy: Hashable, Sendable {
        /// The position of the layer in the job.
        package var source: Int
        package var block: UInt16
    }
    /// A merge of up to this many blocks is always worthwhile.
    package static let cheapBlocks = 64

    /// Positions in the job.
    package let target: Int
    package private(set) var skipped: Range<Int>
    package private(set) var copies: [Copy] = []
    /// The blocks that the target has after the copies.
    private var present: [Bool]

    /// Splits a chain into steps. `maps` has the stored size of each block in each layer. Unless
    /// the job `isComplete`, a layer of which most would be copied becomes the next target.
    package static func steps(_ layers: [ChunkLayer], maps: [[UInt32]], isComplete: Bool)
        -> [MergePlan]
    {
        var plans = [MergePlan(target: 0, map: maps[0])]
        for source in layers.indices.dropFirst() {
            let last = plans.count - 1
            let stored = maps[source].indices.filter { maps[source][$0] > 0 }
            let needed = stored.filter {
                !plans[last].present[$0] && layers[source].visibleBytes(of: $0) > 0
            }
            if isComplete || needed.count <= cheapBlocks || needed.count * 4 <= stored.count * 3 {
                plans[last].absorb(source, copying: needed)
            } else {
                plans.append(MergePlan(target: source, map: maps[source]))
            }
        }
        return plans.filter { !$0.skipped.isEmpty }
    }

    /// An estimate of the stored size of the copies. It allows for headers, and for blocks that
    /// compress less well than they did in their source.
    func copiedBytes(maps: [[UInt32]]) -> Int {
        copies.reduce(0) { sum, copy in
            sum + min(2 * Int(maps[copy.source][Int(copy.block)]) + Limits.page, Limits.block) + 512
        }
    }

    private init(target: Int, map: [UInt32]) {
        self.target = target
        skipped = target + 1..<target + 1
        present = map.map { $0 > 0 }
    }

    private mutating func absorb(_ source: Int, copying blocks: [Int]) {
        skipped = skipped.lowerBound..<source + 1
        for block in blocks { present[block] = true }
        copies += blocks.map { Copy(source: source, block: UInt16($0)) }
    }
}
