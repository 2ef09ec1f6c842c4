// Copies inherited blocks into a file's top layer before a part of them is overwritten (V4).
//
// Invariants:
//  1. A fill travels with the write that needs it, or is acknowledged before that write is sent.
//  2. A fill carries the truncation number under which its bytes were inherited. It is never
//     repeated under another one.

import Base
import Blocks
import ClientPure
import ClientSessions
import Platform
import Wire

final class BlockFiller: Sendable {
    /// The number of blocks that are read and written together.
    static let batch = 64

    /// Fills that are to travel with their writes.
    struct Attachments {
        /// More blocks are filled separately, in batches.
        static let most = 16

        fileprivate var truncation: UInt32 = 0
        fileprivate var fills: [FileBlock: OverlayWrite.Fill] = [:]

        func fill(of block: FileBlock, truncation: UInt32) -> OverlayWrite.Fill? {
            truncation == self.truncation ? fills[block] : nil
        }
    }
    private struct Plan {
        let top: ChunkLayer
        let cuts: [Cut]
        let probe: CompressionProbe
        /// No block map has shown that the top layer lacks the blocks.
        let isGuess: Bool
        var blocks: [(layer: ChunkLayer, block: UInt16)] = []

        /// Returns nil if the chain is unknown.
        init?(
            _ wanted: ArraySlice<FileBlock>, _ place: LayoutChunk, _ state: InodeState,
            _ inheritance: (FileBlock) -> FileLayers.Inheritance
        ) {
            let index = place.chunk.index
            top = ChunkLayer(top: place, truncation: state.map.truncation)
            (cuts, probe) = (state.map.cuts(of: index), state.writes.probe)
            isGuess = state.map.layers.unsurveyed[index] != nil
            guard state.map.place(of: index) == .at(place) else { return }
            for block in wanted where block.chunk == index {
                switch inheritance(block) {
                case .unknown: return nil
                case .nothing: break
                case .from(let layer): blocks.append((layer, block.blockInChunk))
                }
            }
        }
        func inFile(_ block: UInt16) -> FileBlock {
            FileBlock(chunk: top.chunk.index, block: block)
        }
    }
    private let files: FileMetadata
    private let layers: Layers
    private let source: BlockSource
    private let routes: SetRoutes

    init(files: FileMetadata, layers: Layers, source: BlockSource, routes: SetRoutes) {
        (self.files, self.layers, self.source, self.routes) = (files, layers, source, routes)
    }

    /// Makes one attempt for those of the dirty blocks that lie in the chunk `top` and need a fill.
    /// The caller then checks them again. Errors: noSpace, io, stale, interrupted, timedOut.
    func fill(
        _ blocks: ArraySlice<FileBlock>, into top: LayoutChunk, of node: OpenInode,
        _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        guard let plan = try plan(blocks, top, of: node, deadline) else { return }
        try send(readForDirtyBlocks(plan, of: node, deadline), plan, of: node, session, deadline)
    }

