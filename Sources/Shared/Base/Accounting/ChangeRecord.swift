// The history of changes as its readers see it (H1 to H5).

/// The bounds of a volume's history of changes.
package struct ChangeRetention: Hashable, Coded {
    package var seconds: UInt32
    package var bytes: UInt64

    package init(seconds: UInt32, bytes: UInt64) { (self.seconds, self.bytes) = (seconds, bytes) }

    package static let standard = ChangeRetention(seconds: 90 * 86_400, bytes: 64 << 20)
    package static let off = ChangeRetention(seconds: 0, bytes: 0)
    /// The upper bound also limits all histories of a cell together.
    package static let sizes: ClosedRange<UInt64> = (1 << 20)...(1 << 30)

    package var isOn: Bool { seconds > 0 }
    package var isValid: Bool { isOn ? Self.sizes.contains(bytes) : bytes == 0 }

    package func encode(into writer: inout ByteWriter) { writer.put(seconds, bytes) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(seconds: reader.get(), bytes: reader.get())
    }
}

/// A position in the changes of a cell. All volumes share one sequence of numbers.
package struct ChangePosition: Hashable, Listed {
    /// Differs between cells, and between the restores of a cell's metadata.
    package var sequence: UInt64
    /// The number of the last change before the position.
    package var number: UInt64

    package init(sequence: UInt64, number: UInt64) {
        (self.sequence, self.number) = (sequence, number)
    }
    package static let fields = Fields(Self.init, Field(\.sequence), Field(\.number))
}

package struct ChangeRecord: Hashable, Coded {
    package enum Kind: UInt8, CaseIterable, Coded {
        /// A new name, also for an existing file.
        case created = 1
        case written, moved, exchanged, removed, permissions

        package var hasSource: Bool { self == .moved || self == .exchanged }
    }
    /// Who has made a change. Empty texts are unknown.
    package struct Origin: Hashable, Listed {
        package var user: UInt32?
        package var program: [UInt8]
        package var host: [UInt8]
        /// The name of the client key; empty for the cell key.
        package var key: String
        /// The label of the session.
        package var client: String

        package init(
            user: UInt32? = nil, program: [UInt8] = [], host: [UInt8] = [], key: String = "",
            client: String = ""
        ) {
            (self.user, self.program, self.host) = (user, program, host)
            (self.key, self.client) = (key, client)
        }
        package static let fields = Fields(
            Self.init, Field(\.user), Field(\.program), Field(\.host), Field(\.key), Field(\.client)
        )
    }
    /// The mode and the owners after a change of permissions.
    package struct Permissions: Hashable, Coded {
        package var mode: UInt16
        package var user: UInt32
        package var group: UInt32

        package init(mode: UInt16, user: UInt32, group: UInt32) {
            (self.mode, self.user, self.group) = (mode, user, group)
        }
        package func encode(into writer: inout ByteWriter) {
            writer.write(mode)
            writer.writeVarint(UInt64(user))
            writer.writeVarint(UInt64(group))
        }
        package init(from reader: inout ByteReader) throws(DecodeError) {
            try self.init(
                mode: reader.read(), user: UInt32(truncatingIfNeeded: reader.readVarint()),
                group: UInt32(truncatingIfNeeded: reader.readVarint()))
        }
    }

    package var number: UInt64
    package var time: Timestamp
    package var kind: Kind
    package var inode: InodeID
    package var fileKind: FileKind
    /// Relative to the reader's base. One of the two paths of a move is nil if the reader may not
    /// see it.
    package var path: [UInt8]?
    package var source: [UInt8]?
    /// A path was too long, and has "…" in place of some directories.
    package var isAbridged = false
    package var permissions: Permissions?
    package var origin = Origin()

    package init(number: UInt64, time: Timestamp, _ kind: Kind, _ inode: InodeID, _ type: FileKind)
    {
        (self.number, self.time, self.kind) = (number, time, kind)
        (self.inode, fileKind) = (inode, type)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(number, time, kind, inode, fileKind.rawValue, path, source, isAbridged)
        writer.put(permissions, origin)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            number: reader.get(), time: reader.get(), reader.get(), reader.get(),
            FileKind(from: &reader))
        (path, source, isAbridged) = try (reader.get(), reader.get(), reader.get())
        (permissions, origin) = try (reader.get(), reader.get())
    }
}

/// Where the changes at or below a path begin.
package struct ChangeStart: Hashable, Listed {
    package var position: ChangePosition
    /// The number of the cell's last change.
    package var last: UInt64
    /// As in `ChangePage`.
    package var dropped: UInt64
    /// When the requested time begins before the history: the time from which that is complete.
    package var completeSince: Timestamp?
    /// The number of volumes at or below the path that keep a history.
    package var volumes: UInt32
    /// The first paths that have none: the requested one, or volumes below it.
    package var unrecorded: [[UInt8]]

    package init(
        position: ChangePosition, last: UInt64, dropped: UInt64 = 0,
        completeSince: Timestamp? = nil, volumes: UInt32 = 0, unrecorded: [[UInt8]] = []
    ) {
        (self.position, self.last, self.dropped) = (position, last, dropped)
        (self.completeSince, self.volumes, self.unrecorded) = (completeSince, volumes, unrecorded)
    }
    package static let fields = Fields(
        Self.init, Field(\.position), Field(\.last), Field(\.dropped), Field(\.completeSince),
        Field(\.volumes), Field(\.unrecorded))
}

package struct ChangePage: Hashable, Listed {
    /// In ascending order. A page may be empty although more changes follow.
    package var records: [ChangeRecord]
    /// The page covers the changes up to this number.
    package var through: UInt64
    /// The number of the cell's last change.
    package var last: UInt64
    /// A change up to this number may be missing, if the page begins before it (H4).
    package var dropped: UInt64

    package init(records: [ChangeRecord], through: UInt64, last: UInt64, dropped: UInt64) {
        (self.records, self.through, self.last, self.dropped) = (records, through, last, dropped)
    }
    package static let fields = Fields(
        Self.init, Field(\.records), Field(\.through), Field(\.last), Field(\.dropped))
}
