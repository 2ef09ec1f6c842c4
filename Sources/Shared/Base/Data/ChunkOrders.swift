// What the masters have a set's primary log about chunks, until every member has it (S6).

/// Chunks that no file has any more, to be dropped from a set.
package struct DropOrder: Hashable, Listed {
    /// Numbers the drops of the whole cell.
    package var order: UInt64
    package var set: SetID
    /// 1 to `Record.chunksPerDrop`, in ascending order.
    package var chunks: [ChunkID]

    /// All fields at once.
    package init(order: UInt64, set: SetID, chunks: [ChunkID]) {
        self.order = order
        self.set = set
        self.chunks = chunks
    }
    package static let fields = Fields(
        Self.init, Field(\.order), Field(\.set), Field(\.chunks, atMost: Record.chunksPerDrop))
}

/// The end of a file within a chunk: where it was cut, or up to where a client that is gone wrote
/// it.
package struct CutOrder: Hashable, Listed {
    package var set: SetID
    package var chunk: ChunkID
    package var truncation: UInt32
    /// Offset in the chunk from which nothing is of the file.
    package var from: UInt32

    /// All fields at once.
    package init(set: SetID, chunk: ChunkID, truncation: UInt32, from: UInt32) {
        self.set = set
        self.chunk = chunk
        self.truncation = truncation
        self.from = from
    }
    package static let fields = Fields(
        Self.init, Field(\.set), Field(\.chunk), Field(\.truncation), Field(\.from))
}
