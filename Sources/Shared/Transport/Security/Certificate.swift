// Certificates of the cell's certificate authority, built with libcrypto. The authority's private
// key is derived from the cell key, so each server issues its own certificate when it needs one.

import Base
import CCrypto
import Glibc
package import Wire

/// A key pair on P-256, or only its public key.
final class KeyPair {
    fileprivate let raw: OpaquePointer
    /// The public key: an uncompressed point of 65 bytes.
    let point: [UInt8]

    /// Nil if `point` is not on the curve. `scalar` is the private key, if it is known.
    init?(point: [UInt8], scalar: OpaquePointer? = nil) {
        guard point.count == 65 else { return nil }
        let builder = OSSL_PARAM_BLD_new()
        let context = EVP_PKEY_CTX_new_id(EVP_PKEY_EC, nil)
        // libcrypto keeps pointers to the names, and until `to_param` to the values.
        let names = ["group", "pub", "priv"].map { (name: String) in strdup(name) }
        defer {
            for name in names { free(name) }
            EVP_PKEY_CTX_free(context)
            OSSL_PARAM_BLD_free(builder)
        }
        let parameters = point.withUnsafeBytes { point in
            let curve = OBJ_nid2sn(NID_X9_62_prime256v1)
            let isComplete =
                OSSL_PARAM_BLD_push_utf8_string(builder, names[0], curve, 0) == 1
                && OSSL_PARAM_BLD_push_octet_string(builder, names[1], point.baseAddress, 65) == 1
                && (scalar == nil || OSSL_PARAM_BLD_push_BN(builder, names[2], scalar) == 1)
            return isComplete ? OSSL_PARAM_BLD_to_param(builder) : nil
        }
        guard let parameters else { return nil }
        defer { OSSL_PARAM_free(parameters) }
        var key: OpaquePointer?
        guard EVP_PKEY_fromdata_init(context) == 1,
            EVP_PKEY_fromdata(context, &key, martlet_key_pair_selection, parameters) == 1, let key
        else { return nil }
        (raw, self.point) = (key, point)
    }
    deinit { EVP_PKEY_free(raw) }

    /// From a private key of 32 bytes, big endian. Nil for the one value in 2^32 that may exceed
    /// the order of the curve. The test must not change: it selects the authority of a cell key.
    convenience init?(secret: [UInt8]) {
        guard secret.count == 32, secret.prefix(4) != [0xFF, 0xFF, 0xFF, 0xFF] else { return nil }
        let group = EC_GROUP_new_by_curve_name(NID_X9_62_prime256v1)
        let (scalar, product) = (BN_bin2bn(secret, 32, nil), EC_POINT_new(group))
        defer {
            BN_clear_free(scalar)
            EC_POINT_free(product)
            EC_GROUP_free(group)
        }
        var point = [UInt8](repeating: 0, count: 65)
        guard let scalar, let product, EC_POINT_mul(group, product, scalar, nil, nil, nil) == 1,
            EC_POINT_point2oct(group, product, POINT_CONVERSION_UNCOMPRESSED, &point, 65, nil) == 65
        else { return nil }
        self.init(point: point, scalar: scalar)
    }
    static func fresh() -> KeyPair {
        while true { if let pair = KeyPair(secret: freshNonce()) { return pair } }
    }
    /// The key pair of a cell's certificate authority.
    static func authority(of key: CellKey) -> KeyPair {
        var number: UInt64 = 1
        while true {
            if let pair = KeyPair(secret: key.authority(number)) { return pair }
            number += 1
        }
    }

    /// The key identifier of RFC 7093, method 1: 20 bytes, in hexadecimal.
    fileprivate var identifier: String { Digest(sha256: point).bytes.prefix(20).hexadecimal }
    /// The private key as DER (RFC 5915).
    var secret: [UInt8] { coded { i2d_PrivateKey(raw, $0) } }
}

/// Calls an `i2d` function of libcrypto twice: without a buffer for the length, then to encode.
private func coded(
    _ write: (UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>?) -> Int32
) -> [UInt8] {
    let length = Int(write(nil))
    precondition(length > 0, "libcrypto is out of memory")
    return [UInt8](unsafeUninitializedCapacity: length) { buffer, count in
        var place = buffer.baseAddress
        count = Int(write(&place))
    }
}

/// Certificates, as DER.
enum Certificate {
    /// Validity in seconds: before now, to allow for clock skew, and after now.
    private static let (before, after) = (2 * 86_400, 30 * 86_400)
    private static let authorityAfter = 3_650 * 86_400
    /// The name that every server answers to.
    static let commonHostName = "martlet"
    /// It marks the certificate of a gateway, which no caller of the cell accepts (S20).
    static let gatewayHostName = "gateway.martlet"

