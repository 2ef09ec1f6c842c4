// The attributes of inodes and the entries of directories, as clients see them.

/// The type of an inode. The raw value is its encoding on the wire and on disk.
package enum FileKind: UInt8, Hashable, Sendable, CaseIterable {
    case file = 1
    case directory = 2
    case symlink = 3
    case fifo = 4
    case socket = 5
    case characterDevice = 6
    case blockDevice = 7
}

/// The flags of an inode, including those that chattr(1) sets.
package struct InodeFlags: OptionSet, Hashable, Sendable {
    /// Only seven bits are available.
    package let rawValue: UInt8
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// Replaces the default, which is not specialized and is slow.
    package init(arrayLiteral members: Self...) {
        self.init(rawValue: members.reduce(0) { $0 | $1.rawValue })
    }
    /// The inode cannot be changed, renamed or removed, nor can the entries of such a directory.
    package static let immutable = InodeFlags(rawValue: 1)
    package static let appendOnly = InodeFlags(rawValue: 2)
    /// The inode has an access ACL or a default ACL.
    package static let accessList = InodeFlags(rawValue: 4)
    /// The file has holes.
    package static let sparse = InodeFlags(rawValue: 8)
    /// The file was created without a name, and may be linked (O_TMPFILE).
    package static let linkable = InodeFlags(rawValue: 16)
    /// The file has the content with which it was published (K37).
    package static let published = InodeFlags(rawValue: 32)
    /// The content has changed since its publication or a user's extended attribute described it,
    /// whatever the mtime says (K43).
    package static let rewritten = InodeFlags(rawValue: 64)
    /// The flags that users can set.
    package static let settable: InodeFlags = [.immutable, .appendOnly]
}

package struct Attributes: Hashable, Sendable {
    package var inode: InodeID
    package var kind: FileKind
    /// Permission bits with set-uid, set-gid and sticky: 12 bits.
    package var mode: UInt16
    /// Hard links; for a directory 2 + its subdirectories.
    package var links: UInt32
    package var user: UInt32
    package var group: UInt32
    /// Device number of a device file (Linux coding), else 0.
    package var device: UInt32
    package var size: UInt64
    package var accessed: Timestamp
    package var modified: Timestamp
    package var changed: Timestamp
    /// The creation time; zero if the release that created the inode did not record it.
    package var born: Timestamp
    package var flags: InodeFlags
    /// The innermost volume that contains the inode.
    package var volume = VolumeID.none

    package init(
        inode: InodeID, kind: FileKind, mode: UInt16, links: UInt32 = 1, user: UInt32 = 0,
        group: UInt32 = 0, device: UInt32 = 0, size: UInt64 = 0, accessed: Timestamp = .zero,
        modified: Timestamp = .zero, changed: Timestamp = .zero, born: Timestamp = .zero,
        flags: InodeFlags = []
    ) {
        self.inode = inode
        self.kind = kind
        self.mode = mode
        self.links = links
        self.user = user
        self.group = group
        self.device = device
        self.size = size
        self.accessed = accessed
        self.modified = modified
        self.changed = changed
        self.born = born
        self.flags = flags
    }

    /// This bit of the encoded flags announces the creation time.
    private static let hasBirth: UInt8 = 0x80

    /// Writes 64 bytes, or 72 with the creation time.
    package func encode(into writer: inout ByteWriter) {
        // Most replies have attributes, so they take one write. These fields need no padding.
        let fields = (
            inode.rawValue.littleEndian, kind.rawValue,
            flags.rawValue | (born == .zero ? 0 : Self.hasBirth), mode.littleEndian,
            links.littleEndian, user.littleEndian, group.littleEndian, device.littleEndian,
            volume.rawValue.littleEndian, size.littleEndian, accessed.nanoseconds.littleEndian,
            modified.nanoseconds.littleEndian, changed.nanoseconds.littleEndian
        )
        withUnsafeBytes(of: fields) { writer.appendRaw($0) }
        if born != .zero { writer.write(born) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        inode = try reader.read()
        kind = try FileKind(from: &reader)
        let bits = try reader.read(UInt8.self)
        flags = InodeFlags(rawValue: bits & ~Self.hasBirth)
        mode = try reader.read()
        links = try reader.read()
        user = try reader.read()
        group = try reader.read()
        device = try reader.read()
        volume = VolumeID(rawValue: try reader.read())
        size = try reader.read()
        accessed = try reader.readTimestamp()
        modified = try reader.readTimestamp()
        changed = try reader.readTimestamp()
        born = bits & Self.hasBirth == 0 ? .zero : try reader.readTimestamp()
    }
}

extension FileKind {
    /// Reads one byte; an unknown kind is an error.
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.readCase("file kind")
    }
}

