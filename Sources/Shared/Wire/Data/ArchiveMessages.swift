// The messages of the metadata archive (decision 0054).

package import Base

/// Blocks of one archive chunk, from the leader to the primary of a set. A `WriteReply` answers it.
/// A block's content never changes, so the request can be repeated.
package struct ArchiveWrite: Message {
    package static let kind = FrameKind.archiveWrite
    /// The most blocks in one write, and in the reply to one read.
    package static let blocks = Limits.frameData / Limits.block

    package var set: SetID
    package var epoch: Epoch
    package var extents: [Extent]

    package init(set: SetID, epoch: Epoch, extents: [Extent]) {
        (self.set, self.epoch, self.extents) = (set, epoch, extents)
    }
    package var payloads: [ArraySlice<UInt8>] { extents.map(\.payload) }
    package func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(epoch)
        writer.writeList(extents) { $1.encodeHeader(into: &$0) }
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        try self.init(set: reader.read(), epoch: reader.read(), extents: reader.blocks(&payload))
    }
}

/// A request to one disk. It needs the cell key, but no master, epoch or lease (A1, A2).
package enum ArchiveQuery: Message {
    package static let kind = FrameKind.archiveQuery

    /// -> listing
    case list
    /// -> blocks
    case read(LayoutChunk, block: UInt16)
    /// One page of all chunks, from a cursor on. -> chunks
    case chunks(from: UInt32)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .list: writer.write(1 as UInt8)
        case .read(let place, let block): writer.put(tag: 2, place, block)
        case .chunks(let cursor): writer.put(tag: 3, cursor)
        }
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .list
        case 2: self = try .read(reader.get(), block: reader.get())
        case 3: self = try .chunks(from: reader.get())
        case let tag: throw .invalid(field: "archive query", value: UInt64(tag))
        }
    }
}

/// The archive chunks on one disk.
package struct ArchiveListing: Hashable, Listed {
    /// The most chunks that fit into a frame.
    package static let limit = 32_768

    package var disk: DiskID
    /// The number of further disks of this process, which listen on the following ports.
    package var laterDisks: UInt8
    /// The highest set on the disk. It reveals a restore that has not written an archive.
    package var lastSet: SetID
    package var chunks: [LayoutChunk]

    /// Keeps the last `limit` chunks.
    package init(disk: DiskID, laterDisks: UInt8, lastSet: SetID, chunks: [LayoutChunk]) {
        (self.disk, self.laterDisks, self.lastSet) = (disk, laterDisks, lastSet)
        self.chunks = chunks.suffix(Self.limit)
    }
    package static let fields = Fields(
        Self.init, Field(\.disk), Field(\.laterDisks), Field(\.lastSet), Field(\.chunks))
}

package enum ArchiveReply: Message {
    package static let kind = FrameKind.archiveReply

    case listing(ArchiveListing)
    /// Consecutive blocks from the requested one on. Empty if the disk does not have that block.
    case blocks([Extent])
    case refused(ChunkStatus)
    case chunks([LayoutChunk], next: UInt32?)

    package var payloads: [ArraySlice<UInt8>] {
        if case .blocks(let extents) = self { extents.map(\.payload) } else { [] }
    }
    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .listing(let listing): writer.put(tag: 1, listing)
        case .blocks(let extents):
            writer.write(2 as UInt8)
            writer.writeList(extents) { $1.encodeHeader(into: &$0) }
        case .refused(let status): writer.put(tag: 3, status.rawValue)
        case .chunks(let chunks, let next): writer.put(tag: 4, chunks, next)
        }
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .listing(try reader.get())
        case 2: self = .blocks(try reader.blocks(&payload))
        case 3: self = .refused(try ChunkStatus(from: &reader))
        case 4: self = try .chunks(reader.get(atMost: Leftovers.limit), next: reader.get())
        case let tag: throw .invalid(field: "archive reply", value: UInt64(tag))
        }
    }
}

/// The reply to `CellQuery.archive`.
package struct ArchiveStatus: Hashable, Listed {
    /// Nil until the archive has started.
    package var id: ArchiveID?
    /// The last archived slot; none until the first checkpoint is complete.
    package var through: Slot
    /// The age of the oldest change that is not archived.
    package var lagSeconds: UInt32
    /// The position of the dump that the cell was last restored from.
    package var restoredFrom: HistoryPosition?

    package init(
        id: ArchiveID? = nil, through: Slot = .none, lagSeconds: UInt32 = 0,
        restoredFrom: HistoryPosition? = nil
    ) {
        (self.id, self.through) = (id, through)
        (self.lagSeconds, self.restoredFrom) = (lagSeconds, restoredFrom)
    }
    package static let fields = Fields(
        Self.init, Field(\.id), Field(\.through), Field(\.lagSeconds), Field(\.restoredFrom))

    /// Whether the lag is worth a health warning.
    package var isBehind: Bool { lagSeconds >= 60 }
}

extension ByteReader {
    fileprivate mutating func blocks(_ payload: inout ByteReader) throws(DecodeError) -> [Extent] {
        try readList(bound: ArchiveWrite.blocks) { (reader) throws(DecodeError) in
            try Extent(from: &reader, payload: &payload)
        }
    }
}
