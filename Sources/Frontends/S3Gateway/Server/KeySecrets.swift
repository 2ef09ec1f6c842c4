// The secrets of the access keys that a gateway serves.
//
//   the gateway's key     the secrets of an access key
//   the cell key          derive from it
//   a gateway's key       come from the leader, and are kept until the key file changes
//   an access key         are its own

import Base
import Client
import ClientAdmin
import Platform
import Transport
import Wire

final class KeySecrets: Sendable {
    private struct Entry {
        let keys: [CellKey]
        /// During a rotation, the leader may get the new cell key after the gateway.
        let expiry: Instant?
    }
    private static let partialLifetime = Interval.seconds(5)

    let ring: KeyRing
    private let own: FileSystem
    private let cache = Locked<(ring: [CellKey], entries: [UInt64: Entry])>(([], [:]))

    init(_ ring: KeyRing, _ own: FileSystem) { (self.ring, self.own) = (ring, own) }

    private var asksLeader: Bool { own.ownKey?.role == .gateway }

    /// Whether `keys(of:)` would wait for the leader.
    func wouldBlock(for id: UInt64) -> Bool { asksLeader && cached(id) == nil }

    private func cached(_ id: UInt64) -> [CellKey]? {
        let (keys, now) = (ring.all, BootClock.now())
        return cache.withLock { cache in
            guard cache.ring == keys, let entry = cache.entries[id], now <= entry.expiry ?? now
            else { return nil }
            return entry.keys
        }
    }

    /// One for each generation of the cell key; none if the gateway does not serve the key. A key
    /// with secrets may be revoked. Without `mayBlock`, only the cache is used.
    func keys(of id: UInt64, mayBlock: Bool = true) throws(FileError) -> [CellKey] {
        let keys = ring.all
        guard asksLeader else {
            guard let client = keys[0].client else {
                // Only a connection needs the authority, which costs a curve multiplication.
                return keys.map {
                    mayBlock ? $0.clientKey(id) : $0.clientKey(.init(id: id, authority: []))
                }
            }
            return client.id == id ? keys : []
        }
        if let known = cached(id) { return known }
        guard mayBlock else { throw .busy }
        let found: [CellKey]
        do throws(FileError) {
            found = try own.admin.secrets(of: id, for: keys)
        } catch {
            guard error == .notPermitted else { throw error }
            return []
        }
        let expiry = found.count < keys.count ? BootClock.now() + Self.partialLifetime : nil
        cache.withLock { cache in
            if cache.ring != keys || cache.entries.count >= ClientKey.limit { cache = (keys, [:]) }
            cache.entries[id] = Entry(keys: found, expiry: expiry)
        }
        return found
    }
}

extension FileSystem {
    /// Whether a gateway with this client's key serves other access keys.
    var servesOtherKeys: Bool { ownKey?.role ?? .gateway == .gateway }
}
