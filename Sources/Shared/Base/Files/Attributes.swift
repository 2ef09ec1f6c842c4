// Files as clients see them.

/// What an inode is. The raw value is the coding on the wire and on disk.
package enum FileKind: UInt8, Hashable, Sendable, CaseIterable {
    case file = 1
    case directory = 2
    case symlink = 3
    case fifo = 4
    case socket = 5
    case characterDevice = 6
    case blockDevice = 7
}

/// What is said of an inode beside its mode, and what chattr sets.
package struct InodeFlags: OptionSet, Hashable, Sendable {
    /// The bits: seven.
    package let rawValue: UInt8
    /// Makes flags of any bits.
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// Replaces the default, which is not specialized and is slow.
    package init(arrayLiteral members: Self...) {
        self.init(rawValue: members.reduce(0) { $0 | $1.rawValue })
    }
    /// Nobody changes, moves or removes it, nor what names are in it.
    package static let immutable = InodeFlags(rawValue: 1)
    /// It only grows.
    package static let appendOnly = InodeFlags(rawValue: 2)
    /// It has an access control list, or one for what is made in it.
    package static let accessList = InodeFlags(rawValue: 4)
    /// It has holes: less is stored of it than its size says.
    package static let sparse = InodeFlags(rawValue: 8)
    /// It was made without a name, and may get one.
    package static let linkable = InodeFlags(rawValue: 16)
    /// The file has the content with which it was published (K37).
    package static let published = InodeFlags(rawValue: 32)
    /// The content has changed since its publication or a user's extended attribute described it,
    /// whatever the mtime says (K43).
    package static let rewritten = InodeFlags(rawValue: 64)
    /// Those that users set.
    package static let settable: InodeFlags = [.immutable, .appendOnly]
}

/// The attributes of an inode.
package struct Attributes: Hashable, Sendable {
    /// Its name in the cell; never reissued.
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
    /// Bytes.
    package var size: UInt64
    package var accessed: Timestamp
    package var modified: Timestamp
    package var changed: Timestamp
    /// Zero: it is older than the record of that.
    package var born: Timestamp
    package var flags: InodeFlags
    /// The innermost volume that contains it.
    package var volume = VolumeID.none

    /// All attributes at once.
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

    /// Among the flags: the time of birth follows.
    private static let hasBirth: UInt8 = 0x80

    /// 64 bytes, or 72 with the time of birth.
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
    /// Reads what `encode` wrote.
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

/// What `setattr` changes; nil is left as it is. Size is not here: see Truncate and Extend.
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
    /// All that are `settable`.
    package var flags: InodeFlags?

    /// Changes nothing until fields are set.
    package init() {}

    /// Whether mode (1) and flags (2) are there, and the values that are.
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
    /// Reads what `encode` wrote.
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
    /// The place in the directory: ordered, never reused; reading goes on after it.
    package var cookie: UInt64
    /// Any bytes but `/` and NUL, 1 to 255 of them.
    package var name: [UInt8]
    package var inode: InodeID
    package var kind: FileKind
    /// Where the caller asked for them.
    package var attributes: Attributes?

    /// All fields at once.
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
    /// Cookie, name, inode, kind, attributes if any.
    package func encode(into writer: inout ByteWriter) {
        writer.write(cookie)
        writer.writeBytes(name)
        writer.write(inode)
        writer.write(kind.rawValue)
        writer.writeOptional(attributes) { $1.encode(into: &$0) }
    }
    /// Reads what `encode` wrote.
    package init(from reader: inout ByteReader) throws(DecodeError) {
        cookie = try reader.read()
        name = Array(try reader.readBytes(bound: Limits.nameLength))
        inode = try reader.read()
        kind = try FileKind(from: &reader)
        attributes = try reader.readOptional(Attributes.init(from:))
    }
}

/// Flags of a rename, as renameat2 has them.
package struct RenameFlags: OptionSet, Hashable, Sendable {
    /// The bits.
    package let rawValue: UInt8
    /// Makes flags of any bits; unknown ones are refused where they are used.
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
    /// The bits.
    package let rawValue: UInt8
    /// Makes flags of any bits; unknown ones are refused where they are used.
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// XATTR_CREATE: the name must be new.
    package static let create = ExtendedFlags(rawValue: 1)
    /// XATTR_REPLACE: the name must be there.
    package static let replace = ExtendedFlags(rawValue: 2)
}
