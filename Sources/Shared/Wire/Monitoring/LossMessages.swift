// The leader's account of lost data, as operators get it (decision 0077).
package import Base

/// A range of a file that cannot be read. It lies within one chunk.
package struct LostRange: Hashable, Coded {
    package enum Kind: UInt8, CaseIterable, Sendable {
        /// It may differ from what was synced, and fails until an operator accepts it.
        case doubtful = 0
        /// No running disk has it.
        case lost = 1
        /// Too many disks of its stripe are down, so a read waits.
        case unavailable = 2
    }

    package static let pathLimit = 4_096

    /// A file in a snapshot has its historical number.
    package var inode: InodeID
    /// One of its paths; empty if it has none within `pathLimit` bytes.
    package var path: [UInt8] = []
    /// The replica set, or the group of a stripe.
    package var set: SetID
    package var offset: UInt64
    package var length: UInt32
    package var kind: Kind
    /// The file is kept as a deleted file, and `path` is its former one.
    package var isDeleted = false

    package init(of inode: InodeID, in set: SetID, offset: UInt64, length: UInt32, _ kind: Kind) {
        (self.inode, self.set, self.offset) = (inode, set, offset)
        (self.length, self.kind) = (length, kind)
    }

    package var end: UInt64 { offset + UInt64(length) }

    package func encode(into writer: inout ByteWriter) {
        writer.put(inode, path, set, offset, length, kind.rawValue | (isDeleted ? 4 : 0))
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        (inode, path) = try (reader.get(), reader.get(atMost: Self.pathLimit))
        (set, offset, length) = try (reader.get(), reader.get(), reader.get())
        let flags = try reader.read(UInt8.self)
        guard let kind = Kind(rawValue: flags & ~4) else {
            throw .invalid(field: "kind of a loss", value: UInt64(flags))
        }
        (self.kind, isDeleted) = (kind, flags & 4 != 0)
    }
}

/// One page of the account.
package struct LossPage: Hashable, Listed {
    package static let limit = 200

    package var ranges: [LostRange]
    /// The cursor of the next page; nil on the last one.
    package var next: UInt64?
    /// The files with a lost or a doubtful range, on all pages.
    package var files: UInt64
    /// An upper bound on the files that the leader has yet to check.
    package var unchecked: UInt64

    package init(
        ranges: [LostRange] = [], next: UInt64? = nil, files: UInt64 = 0, unchecked: UInt64 = 0
    ) {
        (self.ranges, self.next, self.files, self.unchecked) = (ranges, next, files, unchecked)
    }

    /// The page as protocol 8 can express it.
    package var withoutNewKinds: LossPage {
        var page = self
        for index in ranges.indices {
            page.ranges[index].kind = ranges[index].kind == .unavailable ? .doubtful : .lost
            page.ranges[index].isDeleted = false
        }
        return page
    }

    package static let fields = Fields(
        "loss page", Self.init(ranges:next:files:unchecked:),
        Field("ranges", \.ranges, .list(.other("lost range"), atMost: limit)),
        Field("next cursor", \.next, .optional(.integer)), Field("files", \.files, .integer),
        Field("unchecked files", \.unchecked, .integer))
}
