// The keys of a process, which can be others from one moment to the next. The cell's key is changed
// by giving every process the new one beside the old one, then taking the old one away: two
// processes speak by the newest key that both have.

import Glibc
import Platform
import Synchronization
package import Wire

/// Keys that are taken, the newest first. Safe from any thread.
package final class KeyRing: Sendable {
    private let keys: Locked<[CellKey]>
    private let changes = Atomic<UInt64>(0)
    private let fingerprintCache = Locked<(keys: [CellKey], values: [UInt64])>(([], []))
    /// Seconds since 1970, for certificates.
    let wall: @Sendable () -> Int

    /// At least one.
    package init(_ keys: [CellKey], wall: @escaping @Sendable () -> Int = { time(nil) }) {
        precondition(!keys.isEmpty, "a process without a key")
        self.keys = Locked(keys)
        self.wall = wall
    }
    package convenience init(_ key: CellKey) { self.init([key]) }

    package var all: [CellKey] { keys.withLock { $0 } }
    /// The newest.
    package var current: CellKey { keys.withLock { $0[0] } }
    /// The fingerprints of all keys, newest first. Cached, as each costs a curve multiplication.
    package var fingerprints: [UInt64] {
        let keys = all
        return fingerprintCache.withLock { cache in
            if cache.keys != keys { cache = (keys, keys.map(\.fingerprint)) }
            return cache.values
        }
    }
    /// From now on these. Connections end that were opened with another one.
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
    /// By which key a caller comes who says this; nil: by none of these.
    func pass(of hello: Hello) -> Pass? {
        for var pass in passes() {
            if hello.keyID != 0 {
                pass.key = pass.base.clientKey(CellKey.ClientInfo(id: hello.keyID, authority: []))
            }
            if hello.keys.contains(pass.key.name) { return pass }
        }
        return nil
    }

    /// By what a connection was opened.
    struct Pass {
        fileprivate let ring: KeyRing
        /// One of the ring.
        fileprivate let base: CellKey
        /// That, or the caller's own, which is made of it.
        fileprivate(set) var key: CellKey
        fileprivate var changes: UInt64

        /// Whether the key is still taken.
        mutating func isGood() -> Bool {
            let now = ring.changes.load(ordering: .acquiring)
            guard now == changes || ring.all.contains(base) else { return false }
            changes = now
            return true
        }
    }
}
