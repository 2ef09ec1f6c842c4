// The names for which an exported authority is valid (RFC 5280, 4.2.1.10). Every server can derive
// the authority's private key, so a browser must not trust it for other sites.

import NIOCore

/// Host names, domains, addresses and networks. The name `martlet` is always included.
package struct NameConstraints: Sendable {
    private var names: Set<String> = [Certificate.commonHostName]
    /// Host names of one label. They must not open the top-level domain of the same name.
    private var shortNames: Set<String> = []
    /// Entries of the form `ADDRESS/MASK`. Without any entry, addresses would be unconstrained.
    /// These two are the unspecified addresses, which lead to no host.
    private var networks: Set<String> = [
        "0.0.0.0/" + mask(32, isIPv6: false), "::/" + mask(128, isIPv6: true),
    ]

    /// Permits only `martlet`.
    package init() {}

    /// Permits a domain with its subdomains, an IP address, or `ADDRESS/BITS`. False if the text is
    /// none of these.
    package mutating func permit(_ text: String) -> Bool {
        let parts = text.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
        guard let address = try? SocketAddress(ipAddress: String(parts[0]), port: 0).ipAddress
        else {
            guard let name = Certificate.hostName(text) else { return false }
            names.insert(name)
            shortNames.remove(name)
            return true
        }
        let width = address.contains(":") ? 128 : 32
        guard let bits = parts.count > 1 ? Int(parts[1]) : width, (1...width).contains(bits) else {
            return false
        }
        networks.insert("\(address)/\(Self.mask(bits, isIPv6: width == 128))")
        return true
    }

    /// Permits the hosts of servers and their addresses. Blocks while names are resolved.
    package mutating func permit(servers hosts: [String]) {
        for name in hosts.compactMap(Certificate.hostName) {
            if names.insert(name).inserted, !name.contains(".") { shortNames.insert(name) }
        }
        for case .success(let addresses) in HostResolver.system.resolve(hosts) {
            for address in addresses.compactMap(\.ipAddress) { _ = permit(address) }
        }
    }

    /// The extension in the configuration syntax of libcrypto.
    var configuration: String {
        let closed = shortNames.filter { short in !names.contains { $0.hasSuffix(".\(short)") } }
        var entries = ["critical"]
        entries += names.sorted().map { "permitted;DNS:\($0)" }
        entries += networks.sorted().map { "permitted;IP:\($0)" }
        entries += closed.sorted().map { "excluded;DNS:.\($0)" }
        return entries.joined(separator: ",")
    }

    private static func mask(_ bits: Int, isIPv6: Bool) -> String {
        let (groups, width) = isIPv6 ? (8, 16) : (4, 8)
        return (0..<groups).map { (group: Int) -> String in
            let ones = min(max(bits - group * width, 0), width)
            let value: Int = (1 << width) - (1 << (width - ones))
            return String(value, radix: isIPv6 ? 16 : 10)
        }.joined(separator: isIPv6 ? ":" : ".")
    }
}
