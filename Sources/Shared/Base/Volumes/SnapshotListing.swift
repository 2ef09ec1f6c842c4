// The directories of a snapshot, in the form in which a client caches them (V22).

/// An entry with all that a client needs to look it up, open it and begin to read it.
package struct SnapshotEntry: Hashable, Coded {
    package var cookie: UInt64
    package var name: [UInt8]
    package var attributes: Attributes
    /// The topmost layer of a file's first chunk.
    package var top: ChunkLayer?
    /// The target of a symbolic link.
    package var target: [UInt8] = []
    package var hasExtendedAttributes = false

    package init(cookie: UInt64, name: [UInt8], attributes: Attributes) {
        (self.cookie, self.name, self.attributes) = (cookie, name, attributes)
    }
    /// An upper bound of its encoded size.
    package var weight: Int { 256 + name.count + target.count }

    package func encode(into writer: inout ByteWriter) {
        writer.put(cookie, name, attributes, top, target, hasExtendedAttributes)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(cookie: reader.get(), name: reader.get(), attributes: reader.get())
        (top, target, hasExtendedAttributes) = try (reader.get(), reader.get(), reader.get())
    }
}

/// Consecutive entries of a directory.
package struct SnapshotListing: Hashable, Coded {
    package var directory: InodeID
    /// The cookie that the entries follow; 0 at the start of the directory.
    package var after: UInt64
    package var entries: [SnapshotEntry]
    package var atEnd: Bool

    package init(directory: InodeID, after: UInt64, entries: [SnapshotEntry], atEnd: Bool) {
        (self.directory, self.after) = (directory, after)
        (self.entries, self.atEnd) = (entries, atEnd)
    }
    package var weight: Int { entries.reduce(64) { $0 + $1.weight } }

    package func encode(into writer: inout ByteWriter) {
        writer.put(directory, after, entries, atEnd)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            directory: reader.get(), after: reader.get(), entries: reader.get(),
            atEnd: reader.get())
    }
}
