// The identity and the addresses of this machine, and the routes from it to a peer.

package import Base
import Glibc
import NIOCore
import Wire

package enum Machine {
    /// The kernel's random boot ID. Processes with the same one can share Unix sockets. It is empty
    /// if the kernel does not provide it.
    package static let bootID: String = {
        guard let file = fopen("/proc/sys/kernel/random/boot_id", "r") else { return "" }
        defer { fclose(file) }
        var line = [UInt8](repeating: 0, count: 64)
        let count = fread(&line, 1, line.count, file)
        return String(decoding: line.prefix(count).prefix { $0 > 32 }, as: UTF8.self)
    }()

    /// Whether one of its interfaces has this address. Listing the interfaces would need a netlink
    /// socket, which the systemd units forbid.
    static func has(_ address: SocketAddress) -> Bool {
        let kind = Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue)
        let probe = socket(address.protocol.rawValue, kind, 0)
        guard probe >= 0 else { return false }
        defer { close(probe) }
        return address.withPort(0).withSockAddr { bind(probe, $0, socklen_t($1)) == 0 }
    }
}

extension SocketAddress {
    /// Whether it stands for all addresses of this machine.
    var isWildcard: Bool { ipAddress == "0.0.0.0" || ipAddress == "::" }
    /// The IP address, in IPv4 form if it is an IPv4 address on an IPv6 socket.
    var hostAddress: String? {
        ipAddress.map { $0.hasPrefix("::ffff:") && $0.contains(".") ? String($0.dropFirst(7)) : $0 }
    }
    func withPort(_ port: Int) -> SocketAddress {
        var address = self
        address.port = port
        return address
    }
    /// Whether only this machine can reach the address: a Unix socket, or a loopback address.
    var isLocal: Bool {
        guard let host = ipAddress else { return true }
        return host.hasPrefix("127.") || host == "::1" || host.hasPrefix("::ffff:127.")
    }
}

extension PeerAddress {
    /// Whether the traffic to this peer crosses a network, where others could read it.
    var isElsewhere: Bool { usableSocket == nil && isOnNetwork }
    /// Whether the network address is other than a loopback address.
    package var isOnNetwork: Bool {
        guard let name = NetworkName(network) else { return false }
        return name.literal.map { !$0.isLocal } ?? (name.host != "localhost")
    }
    /// Whether the peer listens on an address of this host. It may wait for a name server.
    package var isOnThisHost: Bool {
        guard let name = NetworkName(network) else { return usableSocket != nil }
        let address = try? SocketAddress.makeAddressResolvingHost(name.host, port: name.port)
        return address.map(Machine.has) ?? false
    }
    /// The Unix socket, if the peer is on this machine and the path is short enough.
    package var usableSocket: String? {
        guard !socket.isEmpty, !machine.isEmpty, machine == Machine.bootID,
            socket.utf8.count <= Self.socketPathBound
        else { return nil }
        return socket
    }
    /// The addresses to try, best first. The network address remains a fallback even with the same
    /// boot ID, because in a container the socket's path may be missing or belong to another
    /// server.
    fileprivate var places: [PeerAddress] {
        let local = usableSocket.map { PeerAddress(network: "", socket: $0, machine: machine) }
        guard !network.isEmpty else { return [local ?? self] }
        return (local.map { [$0] } ?? []) + [PeerAddress(network: network, socket: "", machine: "")]
    }
    /// The maximum length of a Unix socket's path, in bytes.
    package static let socketPathBound = 107
    /// The address that this process uses, for messages.
    package var display: String { usableSocket ?? (network.isEmpty ? socket : network) }
}

/// A route to a peer: its Unix socket or its network address, and a protocol version.
package struct Way: Hashable, Sendable {
    package let address: PeerAddress
    package let version: UInt16

    /// The first route to try.
    package init(to peer: PeerAddress) { self.init(peer.places[0], Hello.versions.upperBound) }
    private init(_ address: PeerAddress, _ version: UInt16) {
        self.address = address
        self.version = version
    }

    /// The route to try after a failure. That is the previous protocol version if the peer refused
    /// this one, and otherwise the next address. Nil if no other route can help.
    package func next(after error: TransportError, to peer: PeerAddress) -> Way? {
        if case .refused(.version, _) = error, version > Hello.versions.lowerBound {
            return Way(address, version - 1)
        }
        guard error.isOfWay, let place = peer.places.firstIndex(of: address),
            place + 1 < peer.places.count
        else { return nil }
        return Way(peer.places[place + 1], Hello.versions.upperBound)
    }
}
