// Carries out the freezes and the encodings of erasure coding. No step changes the content of any
// file.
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

    func submit(_ change: VolumeChange) throws(FileError) -> JobResult {
        try metadata.change(.volume(change), deadline) == .done ? .done : .outdated
    }

    // MARK: Encodings

    /// Errors: io (the layer is damaged or lost), noSpace, interrupted, timedOut.
    /// The stripe also gets the `inherited` blocks, each from its lower layer.
    func encode(_ layer: ChunkID, inheriting inherited: [Int: ChunkLayer] = [:]) throws(FileError)
        -> JobResult
    {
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
        let result = Result { () throws(FileError) in
            try encode(source, inherited, into: target, stripe)
        }
        if result != .success(.done) { _ = try submit(.cancelEncoding(layer, stripe.id)) }
        isSettled = true
        return try result.get()
    }

    private func encode(
        _ source: ChunkLayer, _ inherited: [Int: ChunkLayer], into target: ChunkLayer,
        _ stripe: Stripe
    )
        throws(FileError) -> JobResult
    {
        guard let map = try data.layers.blockMaps(of: [source], deadline)?[0] else {
            return .outdated
        }
        // If the layer is empty because it was deleted, its encoding has ended too.
        func origin(of block: Int) -> ChunkLayer? {
            source.visibleBytes(of: block) == 0
                ? nil : map.stored[block] > 0 ? source : inherited[block]
        }
        var encoder = StripeEncoder(source.chunk, stripe)
        var writer = ShardWriter(target, confirming: target, metadata, data)
        while case let wanted = encoder.wantedBlocks, !wanted.isEmpty {
            var found: [Int: Extent] = [:]
            var rest = wanted.filter { origin(of: $0) != nil }
            while let layer = rest.first.flatMap(origin) {
                let own = rest.filter { origin(of: $0) == layer }
                guard let extents = try data.layers.extents(own, of: layer, deadline) else {
                    return .outdated
                }
                found.merge(extents) { $1 }
                rest.removeAll(where: own.contains)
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

}
