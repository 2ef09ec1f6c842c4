// A listening Unix socket that replaces the socket of a predecessor atomically.

import Base
import Glibc
import MartletKit
import Platform

package struct ServiceSocket: Sendable {
    /// The server that accepts connections owns this descriptor.
    package let descriptor: Int32
    private let path: String
    private let inode: ino_t

    package init(at path: String, mode: UInt32) throws {
        // The kubelet ignores names that start with a dot.
        let temporary =
            "\(path.directoryPart)/.\(String(UInt32.random(in: 0...UInt32.max), radix: 16))"
        let limit = MemoryLayout.size(ofValue: sockaddr_un().sun_path) - 1
        guard max(path.utf8.count, temporary.utf8.count) <= limit else {
            throw MartletError(.usage, "\(path): the path of a socket has at most \(limit) bytes")
        }
        if let type = LocalFile.status(path).map({ $0.st_mode & S_IFMT }), type != S_IFSOCK {
            throw MartletError(.usage, "\(path) exists and is not a socket")
        }
        let socket = socket(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        let isBound = socket >= 0 && UnixAddress.path(temporary).use { bind(socket, $0, $1) } == 0
        var status = stat()
        guard isBound, chmod(temporary, mode) == 0, listen(socket, 1_024) == 0,
            stat(temporary, &status) == 0, rename(temporary, path) == 0
        else {
            let error = MartletError(errno: errno, "cannot listen on \(path)")
            if isBound { unlink(temporary) }
            if socket >= 0 { close(socket) }
            throw error
        }
        (descriptor, self.path, inode) = (socket, path, status.st_ino)
    }

    /// Removes the name, unless it belongs to a successor. Call this while the socket is open.
    package func remove() {
        if LocalFile.status(path)?.st_ino == inode { unlink(path) }
    }
}
