// What the masters have a set's primary log about chunks, until every member has it (S6).

/// Chunks that no file has any more, to be dropped from a set.
package struct DropOrder: Hashable, Coded {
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
    /// Order, set, chunks.
    package func encode(into writer: inout ByteWriter) {
        writer.write(order)
        writer.write(set)
        writer.writeList(chunks) { $0.write($1) }
    }
    /// Reads what `encode` wrote.
    package init(from reader: inout ByteReader) throws(DecodeError) {
        order = try reader.read()
        set = try reader.read()
        chunks = try reader.readList(bound: Record.chunksPerDrop) { (reader) throws(DecodeError) in
            try reader.readChunk()
        }
    }
}

/// The end of a file within a chunk: where it was cut, or up to where a client that is gone wrote
/// it.
package struct CutOrder: Hashable, Coded {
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
    /// All fields in order.
    package func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(chunk)
        writer.write(truncation)
        writer.write(from)
    }
    /// Reads what `encode` wrote.
    package init(from reader: inout ByteReader) throws(DecodeError) {
        set = try reader.read()
        chunk = try reader.readChunk()
        truncation = try reader.read()
        from = try reader.read()
    }
}
