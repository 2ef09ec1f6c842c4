// The folder of a disk: where its files are, who may use it, what is in it.
//
//   FOLDER/lock           flock of the process that has it open, with its process id
//   FOLDER/superblock
//   FOLDER/checkpoint-0   FOLDER/checkpoint-1
//   FOLDER/segments/00000001 …
//   FOLDER/plain/…        only during the encryption of an existing disk
//
// Invariant: two processes never have one folder open.

import Base
import Glibc
import LogStore
import Platform

/// How segments are read and written.
enum DiskAccess {
    /// Through the page cache.
    case cached
    /// Past it, from and to whole pages of memory.
    case direct
    /// Past it; reads may start and end at any sector.
    case directBySector

    /// Reads start and end at multiples of this.
    var unit: Int { self == .cached ? 1 : self == .direct ? Limits.page : Limits.sector }
    /// The smallest readable range that contains `range`.
    func align(_ range: Range<Int>) -> Range<Int> {
        (range.lowerBound & -unit)..<((range.upperBound + unit - 1) & -unit)
    }
}

/// The file system of a disk. All values are 0 if the system does not tell.
package struct FileSystemSpace: Sendable {
    /// The same for all directories that share their free space.
    package var fileSystem: UInt64 = 0
    /// The bytes that new files can take: none without a free inode.
    package var free: UInt64 = 0
    package var lacksInodes = false
    /// The bytes that the files of all programs take.
    package var used: UInt64 = 0
}

/// An open folder. Paths and the lock; it holds no other state.
struct DiskDirectory {
    let path: String
    private let lock: OwnedDescriptor
    let directory: OwnedDescriptor
    let segments: OwnedDescriptor
    /// How segments can be read and written here.
    let access: DiskAccess
    /// Whether an `AsyncReader` may read the segments, if the medium is solid state.
    private(set) var allowsAsyncReads = false
    private var isReadOnly = false
    private var pool: UInt64?

    /// Makes the folder where it is not there, and takes its lock. With `mayBeReadOnly`, a used
    /// folder on a read-only file system opens too.
    init(_ path: String, mayBeReadOnly: Bool = false) throws(StorageError) {
        self.path = path
        let superblock = "\(path)/\(DiskFile.superblock.path)"
        if mayBeReadOnly, Glibc.access(superblock, W_OK) != 0, errno == EROFS {
            lock = try Self.lock(path + "/lock", O_RDONLY)
            directory = try OwnedDescriptor(path, O_RDONLY | O_DIRECTORY)
            segments = try OwnedDescriptor(path + "/segments", O_RDONLY | O_DIRECTORY)
            (access, isReadOnly) = (.cached, true)
            pool = Hardware.pool(of: directory)
            return
        }
        try Self.makeFolder(path)
        // The lock is never removed: without one, the folder's own name may not be durable yet.
        if Glibc.access(path + "/lock", F_OK) != 0 { try Self.syncFolder(path + "/..") }
        lock = try Self.takeLock(path + "/lock")
        try Self.makeFolder(path + "/segments")
        directory = try OwnedDescriptor(path, O_RDONLY | O_DIRECTORY)
        segments = try OwnedDescriptor(path + "/segments", O_RDONLY | O_DIRECTORY)
        // Names that a process left which ended before it could sync them, too.
        try directory.sync(path)
        try segments.sync(path + "/segments")
        segments.keepSpace()
        access = Self.probe(path + "/probe")
        pool = Hardware.pool(of: directory)
        allowsAsyncReads = access != .cached && Hardware.readsWithoutWaiting(in: segments)
    }

    /// Lets another process open the folder. Nothing of it may be used afterwards.
    func release() { flock(lock.number, LOCK_UN) }

    /// Where a file is.
    func path(of file: DiskFile) -> String { path + "/" + file.path }
    /// The folder a file is in, open.
    func folder(of file: DiskFile) -> OwnedDescriptor {
        if case .segment = file { segments } else { directory }
    }

