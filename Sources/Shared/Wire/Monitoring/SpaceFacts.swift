// What the leader lacks, and what an operator could free.

package import Base

package struct SpaceFacts: Hashable, Coded {
    /// Why the leader refuses changes with ENOSPC.
    package enum Shortage: UInt8, CaseIterable, Coded {
        case disk = 1
        case memory
        /// The metadata approaches the largest checkpoint that the format allows.
        case checkpoint
    }
    /// A volume and its metadata.
    package struct Holder: Hashable, Listed {
        package static let limit = 16

        package var path: [UInt8]
        package var metadata: VolumeMetadata

        package init(path: [UInt8], metadata: VolumeMetadata) {
            (self.path, self.metadata) = (path, metadata)
        }
        package static let fields = Fields(Self.init, Field(\.path), Field(\.metadata))
    }
    package var shortage: Shortage?
    /// The shortage that the metadata approaches, before anything is refused.
    package var warning: Shortage?
    /// The volumes with the most metadata, largest first. Empty unless the masters are short.
    package var largest: [Holder] = []
    /// The volumes that are near their metadata limits, those with the least room first.
    package var limited: [Holder] = []
    /// The totals of all volumes.
    package var snapshotBytes: UInt64 = 0
    package var deletedBytes: UInt64 = 0

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.put(shortage, snapshotBytes, deletedBytes, warning, largest, limited)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (shortage, snapshotBytes, deletedBytes) = try (reader.get(), reader.get(), reader.get())
        (warning, largest) = try (reader.get(), reader.get(atMost: Holder.limit))
        limited = try reader.get(atMost: Holder.limit)
    }
}
