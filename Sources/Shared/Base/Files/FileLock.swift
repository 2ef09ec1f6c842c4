// Locks of files, as clients ask for them and the masters' log has them (K8).

/// Locks that see each other; those of other flavours do not.
package enum LockFlavour: UInt8, Hashable, Sendable, CaseIterable {
    /// Byte ranges of fcntl, including OFD locks. On a directory, the lock of a mount (K44).
    case posix = 1
    /// Of whole files.
    case flock = 2
    /// The client's own, of whole files: who has it may write at their end (K7).
    case append = 3
    /// The client's own, of directories: who has it changes their names and files by itself, and
    /// tells of it afterwards (K1).
    case names = 4
    /// The client's own, of files: who has it may have written and synced what the masters were not
    /// told of (K5); where it is exclusive, behind the end too.
    case end = 5
    /// The client's own, shared, of files: its holder may have overwritten stored content without
    /// committing a new mtime (K50).
    case overwrite = 6
    /// The client's own, of a reserved inode: its holder may write the first chunk before it has
    /// created the file (K47). The owner is the replica set.
    case placement = 7

    /// A client that has a file for itself decides it, and tells of it afterwards.
    package var isForJournals: Bool { self != .append && self != .names }
    /// Whether a program requests it, rather than the client itself.
    package var isOfApplications: Bool { self == .posix || self == .flock }
    /// Whether it only records what the masters must clean up after a crash of its holder.
    package var isAnnouncement: Bool { self == .overwrite || self == .placement }
}

/// A lock, asked for or held.
package struct FileLock: Hashable, Coded {
    /// The last byte of every file, as Linux says it (OFFSET_MAX).
    package static let end = UInt64(Int64.max)
    /// A bit of `process` that no process id has.
    private static let flag: UInt32 = 1 << 31

    package var inode: InodeID
    package var flavour: LockFlavour
    /// Whose it is, within its session; the kernel chooses it.
    package var owner: UInt64
    /// From this byte …
    package var first: UInt64
    /// … to this one, which belongs to it.
    package var last: UInt64
    package var isExclusive: Bool
    /// The process that asked, for those who ask whose it is.
    package var process: UInt32

    /// All fields at once; the whole file unless given.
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

    /// The right over a directory.
    package static func names(of directory: InodeID) -> FileLock {
        FileLock(inode: directory, flavour: .names, owner: 0)
    }
    /// The right to write more than the masters are told of.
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
    /// Whether both are of one file and see each other, and have a byte in common.
    package func meets(_ other: FileLock) -> Bool {
        inode == other.inode && flavour == other.flavour && first <= other.last
            && other.first <= last
    }
    /// Whether two owners can't have both.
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
