// The source of an upload.

import Base
import Glibc
import Platform

/// A local object to upload.
package struct LocalSource: Sendable {
    let path: LocalPath
    /// Set if the path stands for an open descriptor.
    private(set) var descriptor: Int32?

    /// A plain path, which never stands for a descriptor.
    init(_ path: LocalPath) { self.path = path }
    init(_ path: [UInt8], keepsLinks: Bool) {
        self.init(keepsLinks ? LocalPath(path) : LocalPath(following: path))
    }

    /// A path from the command line. With `keepsLinks`, a symbolic link is copied as a link, unless
    /// it is a link in /dev or /proc that stands for a descriptor.
    package init(named path: [UInt8], keepsLinks: Bool) throws(MartletError) {
        self.init(path, keepsLinks: keepsLinks)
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
    var name: String { path.bytes == LocalStream.dash ? "standard input" : path.text }

    /// The name of the copy in a target directory: the given name, even that of a symbolic link.
    func nameInDirectory() throws(MartletError) -> [UInt8] {
        let path = path.bytes
        guard path != LocalStream.dash else {
            throw MartletError(
                .usage, "standard input has no name; name the target, as in `put - /DIR/NAME`")
        }
        let last = path.lastPart
        let isPlace = last.isEmpty || last == [0x2E, 0x2E]
        return isPlace ? (LocalFile.real(path) ?? path).lastPart : last
    }

    func status() throws(MartletError) -> stat { try open(Descriptor.pathOnly).status() }

    func open(_ flags: Int32 = LocalObject.reading) throws(MartletError) -> LocalObject {
        if let descriptor {
            return try LocalObject(try LocalStream.duplicate(descriptor, name), name)
        }
        do throws(MartletError) {
            return try path.open(flags)
        } catch {
            guard error.errno == ENXIO else { throw error }
            throw MartletError(.failed, "\(name): a socket has no content to copy")
        }
    }
}
