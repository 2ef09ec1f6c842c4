// File locks, as clients request them and as the masters' log stores them (K8).

/// The kind of a lock. Locks of different flavours never conflict.
package enum LockFlavour: UInt8, Hashable, Sendable, CaseIterable {
    /// Byte ranges of fcntl, including OFD locks. On a directory, the lock of a mount (K44).
    case posix = 1
    /// The whole-file locks of flock(2).
    case flock = 2
    /// Internal, on a whole file: its holder may append (K7).
    case append = 3
    /// Internal, on a directory: the delegation. Its holder changes the directory's entries and
    /// files locally, and journals these changes (K1).
    case names = 4
    /// Internal, on a file: its holder may have synced writes that it has not reported to the
    /// masters (K5). Under an exclusive lock, these may also lie beyond the committed size.
    case end = 5
    /// Internal and shared, on a file: its holder may have overwritten stored content without
    /// committing a new mtime (K50).
    case overwrite = 6
    /// Internal, on a reserved inode: its holder may write the first chunk before it has created
    /// the file (K47). The owner is the replica set.
    case placement = 7

    /// Whether the holder of a file's delegation grants such a lock locally, and journals it.
    package var isForJournals: Bool { self != .append && self != .names }
    /// Whether a program requests it, rather than the client itself.
    package var isOfApplications: Bool { self == .posix || self == .flock }
    /// Whether it only records what the masters must clean up after a crash of its holder.
    package var isAnnouncement: Bool { self == .overwrite || self == .placement }
}

/// A requested or held lock.
package struct FileLock: Hashable, Coded {
    /// The highest offset of a lock: OFFSET_MAX of Linux.
    package static let end = UInt64(Int64.max)
    /// A bit of `process` that no process id has.
    private static let flag: UInt32 = 1 << 31

    package var inode: InodeID
    package var flavour: LockFlavour
    /// Identifies the owner within its session. The kernel chooses it.
    package var owner: UInt64
    /// The first byte of the range.
    package var first: UInt64
    /// The last byte of the range, inclusive.
    package var last: UInt64
    package var isExclusive: Bool
    /// The ID of the requesting process, for F_GETLK.
    package var process: UInt32

    /// The default range is the whole file.
    package init(
        inode: InodeID, flavour: LockFlavour, owner: UInt64, first: UInt64 = 0,
        last: UInt64 = FileLock.end, isExclusive: Bool = true, process: UInt32 = 0
    ) {
        self.inode = inode
        self.flavour = flavour
        self.owner = owner
        self.first = first
        self.last = last
        self.isExclusive = isExclusive
        self.process = process
    }

    /// The delegation of a directory.
    package static func names(of directory: InodeID) -> FileLock {
        FileLock(inode: directory, flavour: .names, owner: 0)
    }
    /// The lock that lets a client sync writes without reporting them to the masters (K5).
    package static func end(of file: InodeID, isLonger: Bool = true) -> FileLock {
        FileLock(inode: file, flavour: .end, owner: 0, isExclusive: isLonger)
    }

    /// The delegation of one file in a shared directory (K22). It is an end lock that also keeps
    /// other sessions away from the file.
    package static func file(_ file: InodeID, isLonger: Bool = true) -> FileLock {
        FileLock(inode: file, flavour: .end, owner: 1, isExclusive: isLonger)
    }
    /// An open end whose recovery keeps the mtime if it finds exactly this size (K47). The
    /// unreported data lies in one chunk, so the low bits identify the size.
    package static func end(of file: InodeID, datedAt size: UInt64) -> FileLock {
        FileLock(
            inode: file, flavour: .end, owner: 0, process: UInt32(truncatingIfNeeded: size) | flag)
    }
    package static func overwrite(of file: InodeID) -> FileLock {
        FileLock(inode: file, flavour: .overwrite, owner: 0, isExclusive: false)
    }
    package static func placement(of file: InodeID, in set: SetID) -> FileLock {
        FileLock(inode: file, flavour: .placement, owner: set.rawValue)
    }

    /// The request is refused while another session has any lock on its range (K51).
    package var needsSoleSession: Bool {
        get { flavour == .posix && process & Self.flag != 0 }
        set { if flavour == .posix { process = process & ~Self.flag | (newValue ? Self.flag : 0) } }
    }
    var needsUpgrade: Bool { flavour.isAnnouncement || process & Self.flag != 0 }
    package var isFileDelegation: Bool { flavour == .end && owner == 1 }
    package var isWhole: Bool { first == 0 && last == Self.end }
    /// Whether both locks have the same file and flavour, and their ranges overlap.
    package func meets(_ other: FileLock) -> Bool {
        inode == other.inode && flavour == other.flavour && first <= other.last
            && other.first <= last
    }
    /// Whether the locks conflict if their owners differ.
    package func excludes(_ other: FileLock) -> Bool {
        meets(other) && (isExclusive || other.isExclusive)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.write(inode)
        writer.write(flavour.rawValue)
        writer.write(owner)
        writer.write(first)
        writer.write(last)
        writer.write(isExclusive)
        writer.write(process)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        inode = try reader.read()
        flavour = try reader.readCase("flavour of a lock")
        owner = try reader.read()
        first = try reader.read()
        last = try reader.read()
        isExclusive = try reader.readBool()
        process = try reader.read()
    }
}
