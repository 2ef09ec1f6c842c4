// Which layer of a chain supplies each block of a chunk (V5).

package import Base

/// The layers of a chunk with their block maps, as of one moment.
package struct ChainMap: Sendable {
    /// The frozen layers, newest first.
    package let frozen: [ChunkLayer]
    /// The blocks of the top layer.
    package private(set) var top = BlockSet()
    /// For each block, the position in `frozen` of the layer that supplies it.
    private var owners: [UInt16] = []

    /// `stored` has the stored size of each block for each of `chain.layers`. It is not used if the
    /// chain has no frozen layer.
    package init(_ chain: ChunkChain, stored: [[UInt32]]) {
        frozen = chain.frozen
        guard !frozen.isEmpty else { return }
        owners = Array(repeating: .max, count: Limits.blocksPerChunk)
        if chain.top != nil {
            for (block, size) in stored[0].enumerated() where size > 0 { top.insert(UInt16(block)) }
        }
        for (position, sizes) in stored.suffix(frozen.count).enumerated().reversed() {
            let length = Int(frozen[position].bounds.length)
            let visible = (length + Limits.block - 1) / Limits.block
            for block in 0..<min(visible, sizes.count) where sizes[block] > 0 {
                owners[block] = UInt16(position)
            }
        }
    }

    /// Assumes that the first layer has every block, which a read of the block then verifies.
    /// Returns nil unless the chain has no top layer, and only one layer or one block.
    package init?(guessing chain: ChunkChain) {
        guard chain.top == nil, let first = chain.frozen.first,
            chain.frozen.count == 1 || first.bounds.length <= Limits.block
        else { return nil }
        frozen = chain.frozen
        let blocks = (Int(first.bounds.length) + Limits.block - 1) / Limits.block
        owners = Array(repeating: 0, count: blocks)
    }

    /// The position in `frozen` of the layer that supplies a block unless the top layer has it.
    package func position(of block: UInt16) -> Int? {
        Int(block) >= owners.count || owners[Int(block)] == .max ? nil : Int(owners[Int(block)])
    }
    /// The layer at that position.
    package func inherited(_ block: UInt16) -> ChunkLayer? {
        position(of: block).map { frozen[$0] }
    }
}
