// Lets `umount` wait until a mount process has stored all dirty data. The process, or its keeper,
// holds a socket, named after the mount's device, until it exits. It sends a message on that socket
// only if writes were lost.

import Base
import Glibc
import Platform
import Synchronization

/// The process that serves a mount, as another process observes it.
package final class MountProcess {
    private static let listener = Atomic<Int32>(-1)
    private static let messageLimit = 16 << 10
    private let socket: Descriptor
    /// The process id.
    package let id: Int32

    private static func address(_ device: String) -> UnixAddress {
        .abstract("martlet mount \(device)")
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
        while address(device).use({ bind(socket, $0, $1) }) != 0 {
            guard errno == EADDRINUSE else { return }
            sleep(1)
        }
        listen(socket, 64)
        listener.store(socket, ordering: .releasing)
    }

    /// Sends a last message to the waiting observers that run as root or as this user.
    static func announce(_ message: String) {
        let bytes = Array(message.utf8.prefix(messageLimit))
        while let observer = try? Descriptor(
            accept(listener.load(ordering: .acquiring), nil, nil), from: "accept")
        {
            guard let peer = observer.peer, peer.user == 0 || peer.user == geteuid() else {
                continue
            }
            // Fails only if the observer has exited.
            send(observer.number, bytes, bytes.count, Int32(MSG_NOSIGNAL | MSG_DONTWAIT))
        }
    }

    /// Returns nil if no process is registered for the device, or if that process belongs neither
    /// to root nor to the mount's owner.
    package init?(of entry: MountEntry) {
        guard let socket = try? Descriptor(Self.makeSocket(), from: "socket"),
            Self.address(entry.device).use({ connect(socket.number, $0, $1) }) == 0,
            let peer = socket.peer, peer.user == 0 || peer.user == entry.owner
        else { return nil }
        (self.socket, id) = (socket, peer.process)
    }

    /// The command line of a process; empty if this process cannot see it.
    package static func arguments(of process: Int32) -> [String] {
        readProcessFile("cmdline", of: process)?.split(separator: "\0").map(String.init) ?? []
    }

    /// What the process announced before its end. Valid once `hasEnded` is true.
    package var lastMessage: String? {
        var bytes = [UInt8](repeating: 0, count: Self.messageLimit)
        let count = recv(socket.number, &bytes, bytes.count, Int32(MSG_PEEK))
        return count > 0 ? String(decoding: bytes[..<count], as: UTF8.self) : nil
    }

    /// Whether the process exits, or sends its last message, within the timeout.
    package func hasEnded(within milliseconds: Int32) -> Bool {
        socket.isReadable(within: .milliseconds(Int64(milliseconds)))
    }
}
