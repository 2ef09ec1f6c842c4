// Certificates of the cell's own authority, by libcrypto. The authority is a number made of the
// cell's key: each server knows it without being told, and makes a certificate for itself when it
// needs one.

import Base
import CCrypto
import Glibc
package import Wire

/// A key pair on P-256, or its public half.
final class KeyPair {
    fileprivate let raw: OpaquePointer
    /// Empty where only the public half is known.
    private let number: [UInt8]

    private init(_ raw: OpaquePointer, number: [UInt8] = []) {
        self.raw = raw
        self.number = number
    }
    deinit { EVP_PKEY_free(raw) }

    /// RFC 5915, and RFC 5480 for the public half alone: what comes before the number, the curve,
    /// and what comes before the point.
    private static let head: [UInt8] = [0x02, 0x01, 0x01, 0x04, 0x20]
    private static let curve: [UInt8] = [
        0xA0, 0x0A, 0x06, 0x08, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x03, 0x01, 0x07,
    ]
    private static let pointHead: [UInt8] = [0xA1, 0x44, 0x03, 0x42, 0x00]
    private static let publicHead: [UInt8] = [
        0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x02, 0x01, 0x06, 0x08,
        0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
    ]

    /// Of a secret number of 32 bytes; nil for one in 2^32, which the curve may not have.
    convenience init?(secret: [UInt8]) {
        guard secret.count == 32, secret.prefix(4) != [0xFF, 0xFF, 0xFF, 0xFF] else { return nil }
        let coded = [0x30, 0x31] + Self.head + secret + Self.curve
        let raw = coded.withUnsafeBufferPointer { buffer in
            var start = buffer.baseAddress
            return d2i_PrivateKey(EVP_PKEY_EC, nil, &start, coded.count)
        }
        guard let raw else { return nil }
        self.init(raw, number: secret)
    }
    /// The public half alone, a point of 65 bytes.
    convenience init?(point: [UInt8]) {
        let coded = Self.publicHead + point
        let raw = coded.withUnsafeBufferPointer { buffer in
            var start = buffer.baseAddress
            return d2i_PUBKEY(nil, &start, coded.count)
        }
        guard point.count == 65, let raw else { return nil }
        self.init(raw)
    }
    /// One that nobody else has.
    static func fresh() -> KeyPair {
        while true { if let pair = KeyPair(secret: freshNonce()) { return pair } }
    }
    /// That of a cell's authority.
    static func authority(of key: CellKey) -> KeyPair {
        var number: UInt64 = 1
        while true {
            if let pair = KeyPair(secret: key.authority(number)) { return pair }
            number += 1
        }
    }

    /// The public half.
    var point: [UInt8] { Array(coded { i2d_PUBKEY(raw, $0) }.suffix(65)) }
    /// The key identifier of RFC 7093, method 1: 20 bytes, in hexadecimal.
    fileprivate var identifier: String { Digest(sha256: point).bytes.prefix(20).hexadecimal }
    /// Both halves.
    var secret: [UInt8] {
        [0x30, 0x77] + Self.head + number + Self.curve + Self.pointHead + point
    }
}

/// What a function of libcrypto writes: it says how long that is where it gets no place for it.
private func coded(
    _ write: (UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>?) -> Int32
) -> [UInt8] {
    let length = Int(write(nil))
    precondition(length > 0, "libcrypto has no memory")
    return [UInt8](unsafeUninitializedCapacity: length) { buffer, count in
        var place = buffer.baseAddress
        count = Int(write(&place))
    }
}

/// Certificates, as DER.
enum Certificate {
    /// Seconds that one is valid: before now, for clocks that are behind, and from now on.
    private static let (before, after) = (2 * 86_400, 30 * 86_400)
    private static let authorityAfter = 3_650 * 86_400
    /// The name that every server answers to.
    static let commonHostName = "martlet"

    /// What the authority is called: by its key, so that a new one has another name.
    private static func name(of authority: KeyPair) -> String {
        "Martlet cell " + authority.point.suffix(8).hexadecimal
    }