    /// Like `fill`, but writes nothing. It reads only the blocks that the primary cannot read.
    func prepare(
        _ blocks: ArraySlice<FileBlock>, for top: LayoutChunk, of node: OpenInode,
        _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> Attachments {
        let first = blocks[blocks.startIndex]
        let guess = node.inspect { state -> Attachments? in
            guard state.map.layers.guessesTop(for: first) else { return nil }
            return Attachments(truncation: state.map.truncation, fills: [first: .omitted])
        }
        if let guess { return guess }
        guard var plan = try plan(blocks, top, of: node, deadline) else { return Attachments() }
        var result = Attachments(truncation: plan.top.bounds.truncation)
        let local = localSets(of: plan, node, deadline)
        for (layer, number) in exchange(&plan.blocks, with: []) {
            let (block, place) = (plan.inFile(number), BlockPlace(frozen: layer))
            let read = node.read(of: block, at: place)
            if local.contains(layer.set), let request = source.request(for: read, in: session) {
                result.fills[block] = .layer(length: layer.bounds.length, request)
            } else {
                plan.blocks.append((layer, number))
            }
        }
        for extent in try readForDirtyBlocks(plan, of: node, deadline) {
            result.fills[plan.inFile(extent.block)] = .content(extent)
        }
        return result
    }

    /// Fills the block of a write whose own fill was refused. Returns false if the write is
    /// outdated. Errors as `fill`.
    func fill(for job: WriteJob, in set: SetID, _ deadline: Deadline) throws(FileError) -> Bool {
        let (node, top) = (job.node, LayoutChunk(chunk: job.extent.chunk, set: set))
        while !job.session.isDead {
            try deadline.check()
            let (place, found) = node.inspect { state in
                let plan = Plan([job.block], top, state, state.map.inheritance)
                return (state.map.place(of: job.block.chunk), plan)
            }
            guard place != .unknown, let plan = found else {
                try files.resolveInheritance(job.block.chunk, of: node, deadline)
                continue
            }
            guard place == .at(top), plan.cuts.allSatisfy({ $0.truncation <= job.truncation })
            else { return false }
            if plan.blocks.isEmpty { return true }
            let (extents, damaged) = try read(plan, of: node, deadline)
            guard damaged.isEmpty else { throw .io }
            try send(extents, plan, of: node, job.session, deadline)
        }
        return false
    }

    /// Returns nil if the chain had to be learned first.
    private func plan(
        _ blocks: ArraySlice<FileBlock>, _ top: LayoutChunk, of node: OpenInode,
        _ deadline: Deadline
    ) throws(FileError) -> Plan? {
        let plan = node.inspect { Plan(blocks, top, $0, $0.hiddenContent) }
        if plan == nil { try files.resolveInheritance(top.chunk.index, of: node, deadline) }
        return plan
    }

    /// The sets of a plan's layers that the top layer's primary can read from its own disk. As a
    /// backup, it needs a record number (C13).
    private func localSets(of plan: Plan, _ node: OpenInode, _ deadline: Deadline)
        -> Set<SetID>
    {
        let disk = routes.view(of: plan.top.set)?.configuration.primary
        let heardAt = node.inspect { $0.validity.heardAt }
        func number(of set: SetID) -> RecordNumber? {
            routes.numbers { $0.number(of: set, heard: heardAt) }
        }
        var views: [SetID: SetView] = [:]
        for (layer, _) in plan.blocks { views[layer.set] = routes.view(of: layer.set) }
        views = views.filter { $0.value.locations.contains { $0.disk == disk } }
        let unnumbered = views.filter { $1.configuration.primary != disk && number(of: $0) == nil }
            .keys.sorted()
        if !unnumbered.isEmpty {
            routes.refresh(unnumbered, within: MasterSession.briefTimeout, deadline)
        }
        // A backup learns late of commits, so it often refuses after this client's own writes.
        let readable = views.filter { set, view in
            view.configuration.primary == disk
                || number(of: set).map { $0 == routes.view(of: set)?.number } == true
        }
        return Set(readable.keys)
    }

    /// Like `read`. The dirty bytes of a damaged block are lost.
    private func readForDirtyBlocks(_ plan: Plan, of node: OpenInode, _ deadline: Deadline)
        throws(FileError) -> [Extent]
    {
        let (extents, damaged) = try read(plan, of: node, deadline)
        for block in damaged { node.change { $0.buffer.drop(block, .io) } }
        return extents
    }

    /// Reads the inherited blocks. Returns nothing if the plan is outdated.
    private func read(_ plan: Plan, of node: OpenInode, _ deadline: Deadline) throws(FileError)
        -> (extents: [Extent], damaged: [FileBlock])
    {
        var (extents, damaged, probe) = ([Extent](), [FileBlock](), plan.probe)
        let contents = try layers.read(plan.blocks, deadline) ?? []
        for ((layer, block), content) in zip(plan.blocks, contents) {
            switch content {
            case .content(let bytes):
                extents.append(
                    Layers.extent(bytes, block: block, for: plan.top.chunk, probe: &probe))
            // Another client may have replaced the damaged block.
            case .damaged: if !plan.isGuess { damaged.append(plan.inFile(block)) }
            case .absent: layers.forgetMap(of: layer.chunk)
            }
        }
        if extents.count + damaged.count == plan.blocks.count { return (extents, damaged) }
        try startOver(plan.top.chunk.index, of: node, deadline)
        return ([], [])
    }

    private func send(
        _ extents: [Extent], _ plan: Plan, of node: OpenInode, _ session: ClientSession,
        _ deadline: Deadline
    ) throws(FileError) {
        let number = try layers.fill(
            extents, into: plan.top, cuts: plan.cuts, needsChunk: false, session: session, deadline)
        guard number != nil else { return try startOver(plan.top.chunk.index, of: node, deadline) }
        node.note { state in
            for extent in extents {
                state.noteWritten(plan.inFile(extent.block), truncation: plan.top.bounds.truncation)
            }
        }
    }

    /// A merge or a truncation has changed the chain. The masters may report that a little later.
    private func startOver(_ chunk: UInt32, of node: OpenInode, _ deadline: Deadline)
        throws(FileError)
    {
        node.note { $0.forgetChain(of: chunk) }
        try deadline.pause(Limits.retryFirst)
    }
}
