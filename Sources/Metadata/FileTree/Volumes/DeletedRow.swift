// The masters' record of one removed name (V11).

import Base

struct DeletedRow: Keyed, Coded {
    /// What rows contain from log format 4 on.
    struct Details: Coded {
        /// Keys and mounts below this depth reach no deleted files.
        static let depth = 64

        var origin = DeletedOrigin()
        /// The directories that contained the name when it was removed, outermost first.
        var directories: [InodeID] = []
        /// The number of those directories from which only root could list the name.
        var closed: UInt8 = 0
        /// The mtime of a file that could still be changed through another name.
        var sharedModified: Timestamp?
        var owner: UInt32 = 0
        /// The allocated bytes of the file. Only one of its rows counts them.
        var stored: UInt64 = 0
        /// The directory that was last restored from this row.
        var successor: InodeID?

        init() {}
        func encode(into writer: inout ByteWriter) {
            writer.put(origin, directories, closed, sharedModified, owner, stored, successor)
        }
        init(from reader: inout ByteReader) throws(DecodeError) {
            (origin, directories, closed) = try (reader.get(), reader.get(), reader.get())
            (sharedModified, owner) = try (reader.get(), reader.get())
            (stored, successor) = try (reader.get(), reader.get())
        }
    }

    var key: DeletedKey
    var time: Timestamp
    var place: NamePlace
    var inode: InodeID
    /// The size of the file, if this was its last link.
    var bytes: UInt64 = 0
    /// One element for a directory or a restored file, otherwise none.
    var copy: [InodeVersion] = []
    /// The row keeps nothing any more. It marks the progress of a restore, and provides the paths
    /// of a directory's former entries.
    var isRestored = false
    var details: Details?

    var usage: VolumeUsage { isRestored ? .zero : VolumeUsage(bytes: bytes, files: 1) }
    var isDirectory: Bool { copy.first?.record.kind == .directory }
    var isRestoredFile: Bool { isRestored && !isDirectory }

    init(key: DeletedKey, time: Timestamp, place: NamePlace, inode: InodeID) {
        (self.key, self.time, self.place, self.inode) = (key, time, place, inode)
    }
    func encode(into writer: inout ByteWriter) {
        let flags: UInt8 = (isRestored ? 1 : 0) | (details == nil ? 0 : 2)
        writer.put(key, time, place, inode, bytes, copy, flags)
        details?.encode(into: &writer)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            key: reader.get(), time: reader.get(), place: reader.get(), inode: reader.get())
        (bytes, copy) = try (reader.get(), reader.get())
        let flags = try reader.read(UInt8.self)
        guard flags < 4 else {
            throw .invalid(field: "flags of a deleted name", value: UInt64(flags))
        }
        isRestored = flags & 1 != 0
        if flags & 2 != 0 { details = try Details(from: &reader) }
    }
}
