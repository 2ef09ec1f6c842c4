// Copies inherited blocks into a file's top layer before a part of them is overwritten (V4).
//
// Invariants:
//  1. A fill is acknowledged before the write that needs it is sent.
//  2. A fill carries the truncation number under which its bytes were inherited. It is never
//     repeated under another one.

import Base
import Blocks
import Caching
import Platform

final class BlockFiller: Sendable {
    /// The number of blocks that are read and written together.
    static let batch = 64

    private struct Plan {
        let top: ChunkLayer
        let cuts: [Cut]
        var blocks: [(layer: ChunkLayer, block: UInt16)] = []
        var probe: CompressionProbe
    }
    private let files: FileMetadata
    private let layers: Layers

    init(files: FileMetadata, layers: Layers) {
        self.files = files
        self.layers = layers
    }

    /// Makes one attempt for those of the dirty blocks that lie in the chunk `top` and need a fill.
    /// The caller then checks them again. Errors: noSpace, io, stale, interrupted, timedOut.
    func fill(
        _ blocks: ArraySlice<FileBlock>, into top: LayoutChunk, of node: OpenInode,
        _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        let index = top.chunk.index
        guard var plan = node.state.withLock({ Self.plan(blocks, top, $0) }) else {
            return try files.resolve(index, of: node, deadline)
        }
        guard !plan.blocks.isEmpty else { return }
        guard let contents = try layers.read(plan.blocks, deadline) else {
            return try startOver(index, of: node, deadline)
        }
        var extents: [Extent] = []
        for ((layer, block), content) in zip(plan.blocks, contents) {
            switch content {
            case .content(let bytes):
                extents.append(
                    Layers.extent(bytes, block: block, for: top.chunk, probe: &plan.probe))
            case .damaged:
                node.change { $0.buffer.drop(FileBlock(chunk: index, block: block), .io) }
            case .absent:
                layers.forgetMap(of: layer.chunk)
                return try startOver(index, of: node, deadline)
            }
        }
        let number = try layers.fill(
            extents, into: plan.top, cuts: plan.cuts, needsChunk: false, session: session, deadline)
        guard number != nil else { return try startOver(index, of: node, deadline) }
        node.state.withLock { state in
            for extent in extents {
                let block = FileBlock(chunk: index, block: extent.block)
                state.noteWritten(block, truncation: plan.top.bounds.truncation)
            }
        }
    }

    /// Returns nil if the chain is unknown.
    private static func plan(
        _ blocks: ArraySlice<FileBlock>, _ top: LayoutChunk, _ state: InodeState
    ) -> Plan? {
        let index = top.chunk.index
        var plan = Plan(
            top: ChunkLayer(top: top, truncation: state.map.truncation),
            cuts: state.map.cuts(of: index), probe: state.writes.probe)
        guard state.map.place(of: index) == .at(top) else { return plan }
        for block in blocks where block.chunk == index {
            switch state.hiddenContent(of: block) {
            case .unknown: return nil
            case .nothing: break
            case .from(let layer): plan.blocks.append((layer, block.blockInChunk))
            }
        }
        return plan
    }

    /// A merge or a truncation has changed the chain. The masters may report that a little later.
    private func startOver(_ chunk: UInt32, of node: OpenInode, _ deadline: Deadline)
        throws(FileError)
    {
        node.state.withLock { $0.forgetChain(of: chunk) }
        try deadline.pause(Limits.retryFirst)
    }
}
