// Where a download writes the content of a file.
//
//   nothing, a file ─► written beside it, then renamed
//   a file with other names, or in a folder that takes no new ones ─► written where it is, locked
//   device, fifo, /dev/stdout, /dev/fd/N ─► written as it comes
//
// Invariant: only a regular file, or a symbolic link below the target of `get -r`, is replaced.

import Base
import Glibc

enum LocalTarget {
    /// A path that receives a new file, and the object that it currently names.
    case file([UInt8], stat?)
    /// An open descriptor that is written sequentially.
    case stream(Int32)

    /// Classifies a path. If the caller named it (`isNamed`), a symbolic link is followed, as with
    /// cp(1).
    init(_ path: [UInt8], isNamed: Bool, _ progress: TransferProgress) throws(MartletError) {
        var path = path
        var status = LocalFile.status(path, followLast: false)
        if isNamed, let link = status, link.st_mode & S_IFMT == S_IFLNK {
            guard let real = LocalFile.real(path) else {
                throw MartletError(
                    .failed,
                    "\(path.name) is a symbolic link to nothing; remove it or create its target")
            }
            path = real
            status = LocalFile.status(path, followLast: false)
        }
        switch status.map({ $0.st_mode & S_IFMT }) {
        case nil, S_IFREG, S_IFLNK: self = .file(path, status)
        case S_IFDIR: throw MartletError(errno: EISDIR, path.name)
        case S_IFSOCK:
            throw MartletError(.failed, "\(path.name) is a socket and cannot be written to")
        default: self = .stream(try Self.open(path, progress))
        }
    }

    /// Opens a device, or a FIFO once it has a reader.
    private static func open(_ path: [UInt8], _ progress: TransferProgress) throws(MartletError)
        -> Int32
    {
        while !progress.isStopped {
            let flags = O_WRONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK
            let file = path.withPath { Glibc.open($0, flags) }
            if file >= 0 { return file }
            guard errno == ENXIO, let status = LocalFile.status(path),
                status.st_mode & S_IFMT == S_IFIFO
            else { throw MartletError(errno: errno, path.name) }
            usleep(50_000)
        }
        throw MartletError(file: .interrupted, path.name)
    }
}

/// A local file that is being written. It gets its name when it is complete.
final class LocalFileWriter {
    let file: Int32
    private let path: [UInt8]
    /// Nil if the file is overwritten in place.
    private var temporary: [UInt8]?

    /// With `isNamed`, the file keeps its hard links and needs no writable directory, as with
    /// cp(1).
    static func open(
        _ path: [UInt8], replacing current: stat?, isNamed: Bool, _ progress: TransferProgress
    ) throws(MartletError) -> LocalFileWriter {
        let isFile = current.map { $0.st_mode & S_IFMT == S_IFREG } ?? false
        let hasOtherNames = current.map { $0.st_nlink > 1 } ?? false
        if !isFile || !hasOtherNames || !isNamed {
            let temporary = path.directoryPart.appending(TemporaryName.next())
            let flags = O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC
            let file = temporary.withPath { Glibc.open($0, flags, 0o600) }
            if file >= 0 { return LocalFileWriter(file, path, temporary) }
            guard isFile, isNamed || !hasOtherNames, errno == EACCES || errno == EPERM else {
                throw MartletError(errno: errno, path.name)
            }
        }
        let file = path.withPath { Glibc.open($0, O_RDWR | O_CLOEXEC) }
        guard file >= 0 else { throw MartletError(errno: errno, path.name) }
        let writer = LocalFileWriter(file, path, nil)
        // Concurrent in-place writers take turns.
        while flock(file, LOCK_EX | LOCK_NB) != 0 {
            if progress.isStopped { throw MartletError(file: .interrupted, path.name) }
            usleep(50_000)
        }
        guard ftruncate(file, 0) == 0 else { throw MartletError(errno: errno, path.name) }
        return writer
    }
    private init(_ file: Int32, _ path: [UInt8], _ temporary: [UInt8]?) {
        self.file = file
        self.path = path
        self.temporary = temporary
    }
    deinit {
        temporary?.withPath { _ = unlink($0) }
        close(file)
    }

    /// The path on which to set attributes.
    var place: [UInt8] { temporary ?? path }

    /// Asks the kernel to write the file out now. If it does not, `finish` does all the work.
    func startWriteBack() { _ = posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED) }

    /// Syncs the complete file and gives it its name.
    func finish() throws(MartletError) {
        guard fsync(file) == 0 else { throw MartletError(errno: errno, path.name) }
        guard let temporary else { return }
        guard temporary.withPath({ old in path.withPath { rename(old, $0) } }) == 0 else {
            throw MartletError(errno: errno, path.name)
        }
        self.temporary = nil
    }
}