    /// The authority's common name. It includes part of the key, so it changes in a key rotation.
    private static func name(of authority: KeyPair) -> String {
        "Martlet cell " + authority.point.suffix(8).hexadecimal
    }

    /// The certificate of an authority. A trust root is trusted for its public key, so any `signer`
    /// will do. With `other` it is cross-signed, for callers that trust only that authority.
    static func ofAuthority(
        _ authority: KeyPair, signedBy signer: KeyPair, by other: KeyPair? = nil,
        constraints: String? = nil, now: Int
    ) -> [UInt8] {
        var extensions = [
            // A chain has two authorities during a key rotation.
            (NID_basic_constraints, "critical,CA:TRUE,pathlen:1"),
            (NID_key_usage, "critical,keyCertSign"),
        ]
        if let constraints { extensions.append((NID_name_constraints, constraints)) }
        return make(
            authority, name(of: authority), issuer: other ?? authority, signer, extensions,
            valid: now - before...now + (other == nil ? authorityAfter : after))
    }
    /// The chain of a certificate for host names and IP addresses, from the first authority.
    static func chain(
        of server: KeyPair, names: [String], addresses: [String], authorities: [KeyPair], now: Int
    ) -> [[UInt8]] {
        let (authority, known) = (
            authorities[0], names.map { "DNS:\($0)" } + addresses.map { "IP:\($0)" }
        )
        let leaf = make(
            server, "Martlet server", issuer: authority, authority,
            [
                (NID_basic_constraints, "critical,CA:FALSE"),
                (NID_key_usage, "critical,digitalSignature"),
                (NID_subject_alt_name, known.joined(separator: ",")),
            ], valid: now - before...now + after)
        // A caller without the new key knows only the authority of the old one.
        return [leaf]
            + authorities.dropFirst().map { ofAuthority(authority, signedBy: $0, by: $0, now: now) }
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
        guard let certificate = X509_new() else {
            preconditionFailure("libcrypto is out of memory")
        }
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
        ]
        for (kind, value) in extensions + common {
            let made = X509V3_EXT_conf_nid(nil, &context, kind, value)
            isMade = isMade && made != nil && X509_add_ext(certificate, made, -1) == 1
            X509_EXTENSION_free(made)
        }
        // The configuration syntax would need the issuer's certificate for this extension.
        var key = AUTHORITY_KEYID()
        key.keyid = s2i_ASN1_OCTET_STRING(nil, nil, issuer.identifier)
        defer { ASN1_OCTET_STRING_free(key.keyid) }
        isMade =
            isMade && key.keyid != nil
            && X509_add1_ext_i2d(certificate, NID_authority_key_identifier, &key, 0, 0) == 1
            && X509_sign(certificate, signer.raw, EVP_sha256()) > 0
        precondition(isMade, "libcrypto failed to build a certificate")
        return coded { i2d_X509(certificate, $0) }
    }
    private static func set(_ field: OpaquePointer?, _ name: String) -> Bool {
        X509_NAME_add_entry_by_txt(field, "CN", MBSTRING_UTF8, name, -1, -1, 0) == 1
    }
}

extension CellKey {
    /// The public key of the cell's authority.
    var authorityPoint: [UInt8] { client?.authority ?? KeyPair.authority(of: self).point }
    /// Identifies the cell key without revealing it. A client key has the fingerprint of the cell
    /// key from which it was derived.
    package var fingerprint: UInt64 { authorityPoint.suffix(8).reduce(0) { $0 << 8 | UInt64($1) } }
    /// The client key with this id, including the authority's public key.
    package func clientKey(_ id: UInt64) -> CellKey {
        clientKey(ClientInfo(id: id, authority: authorityPoint))
    }
    /// The certificate of the cell's authority as PEM, for browsers and Prometheus.
    package func authorityCertificate(for constraints: NameConstraints) -> String {
        let authority = KeyPair.authority(of: self)
        let bytes = Certificate.ofAuthority(
            authority, signedBy: authority, constraints: constraints.configuration, now: time(nil))
        let memory = BIO_new(BIO_s_mem())
        defer { BIO_free(memory) }
        let length = PEM_write_bio(memory, "CERTIFICATE", "", bytes, bytes.count)
        precondition(length > 0, "libcrypto is out of memory")
        var text = [UInt8](repeating: 0, count: BIO_ctrl_pending(memory))
        BIO_read(memory, &text, Int32(text.count))
        return String(decoding: text.dropLast(), as: UTF8.self)
    }
}