    /// What is there, and how much may be: the free space and what is used already, at most
    /// `limit` bytes.
    func inventory(limit: UInt64?) throws(StorageError) -> DiskInventory {
        var files: [DiskFileSize] = []
        var used: UInt64 = 0
        let numbers = try Self.names(in: path + "/segments").compactMap { UInt32($0) }.sorted()
        let segments = numbers.map { DiskFile.segment($0) }
        let isLarge = segments.count > Self.measuredSegments
        for file in [.superblock, .checkpoint(0), .checkpoint(1)] + (isLarge ? [] : segments) {
            guard let (size, allocated) = try measure(file) else { continue }
            files.append(DiskFileSize(file: file, size: size))
            used += allocated
        }
        if isLarge {
            files += segments.map { DiskFileSize(file: $0, size: DiskFileSize.unmeasured) }
            // All segments have one size, except one whose creation was interrupted.
            var samples: [UInt64] = []
            for index in [0, segments.count / 2, segments.count - 1] {
                samples.append(try measure(segments[index])?.allocated ?? 0)
            }
            used += samples.sorted()[1] * UInt64(segments.count)
        }
        var system = statvfs()
        guard statvfs(path, &system) == 0 else { throw Self.failed("statvfs", path) }
        let free = UInt64(system.f_bavail) * UInt64(system.f_frsize)
        let most = limit ?? .max
        var status = stat()
        let device: UInt64 = fstat(directory.number, &status) == 0 ? UInt64(status.st_dev) : 0
        return DiskInventory(
            files: files, capacity: min(most, free + used), limit: most,
            kind: Hardware.kind(ofDevice: device), hostMemory: Resources.memory,
            isReadOnly: isReadOnly)
    }

    /// With more segments, reading all their inodes would take a hard disk too long.
    private static let measuredSegments = 2_048

    /// Returns nil if the file does not exist.
    private func measure(_ file: DiskFile) throws(StorageError) -> (size: Int, allocated: UInt64)? {
        var status = stat()
        guard stat(path(of: file), &status) == 0 else {
            guard errno == ENOENT else { throw Self.failed("stat", path(of: file)) }
            return nil
        }
        return (Int(status.st_size), UInt64(status.st_blocks) * 512)
    }

    var space: FileSystemSpace {
        var status = stat()
        var system = statvfs()
        guard fstat(directory.number, &status) == 0, fstatvfs(directory.number, &system) == 0 else {
            return FileSystemSpace()
        }
        // A file system without a limit on inodes reports a total of 0.
        let lacksInodes = system.f_files > 0 && system.f_favail == 0
        let used = UInt64(system.f_blocks - min(system.f_blocks, system.f_bfree))
        return FileSystemSpace(
            fileSystem: pool ?? UInt64(status.st_dev),
            free: lacksInodes ? 0 : UInt64(system.f_bavail) * UInt64(system.f_frsize),
            lacksInodes: lacksInodes, used: used * UInt64(system.f_frsize))
    }

    /// Whether the open segments directory is missing from its path. A restart would then not find
    /// what is written here. The lookup needs no I/O, because open directories stay cached.
    var hasVanished: Bool {
        var (open, named) = (stat(), stat())
        guard stat(path + "/segments", &named) == 0 else {
            return errno == ENOENT || errno == ENOTDIR
        }
        return fstat(segments.number, &open) == 0
            && (open.st_dev, open.st_ino) != (named.st_dev, named.st_ino)
    }

