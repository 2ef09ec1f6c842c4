// The leader's commands about the metadata archive.

package import Base

package enum ArchiveStep: Hashable, Coded {
    /// Starts the archive of a cell, or a new one after a restore.
    case start
    /// Adds a chunk. It replaces those of its stream that begin at the same place or later.
    case allocate(ArchivePlace, in: SetID)
    /// The entries after the slot are stored up to the end of the progress.
    case storedLog(after: Slot, ArchiveProgress)
    /// The checkpoint at the end of the progress is stored.
    case storedCheckpoint(ArchiveProgress)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .start: writer.write(1 as UInt8)
        case .allocate(let place, let set): writer.put(tag: 2, place, set)
        case .storedLog(let slot, let progress): writer.put(tag: 3, slot, progress)
        case .storedCheckpoint(let progress): writer.put(tag: 4, progress)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .start
        case 2: self = try .allocate(reader.get(), in: reader.get())
        case 3: self = try .storedLog(after: reader.get(), reader.get())
        case 4: self = .storedCheckpoint(try reader.get())
        case let tag: throw .invalid(field: "archive step", value: UInt64(tag))
        }
    }
}

/// A place in one of the archive's streams: the log, or a checkpoint.
package struct ArchivePlace: Hashable, Coded {
    /// The slot of the checkpoint; none for the log.
    package var checkpoint: Slot
    /// A slot of the log, or the number of a block of the checkpoint.
    package var first: UInt64

    package init(checkpoint: Slot = .none, first: UInt64) {
        (self.checkpoint, self.first) = (checkpoint, first)
    }
    package func encode(into writer: inout ByteWriter) { writer.put(checkpoint, first) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(checkpoint: reader.get(), first: reader.get())
    }

    package var isLog: Bool { checkpoint == .none }
}

package struct ArchiveProgress: Hashable, Coded {
    package var end: Slot
    /// No change after `end` is older than this.
    package var time: Timestamp
    /// The bytes that were written, before compression.
    package var bytes: UInt64
    /// All current loans, so that the next leader respects the same limit.
    package var loans: [ArchiveLoan] = []

    package init(end: Slot, time: Timestamp, bytes: UInt64 = 0) {
        (self.end, self.time, self.bytes) = (end, time, bytes)
    }
    package func encode(into writer: inout ByteWriter) { writer.put(end, time, bytes, loans) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(end: reader.get(), time: reader.get(), bytes: reader.get())
        loans = try reader.get()
    }
}

/// The bytes of a chunk that were written while a member of its set was full (A3).
package struct ArchiveLoan: Hashable, Coded {
    package let chunk: ChunkID
    package let bytes: UInt64

    package init(chunk: ChunkID, bytes: UInt64) { (self.chunk, self.bytes) = (chunk, bytes) }
    package func encode(into writer: inout ByteWriter) { writer.put(chunk, bytes) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(chunk: reader.get(), bytes: reader.get())
    }
}
