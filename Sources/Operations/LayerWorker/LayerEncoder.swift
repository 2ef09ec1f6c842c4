// Carries out the jobs of erasure coding: freezes, encodings and rebuilds. No step changes the
// content of any file.
//
// Invariants:
//  1. A damaged block fails an encoding. Only a block that an operator has given up is stored as
//     lost.
//  2. An attempt that fails is cancelled, or else its session ends. Either deletes its shards.

import Base
import Blocks
import ClientData
import ClientMetadata
import ClientSessions
import Logging

struct LayerEncoder: Sendable {
    let metadata: MetadataClient
    let data: DataPath
    let cancellation: Cancellation

    private var deadline: Deadline { Deadline(LayerWorker.stepTimeout, cancellation) }

    func freeze(_ file: InodeID) throws(FileError) -> JobResult {
        do throws(FileError) {
            return try submit(.freezeCold(file))
        } catch {
            guard error == .stale else { throw error }
            return .outdated
        }
    }

    private func submit(_ change: VolumeChange) throws(FileError) -> JobResult {
        try metadata.change(.volume(change), deadline) == .done ? .done : .outdated
    }

    // MARK: Encodings

    /// Errors: io (the layer is damaged or lost), noSpace, interrupted, timedOut.
    func encode(_ layer: ChunkID) throws(FileError) -> JobResult {
        let session = try metadata.masters.session(deadline)
        var isSettled = false
        defer { if !isSettled { session.die() } }
        let begin = Change.volume(.beginEncoding(layer, group: .none))
        guard case .encoding(let source, let target) = try metadata.change(begin, deadline),
            let stripe = target.stripe
        else {
            isSettled = true
            return .outdated
        }
        let result = Result { () throws(FileError) in try encode(source, into: target, stripe) }
        if result != .success(.done) { _ = try submit(.cancelEncoding(layer, stripe.id)) }
        isSettled = true
        return try result.get()
    }

    private func encode(_ source: ChunkLayer, into target: ChunkLayer, _ stripe: Stripe)
        throws(FileError) -> JobResult
    {
        guard let map = try data.layers.blockMaps(of: [source], deadline)?[0] else {
            return .outdated
        }
        // A stripe of holes would hide that the layer is lost. If the layer is empty because it was
        // deleted, its encoding has ended too.
        if map.isEmpty, source.bounds.mustExist { throw .io }
        var encoder = StripeEncoder(source.chunk, stripe)
        var writer = ShardWriter(target, confirming: target, metadata, data)
        while case let wanted = encoder.wantedBlocks, !wanted.isEmpty {
            let stored = wanted.filter { source.visibleBytes(of: $0) > 0 && map.stored[$0] > 0 }
            guard let found = try data.layers.extents(stored, of: source, deadline) else {
                return .outdated
            }
            guard let shards = try? encoder.add(wanted.map { found[$0] }) else {
                clientLog.error("computed wrong parity; check the memory of this host")
                throw .io
            }
            guard try writer.write(shards, deadline) else { return .outdated }
        }
        let all = Array(stripe.columns.indices)
        guard let stored = try writer.finish(all, encoder.manifest, deadline) else {
            return .outdated
        }
        return try submit(.finishEncoding(stored))
    }

    // MARK: Rebuilds

    /// Errors: io (too many shards are damaged or lost), timedOut (too many are unavailable),
    /// noSpace, interrupted.
    func rebuild(_ layer: ChunkLayer, into target: ChunkLayer) throws(FileError) -> JobResult {
        guard let old = layer.stripe, let new = target.stripe else { return .outdated }
        try data.layers.routes.refresh(Set(old.columns + new.columns).sorted(), deadline)
        let positions = new.columns.indices.filter { new.columns[$0] != old.columns[$0] }
        var writer = ShardWriter(target, confirming: layer, metadata, data)
        var manifest: StripeManifest?
        for first in stride(from: 0, to: old.rows, by: StripeEncoder.window) {
            let rows = (first..<old.rows).prefix(StripeEncoder.window)
            var blocks = [[Extent]](repeating: [], count: new.columns.count)
            var sources: ShardBlocks?
            for position in positions {
                switch try recover(rows, in: position, of: layer, known: sources) {
                case nil: return .outdated
                case .failure(.unavailable): throw .timedOut
                // The stripe stays in its group, whose lost columns let the audit name its files.
                case .failure(.damaged), .failure(.givenUp): throw .io
                case .success(let found):
                    (manifest, blocks[position], sources) = (
                        found.manifest, found.blocks, found.sources
                    )
                }
            }
            guard try writer.write(blocks, deadline) else { return .outdated }
        }
        guard let manifest, let stored = try writer.finish(positions, manifest, deadline) else {
            return .outdated
        }
        return try submit(.moveStripe(stored))
    }

    /// If many shards are damaged in different rows, each row may still have k intact ones.
    private func recover(
        _ rows: Range<Int>, in position: Int, of layer: ChunkLayer, known: ShardBlocks? = nil
    ) throws(FileError) -> StripeReader.Recovered? {
        let whole = try data.layers.stripes.recover(
            ShardRead(position: position, rows: rows), of: layer, known: known,
            in: metadata.masters.session(deadline), deadline)
        guard case .failure(let fault)? = whole, fault > .unavailable, rows.count > 1 else {
            return whole
        }
        let middle = rows.lowerBound + rows.count / 2
        let first = try recover(rows.lowerBound..<middle, in: position, of: layer)
        guard case .success(let head)? = first else { return first }
        return try recover(middle..<rows.upperBound, in: position, of: layer)?.map {
            ($0.manifest, head.blocks + $0.blocks, $0.sources)
        }
    }
}