    static func failed(_ call: String, _ path: String) -> StorageError {
        .system(call: call, path: path, errno: errno)
    }
    static func makeFolder(_ path: String) throws(StorageError) {
        guard mkdir(path, 0o700) == 0 || errno == EEXIST else { throw failed("mkdir", path) }
    }
    static func syncFolder(_ path: String) throws(StorageError) {
        try OwnedDescriptor(path, O_RDONLY | O_DIRECTORY).sync(path)
    }
    private static func lock(_ path: String, _ flags: Int32) throws(StorageError) -> OwnedDescriptor
    {
        let lock = try OwnedDescriptor(path, flags)
        guard flock(lock.number, LOCK_EX | LOCK_NB) == 0 else {
            guard errno == EWOULDBLOCK else { throw failed("flock", path) }
            var text = [UInt8](repeating: 0, count: 32)
            let count = pread(lock.number, &text, text.count, 0)
            let digits = String(decoding: text.prefix(max(0, count)), as: UTF8.self)
            throw .inUse(path: path, process: Int32(digits) ?? 0)
        }
        return lock
    }
    private static func takeLock(_ path: String) throws(StorageError) -> OwnedDescriptor {
        let lock = try Self.lock(path, O_RDWR | O_CREAT)
        let text = Array(String(getpid()).utf8)
        // The process id only improves an error message, so a full disk starts without it.
        guard ftruncate(lock.number, 0) == 0,
            pwrite(lock.number, text, text.count, 0) == text.count || errno == ENOSPC
                || errno == EDQUOT
        else { throw failed("write", path) }
        return lock
    }
    /// Some file systems refuse O_DIRECT when a file is opened, some when it is written.
    /// Some disks have larger sectors, and some kernels ask for more than a sector.
    private static func probe(_ path: String) -> DiskAccess {
        guard let file = try? OwnedDescriptor(path, O_RDWR | O_CREAT | directFlag) else {
            unlink(path)
            return .cached
        }
        defer { unlink(path) }
        let buffer = AlignedBuffer(size: Limits.groupAlignment)
        buffer.bytes.initializeMemory(as: UInt8.self, repeating: 0)
        guard pwrite(file.number, buffer.start, buffer.size, 0) == buffer.size,
            pread(file.number, buffer.start, buffer.size, 0) == buffer.size
        else { return .cached }
        let sector = Limits.sector
        guard pread(file.number, buffer.start + sector, sector, off_t(sector)) == sector else {
            return .direct
        }
        return .directBySector
    }
    static func names(in path: String) throws(StorageError) -> [String] {
        guard let listing = opendir(path) else { throw failed("opendir", path) }
        defer { closedir(listing) }
        var names: [String] = []
        // The entry ends behind its name: `d_name` as a value would be read beyond it.
        guard let start = MemoryLayout<dirent>.offset(of: \.d_name) else {
            preconditionFailure("a directory entry without a name")
        }
        while let entry = readdir(listing) {
            let name = UnsafeRawPointer(entry) + start
            names.append(String(cString: name.assumingMemoryBound(to: CChar.self)))
        }
        return names
    }
}

/// O_DIRECT, which Swift's Glibc module leaves out.
#if arch(arm64)
    let directFlag: Int32 = 0o200000
#else
    let directFlag: Int32 = 0o40000
#endif

/// A file descriptor that is closed with its last user.
final class OwnedDescriptor: Sendable {
    let number: Int32

    /// Waits up to ten seconds for a free descriptor: a burst of connections is no disk failure.
    init(_ path: String, _ flags: Int32) throws(StorageError) {
        var retries = 0
        var result = open(path, flags | O_CLOEXEC, 0o600)
        while result < 0 {
            let code = errno
            guard code == EMFILE || code == ENFILE, retries < 1_000 else {
                throw .system(call: "open", path: path, errno: code)
            }
            if retries > 0 { usleep(10_000) }
            retries += 1
            FileCache.closeIdleFiles()
            result = open(path, flags | O_CLOEXEC, 0o600)
        }
        number = result
    }
    deinit { close(number) }

    /// Lets files that are made in the folder keep the space that was set aside for them, where
    /// the file system would copy what is written again: btrfs has a flag for it, which files take
    /// from their folder. Others refuse it; there a write may find no space (SegmentLogSpace).
    func keepSpace() {
        var flags: Int32 = 0
        guard ChattrFlags.get(number, &flags) == 0 else { return }
        _ = ChattrFlags.set(number, flags | ChattrFlags.noCopyOnWrite)
    }
    /// Makes the names in a folder durable.
    func sync(_ path: String) throws(StorageError) {
        guard fsync(number) == 0 else { throw .system(call: "fsync", path: path, errno: errno) }
    }
}
