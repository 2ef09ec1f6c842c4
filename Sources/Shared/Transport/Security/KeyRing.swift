// The keys of a process, which can be replaced while it runs. A key rotation first gives every
// process the new cell key beside the old one, and then removes the old one. Two processes use the
// newest key that both have.

package import Base
import Glibc
import Platform
import Synchronization
package import Wire

/// The accepted keys, newest first. Safe from any thread.
package final class KeyRing: Sendable {
    private let keys: Locked<[CellKey]>
    private let storageKey: Locked<StorageKey?>
    private let changes = Atomic<UInt64>(0)
    private let fingerprintCache = Locked<(keys: [CellKey], values: [UInt64])>(([], []))
    /// Seconds since 1970, for certificates.
    let wall: @Sendable () -> Int

    /// `keys` must not be empty.
    package init(
        _ keys: [CellKey], storage: StorageKey? = nil,
        wall: @escaping @Sendable () -> Int = { time(nil) }
    ) {
        precondition(!keys.isEmpty, "a process without a key")
        self.keys = Locked(keys)
        storageKey = Locked(storage)
        self.wall = wall
    }
    package convenience init(_ key: CellKey) { self.init([key]) }

    package var all: [CellKey] { keys.withLock { $0 } }
    /// Only the cell key of a cell that encrypts its disks comes with one.
    package var storage: StorageKey? {
        get { storageKey.withLock { $0 } }
        set { storageKey.withLock { $0 = newValue } }
    }
    /// The newest key.
    package var current: CellKey { keys.withLock { $0[0] } }
    /// The fingerprints of all keys, newest first. Cached, as each costs a curve multiplication.
    package var fingerprints: [UInt64] {
        let keys = all
        return fingerprintCache.withLock { cache in
            if cache.keys != keys { cache = (keys, keys.map(\.fingerprint)) }
            return cache.values
        }
    }
    /// Replaces the keys. Connections that were authenticated with a removed key will close.
    package func replace(with keys: [CellKey]) {
        guard !keys.isEmpty else { return }
        self.keys.withLock { $0 = keys }
        changes.add(1, ordering: .releasing)
    }

    /// The keys for a handshake, newest first.
    func passes() -> [Pass] {
        let changes = changes.load(ordering: .acquiring)
        return all.map { Pass(ring: self, base: $0, key: $0, changes: changes) }
    }
    /// The key with which the sender of `hello` authenticates; nil if the ring has no such key.
    func pass(of hello: Hello) -> Pass? {
        for var pass in passes() {
            if hello.keyID != 0 {
                pass.key = pass.base.clientKey(CellKey.ClientInfo(id: hello.keyID, authority: []))
            }
            if hello.keys.contains(pass.key.name) { return pass }
        }
        return nil
    }

    /// The key that authenticates a connection.
    struct Pass {
        fileprivate let ring: KeyRing
        /// The key in the ring.
        fileprivate let base: CellKey
        /// Either `base`, or the caller's client key, which is derived from it.
        fileprivate(set) var key: CellKey
        fileprivate var changes: UInt64

        /// Whether the ring still contains the key.
        mutating func isGood() -> Bool {
            let now = ring.changes.load(ordering: .acquiring)
            guard now == changes || ring.all.contains(base) else { return false }
            changes = now
            return true
        }
    }
}
