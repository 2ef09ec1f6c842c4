// The stored chunk from which a block of a file is read.

package import Base

package struct BlockPlace: Hashable, Sendable {
    package let chunk: ChunkID
    package let set: SetID
    /// Nil for the file's own top layer.
    package let bounds: LayerBounds?
    /// The chunk is one of several layers, and is expected to have the block. If it has not, the
    /// block is no hole: the chain has changed, or a guess was wrong.
    package let isChained: Bool
    /// For a coded layer, whose `set` is a group.
    package private(set) var stripe: Stripe?

    package init(_ top: LayoutChunk, isChained: Bool = false) {
        (chunk, set, bounds, self.isChained) = (top.chunk, top.set, nil, isChained)
    }
    package init(frozen layer: ChunkLayer) {
        (chunk, set, bounds, isChained) = (layer.chunk, layer.set, layer.bounds, true)
        stripe = layer.stripe
    }

    /// Removes the bytes that the file does not inherit from the pieces of a reply.
    package func clip(_ pieces: [Piece]) -> [Piece] {
        bounds.map { ChunkLayer(chunk: chunk, set: set, bounds: $0).clip(pieces) } ?? pieces
    }
}
