// The source of an upload.

import Base
import Glibc

/// A local object to upload.
package struct LocalSource: Sendable {
    let path: [UInt8]
    /// Set if the path stands for an open descriptor.
    private(set) var descriptor: Int32?

    /// A plain path, which never stands for a descriptor.
    init(path: [UInt8]) { self.path = path }

    /// A path from the command line. With `keepsLinks`, a symbolic link is copied as a link, unless
    /// it is a link in /dev or /proc that stands for a descriptor.
    package init(named path: [UInt8], keepsLinks: Bool) throws(MartletError) {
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

    /// The name of the copy in a target directory: the given name, even that of a symbolic link.
    func nameInDirectory() throws(MartletError) -> [UInt8] {
        guard path != LocalStream.dash else {
            throw MartletError(
                .usage, "standard input has no name; name the target, as in `put - /DIR/NAME`")
        }
        let last = path.lastPart
        let isPlace = last.isEmpty || last == [0x2E] || last == [0x2E, 0x2E]
        return isPlace ? (LocalFile.real(path) ?? path).lastPart : last
    }

    /// The attributes; with `keepsLinks`, those of a symbolic link itself.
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

    /// Opens the source for reading, without waiting for the writer of a FIFO.
    func open() throws(MartletError) -> Int32 {
        if let descriptor { return try LocalStream.duplicate(descriptor, name) }
        let flags = O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK
        let file = path.withPath { Glibc.open($0, flags) }
        guard file < 0 else { return file }
        let code = errno
        if code == ENXIO { throw MartletError(.failed, "\(name): a socket has no content to copy") }
        throw MartletError(errno: code, name)
    }
}
