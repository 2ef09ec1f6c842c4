// The layers of a chunk. A snapshot or a clone freezes a file's chunks, and later writes go to a
// new chunk on top. A block lies wholly in the topmost layer that has any of it (V4).

/// How to read one layer of a chain.
package struct LayerBounds: Hashable, Coded {
    /// The truncation number for requests.
    package var truncation: UInt32
    /// Bytes of the chunk from this offset on read as zeros.
    package var length: UInt32
    /// False for the top layer of a live file, which writers can change.
    package var isFrozen: Bool
    package init(truncation: UInt32, length: UInt32, isFrozen: Bool) {
        (self.truncation, self.length, self.isFrozen) = (truncation, length, isFrozen)
    }

    /// Protocol 8 has a flag at the end, which is now unused.
    package func encode(into writer: inout ByteWriter) {
        writer.put(truncation, length, isFrozen, false)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(truncation: reader.get(), length: reader.get(), isFrozen: reader.get())
        _ = try reader.readBool()
    }
}

package struct ChunkLayer: Hashable, Coded {
    package var chunk: ChunkID
    /// The replica set, or the group of a coded layer.
    package var set: SetID
    package var bounds: LayerBounds
    /// Nil for a layer in replicas.
    package var stripe: Stripe?

    package init(chunk: ChunkID, set: SetID, bounds: LayerBounds) {
        (self.chunk, self.set, self.bounds) = (chunk, set, bounds)
    }
    /// The top layer of a live file with this truncation number.
    package init(top place: LayoutChunk, truncation: UInt32) {
        let bounds = LayerBounds(
            truncation: truncation, length: UInt32(Limits.chunk), isFrozen: false)
        self.init(chunk: place.chunk, set: place.set, bounds: bounds)
    }

    package var place: LayoutChunk { LayoutChunk(chunk: chunk, set: set) }

    /// The stored chunks: the layer itself, or its shards.
    package var parts: [ChunkLayer] { stripe.map { $0.columns.indices.map($0.shard) } ?? [self] }

    /// The number of bytes of a block that are within the layer's length.
    package func visibleBytes(of block: Int) -> Int {
        max(0, min(Limits.block, Int(bounds.length) - block * Limits.block))
    }
    /// Removes the bytes beyond the layer's length from the pieces of a reply.
    package func clip(_ pieces: [Piece]) -> [Piece] {
        pieces.compactMap { piece in
            let room = visibleBytes(of: Int(piece.extent.block)) - Int(piece.extent.start)
            guard room > 0 else { return nil }
            return Piece(extent: piece.extent, visible: min(piece.visible, UInt32(room)))
        }
    }

    /// The set 0 marks a coded layer. A cell with codes has no peer that would misread it.
    package func encode(into writer: inout ByteWriter) {
        guard let stripe else { return writer.put(chunk, set, bounds) }
        writer.put(chunk, SetID.none, bounds, set, stripe)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(chunk: reader.get(), set: reader.get(), bounds: reader.get())
        if set == .none { (set, stripe) = try (reader.get(), Stripe(from: &reader)) }
    }
}

/// All layers of one chunk of a file, as of one moment.
package struct ChunkChain: Hashable, Coded {
    /// The layout lists the top layer, if the chunk has one, and the sets of as many layers as fit.
    package var layout: Layout
    /// The frozen layers, newest first.
    package var frozen: [ChunkLayer]

    package init(layout: Layout, frozen: [ChunkLayer]) {
        (self.layout, self.frozen) = (layout, frozen)
    }
    package var top: ChunkLayer? {
        layout.chunks.first.map { ChunkLayer(top: $0, truncation: layout.truncation) }
    }
    /// The top layer, if there is one, and the frozen ones.
    package var layers: [ChunkLayer] { (top.map { [$0] } ?? []) + frozen }

    package func encode(into writer: inout ByteWriter) { writer.put(layout, frozen) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(layout: try reader.get(), frozen: try reader.get())
    }
}

/// Background work on layers. A job changes no content, so it can be repeated at any time.
package enum LayerJob: Hashable, Coded {
    /// Only the preceding layer refers to each layer but the first. `next` follows the last one.
    case merge([ChunkLayer], next: ChunkID?)
    /// Copies all inherited blocks of a file's chunk into its top layer.
    case flatten(InodeID, index: UInt32)
    /// Freezes a cold file, of which this chunk can become a stripe.
    case freeze(InodeID, index: UInt32)
    /// Stores a frozen layer as a stripe.
    case encode(ChunkID)
    /// Writes the shards that a stripe lacks in the replacement of its group.
    case rebuild(ChunkLayer, into: ChunkLayer)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .merge(let layers, let next): writer.put(tag: 1, layers, next)
        case .flatten(let inode, let index): writer.put(tag: 2, inode, index)
        case .freeze(let inode, let index): writer.put(tag: 3, inode, index)
        case .encode(let layer): writer.put(tag: 4, layer)
        case .rebuild(let layer, let target): writer.put(tag: 5, layer, target)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .merge(reader.get(), next: reader.get())
        case 2: self = try .flatten(reader.get(), index: reader.get())
        case 3: self = try .freeze(reader.get(), index: reader.get())
        case 4: self = try .encode(reader.get())
        case 5: self = try .rebuild(reader.get(), into: reader.get())
        case let tag: throw .invalid(field: "layer job", value: UInt64(tag))
        }
    }
}

/// A compare-and-set on a chain: if `target` is followed by exactly `skipped` and then `next`, it
/// is followed by `next` from now on.
package struct LayerBypass: Hashable, Listed {
    package var target: ChunkID
    package var skipped: [ChunkID]
    package var next: ChunkID?
    /// The last record of the copied blocks, which a backup needs before it may answer (C13).
    package var number: SetNumber
    /// The `sum` of the stripes that the worker has read for the skipped layers (E12).
    /// `VolumeChange` encodes it.
    package var stripe = StripeID.none

    package init(target: ChunkID, skipped: [ChunkID], next: ChunkID?, number: SetNumber) {
        (self.target, self.skipped, self.next, self.number) = (target, skipped, next, number)
    }

    package static let fields = Fields(
        Self.init, Field(\.target), Field(\.skipped), Field(\.next), Field(\.number))
}

extension LayerJob {
    /// Whether a worker reports a failure of the job, so that the leader repeats it soon.
    package var concernsStripe: Bool {
        switch self {
        case .freeze, .encode, .rebuild: true
        case .merge, .flatten: false
        }
    }
}
