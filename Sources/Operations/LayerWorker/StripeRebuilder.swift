// Writes the shards that a stripe lacks in the replacement of its group.
//
// Invariants:
//  1. Every row that can be decoded is written, whatever happens to the others (E22). A later
//     rebuild can decode from those rows.
//  2. A row is stored as lost only if an operator has given up its sources. Until then, the stripe
//     stays in its group, where a returning disk can complete it.
import Base
import Blocks
import ClientData
import ClientMetadata
import ClientSessions

struct StripeRebuilder {
    private let encoder: LayerEncoder
    private let layer: ChunkLayer
    private let target: ChunkLayer
    /// The stripe with its new columns, which have the rows of earlier attempts.
    private let interim: ChunkLayer
    /// The blocks that were read for the present window.
    private var sources: ShardBlocks?
    /// The worst fault of a row that was left out.
    private var fault: ShardFault?

    private var data: DataPath { encoder.data }
    private var deadline: Deadline { Deadline(LayerWorker.stepTimeout, encoder.cancellation) }

    init(_ layer: ChunkLayer, into target: ChunkLayer, _ encoder: LayerEncoder) {
        var interim = layer
        interim.stripe = target.stripe
        (self.layer, self.target, self.interim, self.encoder) = (layer, target, interim, encoder)
    }

    /// Errors: io (too many shards are damaged), timedOut (too many are unavailable), noSpace,
    /// interrupted.
    mutating func run() throws(FileError) -> JobResult {
        guard let old = layer.stripe, let new = target.stripe else { return .outdated }
        try data.layers.routes.refresh(Set(old.columns + new.columns).sorted(), deadline)
        let positions = new.columns.indices.filter { new.columns[$0] != old.columns[$0] }
        // Each row would wait for the same disks.
        guard min(downCount(in: old), downCount(in: new)) <= old.code.parity else {
            throw .timedOut
        }
        guard let first = positions.first, let manifest = try manifest(at: first),
            let maps = try data.layers.blockMaps(of: positions.map(new.shard), deadline)
        else { return .outdated }
        var writer = ShardWriter(target, confirming: layer, encoder.metadata, data)
        for start in stride(from: 0, to: old.rows, by: StripeEncoder.window) {
            var blocks = [[Extent]](repeating: [], count: new.columns.count)
            sources = nil
            for (position, map) in zip(positions, maps) {
                let missing = manifest.storedRows(in: position).filter {
                    (start..<start + StripeEncoder.window).contains($0) && map.stored[$0] == 0
                }
                guard let found = try recover(missing[...], in: position) else { return .outdated }
                blocks[position] = found
            }
            guard try writer.write(blocks, deadline) else { return .outdated }
        }
        let stored = try writer.finish(positions, manifest, deadline)
        if let fault { throw fault == .unavailable ? .timedOut : .io }
        guard let stored else { return .outdated }
        return try encoder.submit(.moveStripe(stored))
    }

    private func downCount(in stripe: Stripe) -> Int {
        stripe.columns.count { data.layers.routes.view(of: $0)?.locations.first?.isUp != true }
    }

    /// Reads from the stripe's old columns, or else from its new ones.
    private func read(_ rows: Range<Int>, in position: Int) throws(FileError) -> StripeReader
        .Recovered?
    {
        func read(from layer: ChunkLayer) throws(FileError) -> StripeReader.Recovered? {
            try data.layers.stripes.recover(
                ShardRead(position: position, rows: rows), of: layer, known: sources,
                in: encoder.metadata.masters.session(deadline), deadline)
        }
        let first = try read(from: layer)
        guard case .failure(let fault)? = first else { return first }
        // The new columns lack the row in any case, which must not count as damage.
        return try read(from: interim)?.mapError { $0 == .unavailable ? $0 : fault }
    }

    private func manifest(at position: Int) throws(FileError) -> StripeManifest? {
        switch try read(0..<0, in: position) {
        case nil: return nil
        case .success(let found)?: return found.manifest
        case .failure(let fault)?: throw fault == .unavailable ? .timedOut : .io
        }
    }

    /// Returns the rows that can be decoded or are given up, or nil if the job is outdated.
    private mutating func recover(_ rows: ArraySlice<Int>, in position: Int) throws(FileError)
        -> [Extent]?
    {
        guard let first = rows.first, let last = rows.last else { return [] }
        switch try read(first..<last + 1, in: position) {
        case nil: return nil
        case .success(let found)?:
            sources = found.sources
            return found.blocks.filter { rows.contains(Int($0.block)) }
        case .failure where rows.count > 1:
            // Shards that are damaged in different rows may still leave k intact ones in each.
            let half = rows.count / 2
            guard let head = try recover(rows.prefix(half), in: position) else { return nil }
            return try recover(rows.dropFirst(half), in: position).map { head + $0 }
        case .failure(.givenUp)?:
            return [
                Extent(
                    lost: layer.chunk, block: UInt16(first), start: 0, length: UInt32(Limits.block))
            ]
        case .failure(let cause)?:
            fault = max(fault ?? cause, cause)
            return []
        }
    }
}
