// The sessions of access keys. A key's own session connects with that key, so the masters enforce
// its directory, its rights, its expiry and its revocation. Each takes threads and connections, so
// only a few keys get one. The others, and all keys for a prefix, use the gateway's session: their
// paths start at the key's directory, and each request asks the leader for the key (G18).
//
// Invariant: a session is closed only while no request uses it.

import Base
import Client
import ClientAdmin
import ClientSessions
import Logging
import MartletKit
import Platform
import S3Protocol
import Transport
import Wire

final class SessionPool: Sendable {
    /// The use of a session by one request. It ends with the last reference.
    final class Lease {
        let store: ObjectStore
        let key: ClientKey
        /// Nil if the session is the gateway's.
        private let pool: SessionPool?
        private var confirmed = BootClock.now()

        fileprivate init(_ store: ObjectStore, _ key: ClientKey, _ pool: SessionPool?) {
            (self.store, self.key, self.pool) = (store, key, pool)
        }
        deinit { pool?.release(key.id) }

        /// Ends a long request if its key has become invalid, unless the masters check the key.
        func confirm(within age: Interval) throws {
            guard pool == nil, BootClock.now() - confirmed >= age else { return }
            _ = try validKey(key.id, store.fileSystem)
            confirmed = BootClock.now()
        }

        /// Whether the masters refuse even what every valid key may ask.
        var isRevoked: Bool {
            do {
                _ = try store.fileSystem.statistics()
                return false
            } catch {
                return error == .accessDenied
            }
        }
    }
    /// The request must be repeated with `needsSession`.
    struct SessionNeeded: Error {}

    private struct Session {
        let fileSystem: FileSystem
        let ring: KeyRing
        let key: ClientKey
    }
    /// What is kept of an active key between its requests.
    private struct Place {
        var scope: BucketScope
        var found: Instant
        let removals: RemovalCounter
    }
    private enum Status {
        case connecting
        case ready(Session)
        /// Kept for a moment, so that a refused key cannot make each request connect.
        case failed(S3Error, until: Instant)
    }
    private struct Entry {
        var status = Status.connecting
        var users = 1
        var used = BootClock.now()
    }
    private static let limit = 32
    private static let idleTime = Interval.seconds(300)
    /// A key's directory can be moved into or out of the root.
    private static let scopeLifetime = Interval.seconds(5)

    private let target: CellTarget
    private let secrets: KeySecrets
    private let options: ClientOptions
    private let root: BucketRoot
    private let names: NameCache
    private let entries = Monitor<[UInt64: Entry]>([:])
    private let places = Locked<[UInt64: Place]>([:])

    init(
        _ target: CellTarget, _ secrets: KeySecrets, _ options: ClientOptions, _ root: BucketRoot,
        _ names: NameCache
    ) {
        self.secrets = secrets
        (self.target, self.options, self.root, self.names) = (target, options, root, names)
    }

    var count: Int { entries.withLock { $0.count } }

    func lease(_ id: UInt64, needsSession: Bool = false) throws -> Lease {
        let own = root.store.fileSystem
        if let lease = try ownLease(id, own.servesOtherKeys ? .existing : .any) { return lease }
        let key = try Self.validKey(id, own)
        var store = try store(for: key, in: own)
        if store.scope.prefix != nil {
            store.snapshotRefusal = S3Error(.accessDenied, "A key for a prefix has no snapshots.")
        } else if let lease = try ownLease(id, needsSession ? .any : .free) {
            return lease
        } else {
            store.snapshotRefusal = SessionNeeded()
        }
        store.origin = key.root
        return Lease(store, key, nil)
    }

    private static func validKey(_ id: UInt64, _ own: FileSystem) throws -> ClientKey {
        guard let key = try own.admin.key(id), !key.hasEnded(at: try own.admin.now()) else {
            throw AccessKeys.unknown
        }
        return key
    }

    private func ownLease(_ id: UInt64, _ choice: Choice) throws -> Lease? {
        guard let session = try acquire(id, choice) else { return nil }
        var lease: Lease?
        defer { if lease == nil { release(id) } }
        let store = try store(for: session.key, in: session.fileSystem)
        // A key's directory may have been moved into a bucket.
        if store.scope.prefix == nil { lease = Lease(store, session.key, self) }
        return lease
    }

