// TLS 1.3 between hosts. A server shows a certificate of the cell's authority; a caller then proves
// by the handshake within (HandshakeSteps.swift) which key it has, so it needs no certificate.
//
//   connection                                   without TLS
//   by a Unix socket, or from this machine       taken
//   from another host, the key asks for TLS      refused, with the reason
//   from another host, it does not               taken: the cell was made without
//
// Invariant: certificates are made anew each day and when the keys change, and last a month.

import NIOCore
import NIOSSL
import Synchronization
import Wire

/// One side of TLS.
final class SecureSide: Sendable {
    private struct Made: Sendable {
        var keys: [CellKey]
        /// Of the wall clock, in seconds.
        var time: Int
        var context: NIOSSLContext
    }
    private static let renewal = 86_400

    private let keys: KeyRing
    /// What callers may call this server; nil: it is the side that calls.
    private let names: [String]?
    private let made = Mutex<Made?>(nil)

    init(calling keys: KeyRing) { (self.keys, names) = (keys, nil) }
    init(listening keys: KeyRing, names: [String]) { (self.keys, self.names) = (keys, names) }

    /// What encrypts, before all else on its connection.
    func handler() throws -> any ChannelHandler {
        let context = try context()
        return names == nil
            ? try NIOSSLClientHandler(context: context, serverHostname: nil)
            : NIOSSLServerHandler(context: context)
    }
    private func context() throws -> NIOSSLContext {
        let (keys, now) = (keys.all, keys.wall())
        return try made.withLock { made in
            if let made, made.keys == keys, abs(now - made.time) < Self.renewal {
                return made.context
            }
            let configuration =
                if let names {
                    try Self.listener(keys.map { KeyPair.authority(of: $0) }, names, now)
                } else {
                    try Self.caller(keys.map(\.authorityPoint), now)
                }
            let context = try NIOSSLContext(configuration: configuration)
            made = Made(keys: keys, time: now, context: context)
            return context
        }
    }

    private static func listener(
        _ authorities: [KeyPair], _ names: [String], _ now: Int
    ) throws -> TLSConfiguration {
        let pair = KeyPair.fresh()
        let authority = authorities[0]
        let chain =
            [Certificate.ofServer(pair, names: names, authority: authority, now: now)]
            // Who has not got the new key yet knows only the authority of the one before.
            + authorities.dropFirst().map { other in
                Certificate.ofAuthority(authority, signedBy: other, by: other, now: now)
            }
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: try chain.map {
                .certificate(try NIOSSLCertificate(bytes: $0, format: .der))
            },
            privateKey: .privateKey(try NIOSSLPrivateKey(bytes: pair.secret, format: .der)))
        configuration.minimumTLSVersion = .tlsv13
        return configuration
    }
    /// Trusts these authorities, and nobody else.
    private static func caller(_ authorities: [[UInt8]], _ now: Int) throws -> TLSConfiguration {
        let signer = KeyPair.fresh()
        let roots = try authorities.compactMap { KeyPair(point: $0) }.map { authority in
            try NIOSSLCertificate(
                bytes: Certificate.ofAuthority(authority, signedBy: signer, now: now), format: .der)
        }
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.minimumTLSVersion = .tlsv13
        configuration.trustRoots = .certificates(roots)
        // Who answers is known by the handshake within, wherever it is.
        configuration.certificateVerification = .noHostnameVerification
        return configuration
    }
}

/// Handshakes of TLS that have begun and not ended, by host. Each costs the event loop a signature,
/// so a host that leaves many open gets no more.
final class Greetings: Sendable {
    /// Two for each disk that a server can have.
    private static let most = 128
    private let open = Mutex<[String: Int]>([:])

    /// False: it has too many.
    func begin(_ host: String) -> Bool {
        open.withLock { open in
            guard open[host, default: 0] < Self.most else { return false }
            open[host, default: 0] += 1
            return true
        }
    }
    func end(_ host: String) {
        open.withLock { open in open[host] = open[host].flatMap { $0 > 1 ? $0 - 1 : nil } }
    }
}

extension NIOSSLError {
    /// Why a connection ended. What trying again would not mend is a refusal.
    var failure: TransportError {
        guard case .handshakeFailed(let reason) = self else { return .closed("TLS: \(self)") }
        let text = "\(reason)"
        if text.contains("CERTIFICATE_VERIFY_FAILED") {
            return .refused(
                .wrongKey,
                "the server's certificate is of another cell or key, or not valid now: compare "
                    + "the key files, and the clocks of both hosts")
        }
        if text.contains("PROTOCOL_VERSION") || text.contains("UNSUPPORTED_PROTOCOL") {
            return .refused(.version, "it does not speak TLS 1.3")
        }
        return text.contains("WRONG_VERSION_NUMBER") || text.contains("EOF")
            ? .closed("it does not speak TLS: is its release an older one?")
            : .closed("TLS: \(text)")
    }
}
