// The identifiers of the metadata archive, the copy of the masters' log on the chunk servers.

extension InodeID {
    /// The owner of the archive's chunks. No file has slot 0, so no path or permit reaches it (A1).
    package static let archive = InodeID(slot: 0, generation: 0xFF_FFFF)
}

extension ChunkID {
    /// The archive chunk that was allocated at this log time. A counter would repeat if one dump
    /// were loaded twice.
    package init(archivedAt time: Timestamp) {
        self.init(
            inode: .archive, index: UInt32(truncatingIfNeeded: time.nanoseconds >> 32),
            version: UInt32(truncatingIfNeeded: time.nanoseconds))
    }

    package var isArchive: Bool { inode == .archive }
}

/// One archive. A cell starts another one after each restore.
package struct ArchiveID: Hashable, Coded, CustomStringConvertible {
    /// The number of restores that precede the archive.
    package var restores: UInt32
    /// The log time at which the archive was started.
    package var started: Timestamp

    package init(restores: UInt32, started: Timestamp) {
        (self.restores, self.started) = (restores, started)
    }
    package func encode(into writer: inout ByteWriter) { writer.put(restores, started) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(restores: reader.get(), started: reader.get())
    }

    package var description: String { "\(restores)-\(started.nanoseconds / 1_000_000_000)" }
}

/// A point in the history of a cell, across its restores.
package struct HistoryPosition: Hashable, Comparable, Coded {
    package var restores: UInt32
    package var slot: Slot

    package init(restores: UInt32 = 0, slot: Slot = .none) {
        (self.restores, self.slot) = (restores, slot)
    }
    package func encode(into writer: inout ByteWriter) { writer.put(restores, slot) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(restores: reader.get(), slot: reader.get())
    }

    package static func < (left: Self, right: Self) -> Bool {
        (left.restores, left.slot) < (right.restores, right.slot)
    }
}

/// Data that a restore has left on the chunk servers, and that the masters do not know.
package struct Leftovers: Hashable, Listed {
    /// The most entries of each list in one operation.
    package static let limit = 4_096

    package var sets: [SetID]
    /// Chunks of earlier archives, and from log format 5 on also orphaned ones.
    package var chunks: [LayoutChunk]

    package init(sets: [SetID] = [], chunks: [LayoutChunk] = []) {
        (self.sets, self.chunks) = (sets, chunks)
    }
    package static let fields = Fields(Self.init, Field(\.sets), Field(\.chunks))
}

extension LayoutChunk: Coded {}
