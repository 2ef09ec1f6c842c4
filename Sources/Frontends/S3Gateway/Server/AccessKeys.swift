// The one place where requests are authenticated (G1).

import Base
import Platform
import S3Protocol
import Transport
import Wire

final class AccessKeys: Sendable {
    private struct Cache {
        var ring: [CellKey] = []
        /// The keys of correct signatures, by access key and scope.
        var signingKeys: [String: [UInt8]] = [:]
    }
    private static let (cacheLimit, scopeLimit) = (4_096, 128)
    static let unknown = S3Error(
        .invalidAccessKey, "The access key is unknown to this gateway, revoked or expired.")

    private let secrets: KeySecrets
    private let cache = Locked(Cache())

    init(_ secrets: KeySecrets) { self.secrets = secrets }

    /// Whether the signature can be checked only by a call that may block.
    func needsLeader(for signature: Signature) -> Bool {
        CellKey.clientID(ofS3AccessKey: signature.accessKey).map(secrets.wouldBlock) ?? false
    }

    /// Returns the ID of the client key that has signed the request. That key may be revoked.
    func authenticate(_ request: S3Request, _ signature: Signature, mayBlock: Bool) throws(S3Error)
        -> (
            request: SignedRequest, keyID: UInt64
        )
    {
        let keys = secrets.ring.all
        guard let id = CellKey.clientID(ofS3AccessKey: signature.accessKey) else {
            throw Self.unknown
        }
        let name = signature.accessKey + signature.scope
        let known = cache.withLock { cache in
            if cache.ring != keys || cache.signingKeys.count >= Self.cacheLimit {
                cache = Cache(ring: keys)
            }
            return cache.signingKeys[name]
        }
        if let known, let signed = try? signature.verify(request, key: known) {
            return (signed, id)
        }
        // During a key rotation, each access key has two secrets.
        var failure = Self.unknown
        let candidates: [CellKey]
        do { candidates = try secrets.keys(of: id, mayBlock: mayBlock) } catch {
            throw S3Error(error)
        }
        for own in candidates {
            let signingKey = signature.signingKey(secret: own.s3Secret)
            do {
                let signed = try signature.verify(request, key: signingKey)
                cache.withLock { cache in
                    guard cache.ring == keys, name.utf8.count <= Self.scopeLimit else { return }
                    cache.signingKeys[name] = signingKey
                }
                return (signed, id)
            } catch {
                failure = error
                if error.code != .signatureMismatch { break }
            }
        }
        throw failure
    }
}
