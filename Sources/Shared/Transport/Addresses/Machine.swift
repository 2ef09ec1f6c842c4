// What this process knows of the machine it runs on, and the ways from here to a peer.

package import Base
import Glibc
import NIOCore
import Wire

/// The machine.
package enum Machine {
    /// Random for each boot of the kernel: processes with the same one share its Unix sockets.
    /// Empty where the kernel does not say.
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
    /// Whether only this machine has it: a Unix socket, or the loopback interface.
    var isLocal: Bool {
        guard let host = ipAddress else { return true }
        return host.hasPrefix("127.") || host == "::1" || host.hasPrefix("::ffff:127.")
    }
}

extension PeerAddress {
    /// Whether others may hear what is said there.
    var isElsewhere: Bool { usableSocket == nil && isOnNetwork }
    /// Whether its host and port are more than this machine's own.
    package var isOnNetwork: Bool {
        guard let name = NetworkName(network) else { return false }
        return name.literal.map { !$0.isLocal } ?? (name.host != "localhost")
    }
    /// The Unix socket, where this process can use it: same machine, and a path that fits.
    package var usableSocket: String? {
        guard !socket.isEmpty, !machine.isEmpty, machine == Machine.bootID,
            socket.utf8.count <= Self.socketPathBound
        else { return nil }
        return socket
    }
    /// Where it can be reached from here, the best place first. The same boot id does not mean the
    /// same files: in a container there may be nothing at the socket's path, or somebody else.
    fileprivate var places: [PeerAddress] {
        let local = usableSocket.map { PeerAddress(network: "", socket: $0, machine: machine) }
        guard !network.isEmpty else { return [local ?? self] }
        return (local.map { [$0] } ?? []) + [PeerAddress(network: network, socket: "", machine: "")]
    }
    /// Bytes of a Unix socket's path.
    package static let socketPathBound = 107
    /// For people: where this process reaches it.
    package var display: String { usableSocket ?? (network.isEmpty ? socket : network) }
}

/// A way to a peer: by its socket or over the network, and in which version of the protocol.
package struct Way: Hashable, Sendable {
    package let address: PeerAddress
    package let version: UInt16

    /// The best way.
    package init(to peer: PeerAddress) { self.init(peer.places[0], Hello.versions.upperBound) }
    private init(_ address: PeerAddress, _ version: UInt16) {
        self.address = address
        self.version = version
    }

    /// What to try when this one failed: the version before, where somebody of an older release
    /// answered, else the next place. Nil: nothing else is worth a try.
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
