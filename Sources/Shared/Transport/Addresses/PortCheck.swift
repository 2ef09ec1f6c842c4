// Tells a stopped server from one that runs behind a faulty link. The TLS handshake needs large
// packets, whereas that of TCP does not.

package import Base
import Glibc
import NIOCore

package enum PortState: Comparable, Sendable {
    case silent
    /// The host runs, but no process listens.
    case closed
    case open
}

extension PeerAddress {
    /// Whether a process listens at the network address.
    package func acceptsConnections(within limit: Interval) -> Bool {
        portState(within: limit) == .open
    }

    /// Blocks for at most `limit` for the lookup, and for each of the first two addresses.
    package func portState(within limit: Interval) -> PortState {
        guard let name = NetworkName(network),
            case .success(let found)? = HostResolver.system.resolve([name.host], within: limit)
                .first
        else { return .silent }
        return found.prefix(2).reduce(.silent) { best, address in
            best == .open ? best : max(best, address.withPort(name.port).state(within: limit))
        }
    }
}

extension SocketAddress {
    fileprivate func state(within limit: Interval) -> PortState {
        let kind = Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue | SOCK_CLOEXEC.rawValue)
        let descriptor = socket(self.protocol.rawValue, kind, 0)
        guard descriptor >= 0 else { return .silent }
        defer { close(descriptor) }
        var code: Int32 = withSockAddr { connect(descriptor, $0, socklen_t($1)) == 0 ? 0 : errno }
        var entry = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        let milliseconds = Int32(clamping: limit.nanoseconds / 1_000_000)
        if code == EINPROGRESS, poll(&entry, 1, milliseconds) == 1 {
            var length = socklen_t(MemoryLayout<Int32>.size)
            getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &code, &length)
        }
        return code == 0 ? .open : code == ECONNREFUSED ? .closed : .silent
    }
}
