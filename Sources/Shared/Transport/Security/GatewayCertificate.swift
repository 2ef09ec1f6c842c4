// The certificates that the leader issues to a gateway without the cell key (S20).

import Glibc
import NIOCore
import NIOSSL
import Platform
package import Wire

extension CertificateRequest {
    /// The chain from the authorities of these cell keys; empty if the request is invalid.
    package func chain(signedWith keys: [CellKey]) -> [[UInt8]] {
        let address = try? SocketAddress(ipAddress: name, port: 0).ipAddress
        let isWildcard = name.hasPrefix("*.")
        let host = Certificate.hostName(isWildcard ? String(name.dropFirst(2)) : name)
        guard let subject = KeyPair(point: point), !keys.isEmpty,
            address != nil || host != nil && host != Certificate.commonHostName
        else { return [] }
        let names = host.map { [(isWildcard ? "*." : "") + $0] } ?? []
        return Certificate.chain(
            of: subject, names: [Certificate.gatewayHostName] + names,
            addresses: address.map { [$0] } ?? [], authorities: keys.map(KeyPair.authority),
            now: time(nil))
    }
}

extension ServerCertificate {
    /// A host can have hundreds of addresses, and each needs a certificate of its own.
    private static let mostAddresses = 32

    /// Gets certificates for a new key pair. `names` are as for `HTTPListener.Security.cell`. After
    /// an error, the earlier certificates stay in use.
    package func renew(for names: [String], _ issue: (CertificateRequest) throws -> [[UInt8]])
        throws
    {
        let pair = KeyPair.fresh()
        func chain(_ name: String) throws -> [[UInt8]] {
            try issue(CertificateRequest(point: pair.point, name: name))
        }
        var named: [String: [[UInt8]]] = [:]
        for name in SecureSide.hostNames(among: names) where name != Certificate.commonHostName {
            named[name] = try chain(name)
        }
        var addresses = SecureSide.addresses(among: names)
        if addresses.isEmpty {
            let local = try System.enumerateDevices().compactMap { $0.address?.hostAddress }
            addresses = local.filter { !$0.hasPrefix("fe80:") }
        }
        var new: [String?: NIOSSLContext] = [:]
        for address in addresses.prefix(Self.mostAddresses) {
            new[address] = try SecureSide.context(
                SecureSide.listener(pair, chain: try chain(address), named: named))
            new[nil] = new[nil] ?? new[address]
        }
        contexts.withLock { $0 = new }
    }
}
