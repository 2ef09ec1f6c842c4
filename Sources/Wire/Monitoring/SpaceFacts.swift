// What the leader lacks, and what an operator could free. From protocol version 7 on.

package import Base

package struct SpaceFacts: Hashable, Coded {
    /// Why the leader refuses changes with ENOSPC.
    package enum Shortage: UInt8, CaseIterable, Coded {
        case disk = 1
        case memory
        /// The metadata approaches the largest checkpoint that the format allows.
        case checkpoint
    }
    package var shortage: Shortage?
    /// The totals of all volumes.
    package var snapshotBytes: UInt64 = 0
    package var deletedBytes: UInt64 = 0

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.put(shortage, snapshotBytes, deletedBytes)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (shortage, snapshotBytes, deletedBytes) = try (reader.get(), reader.get(), reader.get())
    }
}