    /// That of an authority of which maybe only the public half is known here: whoever trusts it
    /// does so for its key, so anybody may have signed it. `by`: for those who trust another one.
    static func ofAuthority(
        _ authority: KeyPair, signedBy signer: KeyPair, by other: KeyPair? = nil,
        constraints: NameConstraints? = nil, now: Int
    ) -> [UInt8] {
        var extensions = [
            // Of two, while the cell's key changes.
            (NID_basic_constraints, "critical,CA:TRUE,pathlen:1"),
            (NID_key_usage, "critical,keyCertSign"),
        ]
        if let constraints { extensions.append((NID_name_constraints, constraints.configuration)) }
        return make(
            authority, name(of: authority), issuer: other ?? authority, signer, extensions,
            valid: now - before...now + (other == nil ? authorityAfter : after))
    }
    /// That of a server, for `martlet` and these host names and IP addresses.
    static func ofServer(
        _ server: KeyPair, names: [String] = [], addresses: [String] = [], authority: KeyPair,
        now: Int
    ) -> [UInt8] {
        let known = ([commonHostName] + names).map { "DNS:\($0)" } + addresses.map { "IP:\($0)" }
        return make(
            server, "Martlet server", issuer: authority, authority,
            [
                (NID_basic_constraints, "critical,CA:FALSE"),
                (NID_key_usage, "critical,digitalSignature"),
                (NID_subject_alt_name, known.joined(separator: ",")),
            ], valid: now - before...now + after)
    }
    /// The text as a certificate spells it; nil if it is not a host name.
    static func hostName(_ text: String) -> String? {
        let name = (text.hasSuffix(".") ? String(text.dropLast()) : text).lowercased()
        let labels = name.split(separator: ".", omittingEmptySubsequences: false)
        let isValid = labels.allSatisfy { label in
            !label.isEmpty
                && label.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-") }
        }
        let isAddress = labels.last?.allSatisfy(\.isNumber) ?? false
        return isValid && !isAddress && name.count <= 253 ? name : nil
    }

    private static func make(
        _ subject: KeyPair, _ name: String, issuer: KeyPair, _ signer: KeyPair,
        _ extensions: [(Int32, String)], valid: ClosedRange<Int>
    ) -> [UInt8] {
        guard let certificate = X509_new() else { preconditionFailure("libcrypto has no memory") }
        defer { X509_free(certificate) }
        var isMade =
            X509_set_version(certificate, 2) == 1
            && ASN1_INTEGER_set_uint64(
                X509_get_serialNumber(certificate), .random(in: 1 ... .max / 2)) == 1
            && ASN1_TIME_set(X509_getm_notBefore(certificate), valid.lowerBound) != nil
            && ASN1_TIME_set(X509_getm_notAfter(certificate), valid.upperBound) != nil
            && set(X509_get_subject_name(certificate), name)
            && set(X509_get_issuer_name(certificate), Self.name(of: issuer))
            && X509_set_pubkey(certificate, subject.raw) == 1
        var context = X509V3_CTX()
        let common = [
            (NID_ext_key_usage, "serverAuth"), (NID_subject_key_identifier, subject.identifier),
            // SEQUENCE { [0] keyIdentifier }: libcrypto would need the issuer's certificate.
            (NID_authority_key_identifier, "DER:30168014" + issuer.identifier),
        ]
        for (kind, value) in extensions + common {
            let made = X509V3_EXT_conf_nid(nil, &context, kind, value)
            isMade = isMade && made != nil && X509_add_ext(certificate, made, -1) == 1
            X509_EXTENSION_free(made)
        }
        isMade = isMade && X509_sign(certificate, signer.raw, EVP_sha256()) > 0
        precondition(isMade, "libcrypto makes no certificate")
        return coded { i2d_X509(certificate, $0) }
    }
    private static func set(_ field: OpaquePointer?, _ name: String) -> Bool {
        X509_NAME_add_entry_by_txt(field, "CN", MBSTRING_UTF8, name, -1, -1, 0) == 1
    }
}

extension CellKey {
    /// The public key of the cell's authority.
    var authorityPoint: [UInt8] { grant?.authority ?? KeyPair.authority(of: self).point }
    /// Identifies the cell key without revealing it. A client key has the fingerprint of the cell
    /// key from which it was derived.
    package var fingerprint: UInt64 { authorityPoint.suffix(8).reduce(0) { $0 << 8 | UInt64($1) } }
    /// The client's own key of this number, as its client needs it.
    package func granted(_ id: UInt64) -> CellKey {
        granted(Grant(id: id, authority: authorityPoint))
    }
    /// The certificate of the cell's authority as PEM, for browsers and Prometheus.
    package func authorityCertificate(for constraints: NameConstraints) -> String {
        let authority = KeyPair.authority(of: self)
        let bytes = Certificate.ofAuthority(
            authority, signedBy: authority, constraints: constraints, now: time(nil))
        let lines = stride(from: 0, to: bytes.count, by: 48).map { start in
            let part = Array(bytes[start...].prefix(48))
            var line = [UInt8](repeating: 0, count: 65)
            let count = EVP_EncodeBlock(&line, part, Int32(part.count))
            return String(decoding: line.prefix(Int(count)), as: UTF8.self)
        }
        return (["-----BEGIN CERTIFICATE-----"] + lines + ["-----END CERTIFICATE-----"])
            .joined(separator: "\n")
    }
}