    private func store(for key: ClientKey, in fileSystem: FileSystem) throws -> ObjectStore {
        guard let owner = key.owner else {
            throw S3Error(.invalidAccessKey, "The key was created without `--s3 USER:GROUP`.")
        }
        let (now, known) = (BootClock.now(), places.withLock { $0[key.id] })
        let place: Place
        if let known, now - known.found <= Self.scopeLifetime {
            place = known
        } else {
            let removals = RemovalCounter(user: owner.user, first: .random(in: 0 ... .max))
            place = Place(
                scope: try root.scope(of: key), found: now, removals: known?.removals ?? removals)
            places.withLock { $0[key.id] = place }
        }
        var store = ObjectStore(
            fileSystem, as: Credentials(user: owner.user, group: owner.group), scope: place.scope,
            names: names, removals: place.removals)
        store.umask = owner.umask
        if root.store.fileSystem.servesOtherKeys { store.steward = root.store.fileSystem }
        return store
    }

    private func release(_ id: UInt64) {
        let now = BootClock.now()
        entries.withLock { entries in
            entries[id]?.users -= 1
            entries[id]?.used = now
        }
    }

    private enum Choice {
        case existing
        /// Connects if the pool has room.
        case free
        /// Closes an idle session if necessary.
        case any
    }

    private func acquire(_ id: UInt64, _ choice: Choice) throws -> Session? {
        var (evicted, connects): (Entry?, Bool) = (nil, false)
        // A connection attempt has a deadline, which bounds this wait.
        let found = entries.wait { entries -> Result<Session?, S3Error>? in
            switch entries[id]?.status {
            case .connecting?: return nil
            case .ready(let session)?:
                entries[id]?.users += 1
                return .success(session)
            case .failed(let error, let until)? where BootClock.now() < until:
                return .failure(error)
            case .failed?, nil:
                entries[id] = nil
                let isFull = entries.count >= Self.limit
                if choice == .existing || choice == .free && isFull { return .success(nil) }
                if isFull {
                    let idle = entries.filter { $1.users == 0 }.min { $0.1.used < $1.1.used }
                    guard let idle else { return .failure(Self.busy) }
                    evicted = entries.removeValue(forKey: idle.key)
                }
                (entries[id], connects) = (Entry(), true)
                return .success(nil)
            }
        }
        guard connects else { return try found.get() }
        if let evicted { Self.close(evicted) }
        do {
            let session = try connect(id)
            entries.update { $0[id]?.status = .ready(session) }
            return session
        } catch {
            let status = Status.failed(S3Error(error), until: BootClock.now() + .seconds(1))
            entries.update { $0[id] = Entry(status: status, users: 0) }
            throw error
        }
    }

    private static let busy = S3Error(
        .slowDown, "Only \(limit) access keys can read snapshots at the same time; try again.")

    private func connect(_ id: UInt64) throws -> Session {
        let keys = try secrets.keys(of: id)
        guard !keys.isEmpty else { throw AccessKeys.unknown }
        let ring = KeyRing(keys)
        let fileSystem = try Self.connect(
            CellTarget(cell: target.cell, keys: ring, masters: target.masters), options)
        guard let key = fileSystem.ownKey else {
            fileSystem.close()
            throw AccessKeys.unknown
        }
        return Session(fileSystem: fileSystem, ring: ring, key: key)
    }

    private static func connect(_ target: CellTarget, _ options: ClientOptions) throws -> FileSystem
    {
        var fileSystem: FileSystem?
        do throws(ClientError) {
            let client = try FileSystem(starting: target, options: options)
            fileSystem = client
            try client.connect()
            return client
        } catch {
            fileSystem?.close()
            switch error {
            case .revoked, .refused(.wrongKey, _): throw AccessKeys.unknown
            default:
                gatewayLog.warning("no session for an access key: \(MartletError(error))")
                throw FileError.timedOut
            }
        }
    }

    private static func close(_ entry: Entry) {
        if case .ready(let session) = entry.status { session.fileSystem.close() }
    }

    /// Passes a changed key file on to the sessions. It may wait for the leader.
    func reloadKeys() {
        let wanted = secrets.ring.fingerprints
        for (id, entry) in entries.withLock({ $0 }) {
            guard case .ready(let session) = entry.status, session.ring.fingerprints != wanted
            else { continue }
            do throws(FileError) {
                session.ring.replace(with: try secrets.keys(of: id))
            } catch {
                return gatewayLog.warning("cannot renew the secrets of the access keys: \(error)")
            }
        }
    }

    /// Closes the sessions that have been unused for long, or with `all`, every unused one.
    func closeIdle(all: Bool = false) {
        let now = BootClock.now()
        places.withLock { $0 = $0.filter { now - $1.found <= Self.idleTime } }
        let idle = entries.withLock { entries in
            let idle = entries.filter { $1.users == 0 && (all || now - $1.used > Self.idleTime) }
            for id in idle.keys { entries[id] = nil }
            return Array(idle.values)
        }
        _ = inParallel(idle, threads: Self.limit) { Self.close($0) }
    }
}
