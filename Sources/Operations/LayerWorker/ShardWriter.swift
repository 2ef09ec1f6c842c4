// Writes the shards of one stripe as fills, for an encoding or a rebuild.
//
// Invariant: before its first fill, a shard's column names its last record, and the masters then
// confirm the stripe. A later deletion of the shard therefore refuses the fill (V6).

import Base
import Blocks
import ClientData
import ClientMetadata
import ClientSessions

struct ShardWriter {
    private let target: ChunkLayer
    /// The layer in the place that the masters must still need.
    private let confirmed: ChunkLayer
    private let shards: [ChunkLayer]
    private let metadata: MetadataClient
    private let data: DataPath
    /// By position, for the shards that have been written to.
    private var aliveBefore: [Int: RecordNumber] = [:]

    init(_ target: ChunkLayer, confirming: ChunkLayer, _ metadata: MetadataClient, _ data: DataPath)
    {
        (self.target, confirmed, shards) = (target, confirming, target.parts)
        (self.metadata, self.data) = (metadata, data)
    }

    /// `blocks` has the extents for each position. Returns false if the job is outdated.
    mutating func write(_ blocks: [[Extent]], _ deadline: Deadline) throws(FileError) -> Bool {
        let positions = blocks.indices.filter { !blocks[$0].isEmpty }
        let new = positions.filter { aliveBefore[$0] == nil }
        if !new.isEmpty {
            guard let maps = try data.layers.blockMaps(of: new.map { shards[$0] }, deadline),
                try data.layers.stripes.isInUse(confirmed, deadline)
            else { return false }
            for (position, map) in zip(new, maps) { aliveBefore[position] = map.number.next }
        }
        let session = try metadata.masters.session(deadline)
        for position in positions {
            let extents = blocks[position].map { extent in
                var extent = extent
                extent.chunk = shards[position].chunk
                return extent
            }
            let number = try data.layers.fill(
                extents, into: shards[position], needsChunk: true,
                aliveBefore: aliveBefore[position] ?? .none, session: session, deadline)
            guard number != nil else { return false }
        }
        return true
    }

    /// Writes the manifests, and checks that each column has exactly the shard's blocks (E10).
    /// Returns nil if the job is outdated.
    mutating func finish(_ positions: [Int], _ manifest: StripeManifest, _ deadline: Deadline)
        throws(FileError) -> StoredStripe?
    {
        let manifests = shards.indices.map {
            positions.contains($0) ? [manifest.extent(for: $0, in: shards[$0].chunk)] : []
        }
        guard let stripe = target.stripe, try write(manifests, deadline),
            let maps = try data.layers.blockMaps(of: positions.map { shards[$0] }, deadline)
        else { return nil }
        for (position, map) in zip(positions, maps) {
            let expected = manifest.storedRows(in: position) + [Int(StripeManifest.block)]
            guard map.stored.indices.filter({ map.stored[$0] > 0 }) == expected else { return nil }
        }
        let numbers = zip(positions, maps).map { SetNumber(set: shards[$0].set, number: $1.number) }
        return StoredStripe(
            layer: target.chunk, stripe: stripe.id, group: target.set, numbers: numbers)
    }
}
