// TLS 1.3 between hosts. A server presents a certificate of the cell's authority. A caller needs no
// certificate, because it proves its key in the inner handshake (HandshakeSteps.swift).
//
//   connection                                   without TLS
//   by a Unix socket, or from this machine       accepted
//   from another host, the key asks for TLS      refused, with the reason
//   from another host, it does not               accepted: the cell was created without TLS
//
// Invariants:
//  1. Certificates are valid for a month. They are reissued daily, and when the keys change.
//  2. Beside `martlet`, a certificate has only the host name that the caller asked for, or else IP
//     addresses. Name constraints reject a certificate for any one name that they do not permit.

import NIOCore
import NIOSSL
import Platform
import Wire

/// The TLS configuration of a caller or of a listener.
final class SecureSide: Sendable {
    private struct Made: Sendable {
        var keys: [CellKey]
        /// The wall-clock time of its creation, in seconds.
        var time: Int
        var context: NIOSSLContext
    }
    private static let renewal = 86_400
    private static let contextLimit = 64

    private let keys: KeyRing
    /// The host names and addresses of this server; nil for a caller.
    private let names: [String]?
    /// The cached contexts, by the IP addresses in their certificate.
    private let made = Locked<[[String]: Made]>([:])

    init(calling keys: KeyRing) { (self.keys, names) = (keys, nil) }
    init(listening keys: KeyRing, names: [String]) { (self.keys, self.names) = (keys, names) }

    /// The TLS handler, which must come first in the pipeline. `local` is the dialed address.
    func handler(at local: SocketAddress? = nil) throws -> any ChannelHandler {
        let configured = Self.addresses(among: names ?? [])
        let dialed = local?.hostAddress.map { [$0] } ?? []
        let context = try context(for: configured.isEmpty ? dialed : configured)
        return names == nil
            ? try NIOSSLClientHandler(context: context, serverHostname: nil)
            : NIOSSLServerHandler(context: context)
    }
    static func addresses(among names: [String]) -> [String] {
        let addresses = names.compactMap { try? SocketAddress(ipAddress: $0, port: 0) }
        return Set(addresses.filter { !$0.isWildcard }.compactMap(\.hostAddress)).sorted()
    }
    static func hostNames(among names: [String]) -> Set<String> {
        Set(names.compactMap(Certificate.hostName) + names.filter { $0.hasPrefix("*.") })
    }

    static func context(_ configuration: TLSConfiguration) throws -> NIOSSLContext {
        var configuration = configuration
        // A silent peer would keep a closed connection for the default of five seconds.
        configuration.shutdownTimeout = .milliseconds(250)
        return try NIOSSLContext(configuration: configuration)
    }

    private func context(for addresses: [String]) throws -> NIOSSLContext {
        let (keys, now) = (keys.all, keys.wall())
        return try made.withLock { made in
            if let made = made[addresses], made.keys == keys, abs(now - made.time) < Self.renewal {
                return made.context
            }
            let configuration =
                if let names {
                    try Self.listener(keys.map { KeyPair.authority(of: $0) }, names, addresses, now)
                } else {
                    try Self.caller(keys.map(\.authorityPoint), now)
                }
            let context = try Self.context(configuration)
            if made.count >= Self.contextLimit { made = [:] }
            made[addresses] = Made(keys: keys, time: now, context: context)
            return context
        }
    }

    private static func listener(
        _ authorities: [KeyPair], _ names: [String], _ addresses: [String], _ now: Int
    ) throws -> TLSConfiguration {
        let pair = KeyPair.fresh()
        func chain(names: [String] = [], addresses: [String] = []) -> [[UInt8]] {
            Certificate.chain(
                of: pair, names: [Certificate.commonHostName] + names, addresses: addresses,
                authorities: authorities, now: now)
        }
        var named = Dictionary(hostNames(among: names).map { ($0, chain(names: [$0])) }) { $1 }
        named[Certificate.commonHostName] = chain()
        return try listener(pair, chain: chain(addresses: addresses), named: named)
    }

    /// A caller that asks for a host name gets its chain in `named`, and any other gets `chain`.
    static func listener(_ pair: KeyPair, chain: [[UInt8]], named: [String: [[UInt8]]]) throws
        -> TLSConfiguration
    {
        func sources(_ chain: [[UInt8]]) throws -> [NIOSSLCertificateSource] {
            try chain.map { .certificate(try NIOSSLCertificate(bytes: $0, format: .der)) }
        }
        let chains = try named.mapValues(sources)
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: try sources(chain),
            privateKey: .privateKey(try NIOSSLPrivateKey(bytes: pair.secret, format: .der)))
        configuration.sslContextCallback = { hello, promise in
            var choice = NIOSSLContextConfigurationOverride.noChanges
            choice.certificateChain = (hello.serverHostname?.lowercased()).flatMap { name in
                chains[name] ?? chains["*" + name.drop { $0 != "." }]
            }
            promise.succeed(choice)
        }
        // Callers show no certificate, so the system's authorities need not be loaded.
        configuration.trustRoots = .certificates([])
        configuration.minimumTLSVersion = .tlsv13
        return configuration
    }
    /// Trusts only these authorities, and no certificate that they have issued to a gateway.
    private static func caller(_ authorities: [[UInt8]], _ now: Int) throws -> TLSConfiguration {
        let signer = KeyPair.fresh()
        let roots = try authorities.compactMap { KeyPair(point: $0) }.map { authority in
            let root = Certificate.ofAuthority(
                authority, signedBy: signer,
                constraints: "critical,excluded;DNS:\(Certificate.gatewayHostName)", now: now)
            return try NIOSSLCertificate(bytes: root, format: .der)
        }
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.minimumTLSVersion = .tlsv13
        configuration.trustRoots = .certificates(roots)
        // The inner handshake identifies the server, whatever its host name.
        configuration.certificateVerification = .noHostnameVerification
        return configuration
    }
}

/// Counts the unfinished TLS handshakes of each host. Each handshake costs the event loop a
/// signature, so their number is limited.
final class Greetings: Sendable {
    /// Two for each disk that a server can have.
    private static let most = 128
    private let open = Locked<[String: Int]>([:])

    /// Returns false if the host has reached the limit.
    func begin(_ host: String) -> Bool {
        open.withLock { open in
            guard open[host, default: 0] < Self.most else { return false }
            open[host, default: 0] += 1
            return true
        }
    }
    func count(of host: String) -> Int { open.withLock { $0[host, default: 0] } }
    func end(_ host: String) {
        open.withLock { open in open[host] = open[host].flatMap { $0 > 1 ? $0 - 1 : nil } }
    }
}

extension NIOSSLError {
    /// The transport error. A failure that a retry cannot fix becomes a refusal.
    var failure: TransportError {
        guard case .handshakeFailed(let reason) = self else { return .closed("TLS: \(self)") }
        let text = "\(reason)"
        if text.contains("CERTIFICATE_VERIFY_FAILED") {
            return .refused(
                .wrongKey,
                "the server's certificate belongs to another cell or key, or is not valid "
                    + "now: compare the key files and the clocks of both hosts")
        }
        if text.contains("PROTOCOL_VERSION") || text.contains("UNSUPPORTED_PROTOCOL") {
            return .refused(.version, "the peer does not support TLS 1.3")
        }
        if text.contains("EOF") {
            return .closed("the peer closed the connection during the TLS handshake")
        }
        return text.contains("WRONG_VERSION_NUMBER")
            ? .closed("the peer does not use TLS")
            : .closed("TLS: \(text)")
    }
}
