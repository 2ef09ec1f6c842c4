// Tells a stopped server from one that runs behind a faulty link. The TLS handshake needs large
// packets, whereas that of TCP does not.

package import Base
import Glibc
import NIOCore

extension PeerAddress {
    /// Whether a process listens at the network address. Blocks for at most `limit` for the lookup,
    /// and for each of the first two addresses.
    package func acceptsConnections(within limit: Interval) -> Bool {
        guard let name = NetworkName(network),
            case .success(let found)? = HostResolver.system.resolve([name.host], within: limit)
                .first
        else { return false }
        return found.prefix(2).contains { $0.withPort(name.port).accepts(within: limit) }
    }
}

extension SocketAddress {
    fileprivate func accepts(within limit: Interval) -> Bool {
        let kind = Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue | SOCK_CLOEXEC.rawValue)
        let descriptor = socket(self.protocol.rawValue, kind, 0)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        guard withSockAddr({ connect(descriptor, $0, socklen_t($1)) == 0 || errno == EINPROGRESS })
        else { return false }
        var entry = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        let milliseconds = Int32(clamping: limit.nanoseconds / 1_000_000)
        return poll(&entry, 1, milliseconds) == 1 && entry.revents == Int16(POLLOUT)
    }
}
