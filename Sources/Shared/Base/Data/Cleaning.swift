// The write statistics of a disk's log: new records, and the work of cleaning and compaction.

/// The counts start with the process. Sizes are in bytes of the log.
package struct CleaningReport: Hashable, Coded {
    /// The size of new records.
    package var appended: UInt64 = 0
    /// The size of live records that the cleaner has moved.
    package var moved: UInt64 = 0
    /// The segments that the cleaner has freed.
    package var segments: UInt64 = 0
    /// The blocks that the primary of their set has compacted. These also count as new records.
    package var folded: UInt64 = 0

    package init() {}
    package func encode(into writer: inout ByteWriter) {
        writer.put(appended, moved, segments, folded)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (appended, moved, segments) = try (reader.get(), reader.get(), reader.get())
        folded = try reader.get()
    }
}
