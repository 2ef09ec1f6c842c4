// The source of an upload.

import Base
import Glibc
import MartletKit

/// A local object that `put` copies.
struct LocalSource: Sendable {
    let path: [UInt8]
    /// Set where the path stands for something open.
    private(set) var descriptor: Int32?

    /// An object found in a directory.
    init(path: [UInt8]) { self.path = path }

    /// One that was named on the command line. `keepsLinks`: a symbolic link is copied as one, but
    /// for those of the system that stand for a descriptor.
    init(named path: [UInt8], keepsLinks: Bool) throws(MartletError) {
        self.path = path
        if path == LocalStream.dash {
            descriptor = try LocalStream.duplicate(0, name)
            return
        }
        if keepsLinks, let directory = LocalFile.real(path.directoryPart),
            !directory.elementsEqual("/dev".utf8), !directory.starts(with: "/proc/".utf8)
        {
            return
        }
        guard let file = LocalStream.descriptor(behind: path),
            LocalFile.status(path).map({ $0.st_mode & S_IFMT != S_IFDIR }) ?? true
        else { return }
        descriptor = try LocalStream.duplicate(file, name)
    }

    /// For messages.
    var name: String { path == LocalStream.dash ? "standard input" : path.name }

    /// The name that it gets in a directory: the one that was given, whatever it leads to.
    func nameInDirectory() throws(MartletError) -> [UInt8] {
        guard path != LocalStream.dash else {
            throw MartletError(
                .usage, "standard input has no name: say which it gets, as in `put - /DIR/NAME`")
        }
        let last = path.lastPart
        let isPlace = last.isEmpty || last == [0x2E] || last == [0x2E, 0x2E]
        return isPlace ? (LocalFile.real(path) ?? path).lastPart : last
    }

    /// Attributes; a symbolic link's own if `keepsLinks`.
    func status(keepsLinks: Bool) throws(MartletError) -> stat {
        var status = stat()
        let result: Int32
        if let descriptor {
            result = fstat(descriptor, &status)
        } else {
            result = path.withPath { keepsLinks ? lstat($0, &status) : stat($0, &status) }
        }
        guard result == 0 else { throw MartletError(errno: errno, name) }
        return status
    }

    /// Opens it for reading; never waits for the other side of a fifo.
    func open() throws(MartletError) -> Int32 {
        if let descriptor { return try LocalStream.duplicate(descriptor, name) }
        let flags = O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK
        let file = path.withPath { Glibc.open($0, flags) }
        guard file < 0 else { return file }
        let code = errno
        if code == ENXIO { throw MartletError(.failed, "\(name): a socket has no content") }
        throw MartletError(errno: code, name)
    }
}