/// The changes of a `setattr`; nil keeps a value. `truncate` and `extend` change the size.
package struct AttributeChanges: Hashable, Sendable {
    /// A time to set.
    package enum Time: Hashable, Sendable {
        /// The time of the command (UTIME_NOW).
        case now
        case at(Timestamp)
    }
    package var mode: UInt16?
    package var user: UInt32?
    package var group: UInt32?
    package var accessed: Time?
    package var modified: Time?
    /// The new values of all `settable` flags.
    package var flags: InodeFlags?

    package init() {}

    /// The bits of the first byte announce the mode (1) and the flags (2).
    package func encode(into writer: inout ByteWriter) {
        writer.write((mode == nil ? 0 : 1 as UInt8) | (flags == nil ? 0 : 2))
        if let mode { writer.write(mode) }
        if let flags { writer.write(flags.rawValue) }
        writer.writeOptional(user) { $0.write($1) }
        writer.writeOptional(group) { $0.write($1) }
        for time in [accessed, modified] {
            switch time {
            case nil: writer.write(0 as UInt8)
            case .now: writer.write(1 as UInt8)
            case .at(let time):
                writer.write(2 as UInt8)
                writer.write(time)
            }
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        let first = try reader.read(UInt8.self)
        guard first < 4 else { throw .invalid(field: "changes", value: UInt64(first)) }
        if first & 1 != 0 { mode = try reader.read() }
        if first & 2 != 0 { flags = InodeFlags(rawValue: try reader.read()) }
        user = try reader.get()
        group = try reader.get()
        accessed = try Self.readTime(&reader)
        modified = try Self.readTime(&reader)
    }
    private static func readTime(_ reader: inout ByteReader) throws(DecodeError) -> Time? {
        switch try reader.read(UInt8.self) {
        case 0: return nil
        case 1: return .now
        case 2: return .at(try reader.readTimestamp())
        case let other: throw .invalid(field: "time change", value: UInt64(other))
        }
    }
}

/// One name in a directory.
package struct DirectoryEntry: Hashable, Sendable {
    /// The entry's position in the directory, after which a listing can resume. Cookies ascend, and
    /// are never reused.
    package var cookie: UInt64
    /// From 1 to 255 bytes, without `/` and NUL.
    package var name: [UInt8]
    package var inode: InodeID
    package var kind: FileKind
    /// Nil unless the caller asked for them.
    package var attributes: Attributes?

    package init(
        cookie: UInt64, name: [UInt8], inode: InodeID, kind: FileKind,
        attributes: Attributes? = nil
    ) {
        self.cookie = cookie
        self.name = name
        self.inode = inode
        self.kind = kind
        self.attributes = attributes
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(cookie)
        writer.writeBytes(name)
        writer.write(inode)
        writer.write(kind.rawValue)
        writer.writeOptional(attributes) { $1.encode(into: &$0) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        cookie = try reader.read()
        name = Array(try reader.readBytes(bound: Limits.nameLength))
        inode = try reader.read()
        kind = try FileKind(from: &reader)
        attributes = try reader.readOptional(Attributes.init(from:))
    }
}

/// The flags of renameat2(2).
package struct RenameFlags: OptionSet, Hashable, Sendable {
    package let rawValue: UInt8
    /// Unknown bits are refused where the flags are used.
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// Replaces the default, which is not specialized and is slow.
    package init(arrayLiteral members: Self...) {
        self.init(rawValue: members.reduce(0) { $0 | $1.rawValue })
    }
    /// RENAME_NOREPLACE
    package static let noReplace = RenameFlags(rawValue: 1)
    /// RENAME_EXCHANGE
    package static let exchange = RenameFlags(rawValue: 2)
    /// RENAME_WHITEOUT: a device file 0:0 takes the old name.
    package static let whiteout = RenameFlags(rawValue: 4)
}

/// Flags of setxattr.
package struct ExtendedFlags: OptionSet, Hashable, Sendable {
    package let rawValue: UInt8
    /// Unknown bits are refused where the flags are used.
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// XATTR_CREATE: the name must be new.
    package static let create = ExtendedFlags(rawValue: 1)
    /// XATTR_REPLACE: the name must exist.
    package static let replace = ExtendedFlags(rawValue: 2)
}
