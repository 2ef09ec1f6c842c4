// Deletions and truncations of chunks. The masters order a set's primary to log them, until every
// member has applied them (S6).

/// An order to delete chunks that no file refers to.
package struct DropOrder: Hashable, Listed {
    /// A sequence number across all deletions of the cell.
    package var order: UInt64
    package var set: SetID
    /// 1 to `Record.chunksPerDrop`, in ascending order.
    package var chunks: [ChunkID]

    package init(order: UInt64, set: SetID, chunks: [ChunkID]) {
        self.order = order
        self.set = set
        self.chunks = chunks
    }
    package static let fields = Fields(
        Self.init, Field(\.order), Field(\.set), Field(\.chunks, atMost: Record.chunksPerDrop))
}

/// An order to end a file within a chunk: at a truncation, or at the end of a lost client's writes.
package struct CutOrder: Hashable, Listed {
    package var set: SetID
    package var chunk: ChunkID
    package var truncation: UInt32
    /// The offset in the chunk from which data is discarded.
    package var from: UInt32

    package init(set: SetID, chunk: ChunkID, truncation: UInt32, from: UInt32) {
        self.set = set
        self.chunk = chunk
        self.truncation = truncation
        self.from = from
    }
    package static let fields = Fields(
        Self.init, Field(\.set), Field(\.chunk), Field(\.truncation), Field(\.from))
}
