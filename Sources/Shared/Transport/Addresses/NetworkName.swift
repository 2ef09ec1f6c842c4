// Network addresses as they appear on command lines and in messages.

import NIOCore

/// A host and a port. The text form is `HOST:PORT`, with an IPv6 address in brackets.
package struct NetworkName: Hashable, Sendable, CustomStringConvertible {
    /// A host name or an IP address, without brackets.
    package var host: String
    package var port: Int

    /// Parses `HOST:PORT`. The port follows the last colon.
    package init?(_ text: String) {
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[colon...].dropFirst())
        else { return nil }
        self.init(host: text[..<colon], port: Int(port))
    }

    /// Parses `HOST[:PORT]`. Text that is a whole IPv6 address has no port.
    package init?(_ text: String, defaultPort: Int) {
        if let name = Self(host: text[...], port: defaultPort) {
            self = name
        } else {
            self.init(text)
        }
    }

    private init?(host: Substring, port: Int) {
        let isBracketed = host.hasPrefix("[") && host.hasSuffix("]")
        let host = isBracketed ? host.dropFirst().dropLast() : host
        guard (1...255).contains(host.utf8.count),
            !host.contains(where: { $0.isWhitespace || "[]/,".contains($0) })
        else { return nil }
        // A link-local IPv6 address ends in the name of an interface.
        let parts = host.split(separator: "%", maxSplits: 1, omittingEmptySubsequences: false)
        if host.contains(":") {
            guard (try? SocketAddress(ipAddress: String(parts[0]), port: 0)) != nil,
                !parts.dropFirst().contains(where: { $0.contains(":") })
            else { return nil }
        }
        self.host = String(host)
        self.port = port
    }

    package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

    /// The address, if the host is an IP address and needs no lookup.
    var literal: SocketAddress? { try? SocketAddress(ipAddress: host, port: port) }
    /// Whether the host is an IP address.
    package var isLiteral: Bool { literal != nil }

    /// Whether the text is a host name in the form that certificates use, apart from its case.
    package static func isHostName(_ text: String) -> Bool {
        Certificate.hostName(text) == text.lowercased()
    }

    /// The text of an IP address and port; "unix" for the other end of a Unix socket.
    static func text(_ address: SocketAddress) -> String {
        address.ipAddress.flatMap { Self(host: $0[...], port: address.port ?? 0) }?.description
            ?? "unix"
    }
}
