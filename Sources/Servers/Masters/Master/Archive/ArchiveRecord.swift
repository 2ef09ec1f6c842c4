// The unit of the metadata archive (FORMATS.md). A record starts at a block boundary, lies
// within one chunk, and describes itself, so that recovery needs nothing from the masters.

import Base
import MasterState

struct ArchiveRecord: Sendable {
    enum Kind: UInt8, CaseIterable, Coded {
        /// A `LogExcerpt`.
        case entries = 1
        /// A block of a checkpoint.
        case block = 2
        /// The `CheckpointPlan`, which completes a checkpoint.
        case plan = 3
        /// Completes a large checkpoint: its root, and its plan without the list of blocks.
        case root = 4
    }

    private static let magic: UInt32 = 0x5241_4C4D  // MLAR
    private static let version: UInt16 = 1

    let archive: ArchiveID
    let place: ArchivePlace
    let kind: Kind
    let content: [UInt8]

    var bytes: [UInt8] {
        var writer = ByteWriter(capacity: content.count + 64)
        writer.put(Self.magic, Self.version, archive, place, kind)
        writer.writeBytes(content)
        return writer.bytes
    }
}

extension ArchiveRecord {
    /// Decodes a record. Throws `truncated` if the record continues beyond `bytes`.
    init(decoding bytes: [UInt8]) throws(DecodeError) {
        var reader = ByteReader(bytes)
        let (magic, version) = (try reader.read(UInt32.self), try reader.read(UInt16.self))
        guard magic == Self.magic, version == Self.version else {
            throw .version("archive", found: UInt64(version))
        }
        try self.init(
            archive: reader.get(), place: reader.get(), kind: reader.get(),
            content: Array(reader.readBytes(bound: Limits.checkpointBlock)))
        try reader.finish()
        guard place.first < 1 << 62 else { throw .invalid(field: "place", value: place.first) }
    }
}
