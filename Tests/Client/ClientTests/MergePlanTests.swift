// Which blocks the layer worker copies, and where a merge stops.

import Base
import LayerWorker
import Testing

/// Plans a chain whose layers have these blocks. Lower layers are visible up to `length`.
private func plan(_ blocks: [Range<Int>], length: Int = Limits.chunk, isComplete: Bool = false)
    -> [MergePlan]
{
    let layers = blocks.indices.map { position in
        let visible = UInt32(position == 0 ? Limits.chunk : length)
        return ChunkLayer(
            chunk: ChunkID(inode: InodeID(rawValue: 5), index: 0, version: UInt32(position)),
            set: SetID(rawValue: 1),
            bounds: LayerBounds(truncation: 0, length: visible, isFrozen: true))
    }
    let maps = blocks.map { range in
        (0..<Limits.blocksPerChunk).map { range.contains($0) ? UInt32(100) : 0 }
    }
    return MergePlan.steps(layers, maps: maps, isComplete: isComplete)
}

@Suite struct MergePlanTests {
    @Test("Each block comes from the newest layer that has it, within the visible length")
    func sources() {
        let steps = plan([0..<1, 0..<2, 0..<9], length: 3 * Limits.block + 1)
        #expect(steps.map(\.skipped) == [1..<3])
        #expect(steps.first?.copies.map(\.source) == [1, 2, 2])
        #expect(steps.first?.copies.map(\.block) == [1, 2, 3])
    }

    @Test("A merge stops at a layer of which it would copy more than three quarters")
    func threshold() {
        #expect(plan([0..<255, 0..<1_024]).isEmpty)
        #expect(plan([0..<256, 0..<1_024]).first?.copies.count == 768)
        #expect(plan([0..<1, 1..<65]).first?.copies.count == 64)
        #expect(plan([0..<1, 0..<1_024], length: Limits.block).first?.copies == [])
        let steps = plan([0..<1, 1..<2, 0..<500, 0..<600])
        #expect(steps.map(\.target) == [0, 2] && steps.map(\.skipped) == [1..<2, 3..<4])
    }

    @Test("Flattening copies everything")
    func complete() {
        #expect(plan([0..<1, 0..<1_024], isComplete: true).map(\.copies.count) == [1_023])
    }
}
