// What the metadata expects of each stored chunk, for the leader's inquiries (L1).
package import Base

package struct RecordedChunk: Sendable {
    package let place: LayoutChunk
    /// The bytes of the chunk that lie within its file.
    package let length: UInt32
    package let truncation: UInt32
    /// The chunk must have content.
    package let isWritten: Bool
    /// A frozen layer on top of another one. It is rarely empty.
    package var isOverlay = false
    /// A truncation has yet to reach the chunk.
    package var isBeingCut = false
    /// No client wrote to the chunk before the first time, or after the second.
    package var born = Timestamp.zero
    package var lastWrite = Timestamp.latest
}

/// A position in a pass over all chunks. The writable ones come first, so that a pass finds a chunk
/// that is frozen meanwhile.
package enum ChunkCursor: Sendable {
    case writable(slot: Int, index: UInt32)
    case frozen(ChunkID)
    case end

    package static let start = ChunkCursor.writable(slot: 1, index: 0)
}

extension FileTree {
    /// The most chunks of one file that a step of a pass returns.
    private static let chunksPerStep: UInt32 = 256

    /// Whether a file, a snapshot or a stripe needs the chunk.
    package func isInUse(_ place: LayoutChunk) -> Bool {
        let chunk = place.chunk
        guard !chunk.isShard else { return stripes.needs(place) }
        return layers.frozen.contains(chunk) || top(of: chunk.inode, chunk.index)?.chunk == chunk
    }

    /// Nil for a chunk that is not in use, and for a shard.
    package func recordedChunk(_ place: LayoutChunk) -> RecordedChunk? {
        if let layer = layers.frozen[place.chunk] {
            return layer.set == place.set ? recorded(layer) : nil
        }
        guard top(of: place.chunk.inode, place.chunk.index) == place else { return nil }
        return recorded(place, inodes[Int(place.chunk.inode.slot)])
    }

    /// Makes one step of a pass, and returns the chunks with content that `isWanted` selects.
    package func nextChunks(_ cursor: inout ChunkCursor, where isWanted: (LayoutChunk) -> Bool)
        -> [RecordedChunk]
    {
        switch cursor {
        case .writable(let slot, let first) where slot <= inodes.lastSlot:
            let (record, end) = (inodes[slot], first + Self.chunksPerStep)
            cursor = .writable(slot: slot + 1, index: 0)
            guard record.kind == .file, record.size > 0 else { return [] }
            if chunkLength(end, size: record.size) > 0 {
                cursor = .writable(slot: slot, index: end)
            }
            return layout(slot, first: first, count: Self.chunksPerStep).chunks.filter(isWanted)
                .map { recorded($0, record) }.filter { $0.length > 0 }
        case .writable:
            cursor = .frozen(ChunkID(inode: InodeID(rawValue: 0), index: 0, version: 0))
            return []
        case .frozen(let key):
            var rest = layers.frozen.elements(from: key)
            let found = rest.next()
            cursor = rest.next().map { .frozen($0.key) } ?? .end
            guard let found else { return [] }
            return layer(found, length: found.length).parts.map(\.place).filter(isWanted).map {
                found.stripe == .none
                    ? recorded(found)
                    : RecordedChunk(
                        place: $0, length: 0, truncation: 0, isWritten: true)
            }
        case .end: return []
        }
    }

    private func recorded(_ place: LayoutChunk, _ record: InodeRecord) -> RecordedChunk {
        let (chunk, file) = (record.freezing(place), place.chunk.inode)
        let isWritten = chunk.isWritten && layers.reference(of: file, place.chunk.index) == nil
        return RecordedChunk(
            place: place, length: chunk.length, truncation: record.truncation, isWritten: isWritten,
            isBeingCut: chunks.cuts.contains(file), born: record.born,
            lastWrite: record.changed)
    }

    private func recorded(_ layer: FrozenChunk) -> RecordedChunk {
        var chunk = RecordedChunk(
            place: LayoutChunk(chunk: layer.key, set: layer.set), length: layer.length,
            truncation: layer.truncation, isWritten: layer.isWritten && layer.parent == nil,
            isOverlay: layer.parent != nil)
        if let record = oldestRecord(containing: layer.key) {
            (chunk.born, chunk.lastWrite) = (record.born, record.changed)
        }
        return chunk
    }

    /// The layer's file as of the first snapshot that has the layer, or else the live file.
    private func oldestRecord(containing layer: ChunkID) -> InodeRecord? {
        let file = layer.inode
        let rows = history.contents.elements(from: RowKey(file, RowKey.content, .none))
        for row in rows.prefix(while: { $0.key.subject == file }) {
            let link = layers.reference(of: file, layer.index, through: row.key.through)
            guard layers.chain(from: link).contains(where: { $0.chunk.key == layer }),
                let version = try? SnapshotView(row.owner, of: self).version(file)
            else { continue }
            return version.record
        }
        return inodes.find(file).map { inodes[$0] }
    }
}
