// The position of the masters' log, which chunk servers remember as witnesses (M22).

package import Base

/// From the leader to a chunk server, which attaches its last mark to each report.
package struct LogMark: Message, Listed {
    package static let kind = FrameKind.logMark

    /// Identifies the history: each restore starts a new archive.
    package var archive: ArchiveID
    /// An applied slot, and its log time.
    package var slot: Slot
    package var time: Timestamp

    package init(archive: ArchiveID, slot: Slot, time: Timestamp) {
        (self.archive, self.slot, self.time) = (archive, slot, time)
    }
    package static let fields = Fields(Self.init, Field(\.archive), Field(\.slot), Field(\.time))
}

extension LogMark {
    /// The mark and its CRC, for a file or the payload of a frame.
    package var sealed: [UInt8] {
        var writer = ByteWriter()
        writer.put(self)
        writer.write(Checksum(of: writer.bytes).value)
        return writer.bytes
    }

    package init(sealed bytes: ArraySlice<UInt8>) throws(DecodeError) {
        var reader = ByteReader(bytes)
        self = try reader.get()
        guard bytes.elementsEqual(sealed) else { throw .checksum("log mark") }
    }
}
