// Where `get` writes the content of a file.
//
//   nothing, a file ─► written beside it, then renamed
//   a file with other names, or in a folder that takes no new ones ─► written where it is, locked
//   device, fifo, /dev/stdout, /dev/fd/N ─► written as it comes
//
// Invariant: only a regular file, or a symbolic link below the target of `get -r`, is replaced.

import Base
import Glibc
import MartletKit

enum LocalTarget {
    /// A path that takes a new file; what is there now.
    case file([UInt8], stat?)
    /// An open descriptor that takes bytes in their order.
    case stream(Int32)

    /// What a path stands for. `isNamed`, on the command line: then a symbolic link is written
    /// through, as cp(1) does it.
    init(_ path: [UInt8], isNamed: Bool, _ tally: Tally) throws(MartletError) {
        var path = path
        var status = LocalFile.status(path, followLast: false)
        if isNamed, let link = status, link.st_mode & S_IFMT == S_IFLNK {
            guard let real = LocalFile.real(path) else {
                throw MartletError(
                    .failed,
                    "\(path.name) is a symbolic link to nothing: remove it, or make its target")
            }
            path = real
            status = LocalFile.status(path, followLast: false)
        }
        switch status.map({ $0.st_mode & S_IFMT }) {
        case nil, S_IFREG, S_IFLNK: self = .file(path, status)
        case S_IFDIR: throw MartletError(errno: EISDIR, path.name)
        case S_IFSOCK:
            throw MartletError(.failed, "\(path.name) is a socket: it takes no content")
        default: self = .stream(try Self.open(path, tally))
        }
    }

    /// Opens a device, or a fifo once somebody reads it.
    private static func open(_ path: [UInt8], _ tally: Tally) throws(MartletError) -> Int32 {
        while !tally.isStopped {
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

/// A local file that is being written; appears under its name when it is whole.
final class LocalFileWriter {
    let file: Int32
    private let path: [UInt8]
    /// Nil: it is written where it is.
    private var temporary: [UInt8]?

    /// `isNamed`: the file keeps its other names, and needs no room for new ones, as cp(1) has it.
    static func open(
        _ path: [UInt8], replacing there: stat?, isNamed: Bool, _ tally: Tally
    ) throws(MartletError) -> LocalFileWriter {
        let isFile = there.map { $0.st_mode & S_IFMT == S_IFREG } ?? false
        let hasOtherNames = there.map { $0.st_nlink > 1 } ?? false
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
        // Two that write in one place take turns.
        while flock(file, LOCK_EX | LOCK_NB) != 0 {
            if tally.isStopped { throw MartletError(file: .interrupted, path.name) }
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

    /// Where its attributes are set.
    var place: [UInt8] { temporary ?? path }

    /// It is whole: on disk, and under its name.
    func finish() throws(MartletError) {
        guard fsync(file) == 0 else { throw MartletError(errno: errno, path.name) }
        guard let temporary else { return }
        guard temporary.withPath({ old in path.withPath { rename(old, $0) } }) == 0 else {
            throw MartletError(errno: errno, path.name)
        }
        self.temporary = nil
    }
}
