// Lets `umount` wait until a mount process has stored all dirty data. The process holds a socket,
// named after the mount's device, until it exits. It sends a message on that socket only if writes
// were lost.

import Glibc
import Synchronization

/// The process that serves a mount, as another process observes it.
package final class MountProcess {
    private static let listener = Atomic<Int32>(-1)
    private static let messageLimit = 16 << 10
    private let socket: Int32
    /// The process id.
    package let id: Int32

    /// The socket has an abstract name, which disappears with the process.
    private static func withAddress<Result>(
        _ device: String, _ body: (UnsafePointer<sockaddr>, socklen_t) -> Result
    ) -> Result {
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        let name = [0] + Array("martlet mount \(device)".utf8)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: name) }
        let length = MemoryLayout<sa_family_t>.size + name.count
        return withUnsafePointer(to: address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                body($0, socklen_t(length))
            }
        }
    }

    private static func makeSocket() -> Int32 {
        let kind = SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue
        return Glibc.socket(AF_UNIX, Int32(kind), 0)
    }

    /// Registers this process as the server of a device until it exits. This can block, so it needs
    /// its own thread: the kernel reuses a device number while the previous process is still
    /// flushing.
    static func serve(_ device: String) {
        let socket = makeSocket()
        guard socket >= 0 else { return }
        while withAddress(device, { bind(socket, $0, $1) }) != 0 {
            guard errno == EADDRINUSE else { return }
            sleep(1)
        }
        listen(socket, 64)
        listener.store(socket, ordering: .releasing)
    }

    /// Sends a last message to the waiting observers that run as root or as this user.
    static func announce(_ message: String) {
        let bytes = Array(message.utf8.prefix(messageLimit))
        while case let observer = accept(listener.load(ordering: .acquiring), nil, nil),
            observer >= 0
        {
            defer { close(observer) }
            guard let peer = peer(of: observer), peer.user == 0 || peer.user == geteuid() else {
                continue
            }
            // Fails only if the observer has exited.
            send(observer, bytes, bytes.count, Int32(MSG_NOSIGNAL | MSG_DONTWAIT))
        }
    }

    private static func peer(of socket: Int32) -> (process: pid_t, user: uid_t)? {
        // struct ucred, which the C library hides: process, user, group.
        var peer: [UInt32] = [0, 0, 0]
        var length = socklen_t(12)
        guard getsockopt(socket, SOL_SOCKET, SO_PEERCRED, &peer, &length) == 0 else { return nil }
        return (pid_t(peer[0]), peer[1])
    }

    /// Returns nil if no process is registered for the device, or if that process belongs neither
    /// to root nor to the mount's owner.
    package init?(of entry: MountEntry) {
        let socket = Self.makeSocket()
        guard socket >= 0 else { return nil }
        guard Self.withAddress(entry.device, { connect(socket, $0, $1) }) == 0,
            let peer = Self.peer(of: socket), peer.user == 0 || peer.user == entry.owner
        else {
            close(socket)
            return nil
        }
        self.socket = socket
        id = peer.process
    }
    deinit { close(socket) }

    /// What the process announced before its end. Valid once `hasEnded` is true.
    package var lastMessage: String? {
        var bytes = [UInt8](repeating: 0, count: Self.messageLimit)
        let count = recv(socket, &bytes, bytes.count, Int32(MSG_PEEK))
        return count > 0 ? String(decoding: bytes[..<count], as: UTF8.self) : nil
    }

    /// Whether the process exits, or sends its last message, within the timeout.
    package func hasEnded(within milliseconds: Int32) -> Bool {
        var request = pollfd(fd: socket, events: Int16(POLLIN), revents: 0)
        return poll(&request, 1, milliseconds) > 0
    }
}
