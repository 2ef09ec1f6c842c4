// Keys, and what is made of them. Whoever has the cell's key is of the cell: each server has it,
// and makes from it what it needs, so no other secret is ever spread or kept.
//
//   made of the cell's key              for
//   proofs                              both sides of a handshake
//   the key of the cell's authority     certificates (Transport/Certificate.swift)
//   a client's own key, by its number   what the masters' log says of that number, and no more
//   an S3 secret, from a client's key   the signatures of requests to an S3 gateway
//   the page token                      the pages of the masters
//   a seal, from an administrator's key the secret of a key that the administrator hands out

package import Base

/// The key of a cell, or a client's own.
package struct CellKey: Hashable, Sendable {
    /// The public part of a client key.
    package struct ClientInfo: Hashable, Sendable {
        /// Never 0.
        package var id: UInt64
        /// The public key of the cell's authority, which the secret does not tell.
        package var authority: [UInt8]

        package init(id: UInt64, authority: [UInt8]) {
            self.id = id
            self.authority = authority
        }
    }
    package private(set) var bytes: [UInt8]
    /// From another host it opens nothing without TLS.
    package var isSecure: Bool
    /// Nil for the cell key.
    package var client: ClientInfo?

    /// The 32 bytes of a key; nil for any other count.
    package init?(bytes: [UInt8], isSecure: Bool = false, client: ClientInfo? = nil) {
        guard bytes.count == 32 else { return nil }
        self.bytes = bytes
        self.isSecure = isSecure
        self.client = client
    }
    /// 64 hexadecimal digits, as in a key file; nil for anything else.
    package init?(hexadecimal text: some StringProtocol) {
        guard let bytes = [UInt8](hexadecimal: text) else { return nil }
        self.init(bytes: bytes)
    }

    private func made(for purpose: String, _ number: UInt64 = 0) -> [UInt8] {
        var writer = ByteWriter(capacity: 64)
        writer.append(Array("martlet \(purpose)".utf8))
        if number > 0 { writer.write(number) }
        return Digest(hmacOf: writer.bytes, key: bytes).bytes
    }
    /// What a caller calls it, so that a listener with several knows which one is meant.
    package var name: UInt64 { made(for: "key name").prefix(8).reduce(0) { $0 << 8 | UInt64($1) } }
    /// What opens the pages of the cell's masters, and nothing else: it does not tell the key. The
    /// token of a client key starts with its number.
    package var pageToken: String {
        (client.map { String($0.id, radix: 16) + "-" } ?? "") + made(for: "pages").hexadecimal
    }
    /// The S3 secret of a client key: 40 characters, from which the key cannot be derived.
    package var s3Secret: String { made(for: "s3").prefix(20).hexadecimal }
    private static let s3Prefix = "MART"
    /// The S3 access key of the client key with this number.
    package static func s3AccessKey(_ id: UInt64) -> String {
        let digits = String(id, radix: 16, uppercase: true)
        return s3Prefix + String(repeating: "0", count: 16 - digits.count) + digits
    }
    /// The inverse of `s3AccessKey`; nil for any other text.
    package static func clientID(ofS3AccessKey text: String) -> UInt64? {
        guard let id = UInt64(text.dropFirst(s3Prefix.count), radix: 16), id != 0 else {
            return nil
        }
        return s3AccessKey(id).utf8.elementsEqual(text.utf8) ? id : nil
    }
    /// Derives a client key. The label "grant" is part of the released derivation.
    package func clientKey(_ client: ClientInfo) -> CellKey {
        var own = self
        (own.bytes, own.client) = (made(for: "grant", client.id), client)
        return own
    }
    /// The secret of one client key, which only the holder of another one can read.
    package func issue(_ id: UInt64, to holder: UInt64) -> IssuedSecret {
        let (own, issued) = (
            clientKey(ClientInfo(id: holder, authority: [])),
            clientKey(ClientInfo(id: id, authority: []))
        )
        return IssuedSecret(holder: own.name, sealed: own.sealed(issued.bytes, of: id))
    }
    /// The key that was issued to this one; nil if the secret derives from another cell key.
    package func open(_ secret: IssuedSecret, of id: UInt64) -> CellKey? {
        guard secret.holder == name, let client else { return nil }
        return CellKey(
            bytes: sealed(secret.sealed, of: id), isSecure: isSecure,
            client: ClientInfo(id: id, authority: client.authority))
    }
    /// Each pad covers one secret only, because a key's number determines its secret.
    private func sealed(_ secret: [UInt8], of id: UInt64) -> [UInt8] {
        zip(secret, made(for: "issue", id)).map { $0 ^ $1 }
    }
    /// A secret number of the cell's authority; the first that is one is used.
    package func authority(_ number: UInt64) -> [UInt8] { made(for: "authority", number) }
    /// The same bytes, which only who has this key can read; and back. A key seals one text only.
    package func sealed(_ text: [UInt8]) -> [UInt8] {
        let pad = (0...text.count / 32).flatMap { made(for: "seal", UInt64($0 + 1)) }
        return zip(text, pad).map { $0 ^ $1 }
    }

    /// The proof that the listener has the key.
    package func listenerProof(hello: Hello, listener: PeerIdentity, nonce: [UInt8]) -> Digest {
        proof("martlet listener", hello, listener, nonce)
    }
    /// The proof that the caller has the key.
    package func callerProof(hello: Hello, listener: PeerIdentity, nonce: [UInt8]) -> Digest {
        proof("martlet caller", hello, listener, nonce)
    }
    private func proof(
        _ label: String, _ hello: Hello, _ listener: PeerIdentity, _ nonce: [UInt8]
    ) -> Digest {
        var writer = ByteWriter(capacity: 192)
        writer.write(label)
        hello.encode(into: &writer)
        listener.encode(into: &writer)
        writer.append(nonce)
        return Digest(hmacOf: writer.bytes, key: bytes)
    }
}
