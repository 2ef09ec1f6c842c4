// The directory in which the plugins and the holder of a node meet. Only its owner can enter it.

import Base
import Glibc
import MartletKit
import Platform

struct HandoverDirectory: Sendable {
    enum Role: String {
        case plugin, holder
    }
    private let path: String

    /// Creates it below the plugin's directory.
    init(in parent: String) throws {
        path = parent + "/handover"
        try LocalFile.makeDirectories(parent)
        guard mkdir(path, 0o700) == 0 || errno == EEXIST else {
            throw MartletError(errno: errno, "mkdir \(path)")
        }
        guard let status = LocalFile.status(path.pathBytes, followLast: false),
            status.st_mode & (S_IFMT | 0o077) == S_IFDIR, status.st_uid == geteuid()
        else {
            throw MartletError(
                .denied, "\(path) must be a directory of user \(geteuid()) with mode 0700")
        }
        let limit = MemoryLayout.size(ofValue: sockaddr_un().sun_path) - 1
        guard socket(of: .plugin).utf8.count <= limit else {
            throw MartletError(
                .usage, "\(socket(of: .plugin)): the path of a socket has at most \(limit) bytes")
        }
    }

    private func socket(of role: Role) -> String { "\(path)/\(role).sock" }

    /// Nil while another process has the role. Every copy of the descriptor holds the lock, so it
    /// can be sent to a successor.
    func lock(_ role: Role) throws -> Descriptor? {
        let name = "\(path)/\(role).lock"
        let lock = try Descriptor(open(name, O_RDWR | O_CREAT | O_CLOEXEC, 0o600), from: name)
        if flock(lock.number, LOCK_EX | LOCK_NB) == 0 { return lock }
        guard errno == EWOULDBLOCK else { throw SystemCallError("flock") }
        return nil
    }

    /// The caller must have the role's lock.
    func listen(as role: Role) throws -> ChannelListener {
        let name = socket(of: role)
        guard unlink(name) == 0 || errno == ENOENT else { throw MartletError(errno: errno, name) }
        return try ChannelListener(on: .path(name))
    }

    /// Nil if no process listens.
    func connect(to role: Role) throws -> Peer? {
        do {
            return try Peer(DescriptorChannel(connectingTo: .path(socket(of: role))))
        } catch let error as SystemCallError where [ENOENT, ECONNREFUSED].contains(error.code) {
            return nil
        }
    }
}
