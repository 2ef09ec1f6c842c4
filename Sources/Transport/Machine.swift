// What this process knows of the machine it runs on, and addresses as people write them.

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
}

/// A `host:port`, the host of an IPv6 address in brackets.
struct NetworkName: Hashable {
    var host: String
    var port: Int

    init?(_ text: String) {
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[colon...].dropFirst())
        else { return nil }
        var host = text[..<colon]
        if host.hasPrefix("["), host.hasSuffix("]") { host = host.dropFirst().dropLast() }
        guard !host.isEmpty else { return nil }
        self.host = String(host)
        self.port = Int(port)
    }
    /// The text of an IP address and port; "unix" for the other end of a Unix socket.
    static func text(_ address: SocketAddress) -> String {
        guard let host = address.ipAddress else { return "unix" }
        return host.contains(":")
            ? "[\(host)]:\(address.port ?? 0)" : "\(host):\(address.port ?? 0)"
    }
}

extension SocketAddress {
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
        guard let plain = try? SocketAddress(ipAddress: name.host, port: name.port) else {
            return name.host != "localhost"
        }
        return !plain.isLocal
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
