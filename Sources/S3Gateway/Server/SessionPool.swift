// A session for each active access key. It connects with that client key, so the masters enforce
// the key's directory, its rights, its expiry and its revocation.
//
// Invariant: a session is closed only while no request uses it.

import Base
import Client
import ClientSessions
import Logging
import MartletKit
import Platform
import S3Protocol
import Synchronization
import Transport
import Wire

final class SessionPool: Sendable {
    /// The use of a session by one request. It ends with the last reference.
    final class Lease {
        let store: ObjectStore
        let key: ClientKey
        private let pool: SessionPool

        fileprivate init(_ store: ObjectStore, _ key: ClientKey, _ pool: SessionPool) {
            (self.store, self.key, self.pool) = (store, key, pool)
        }
        deinit { pool.release(key.id) }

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

    private struct Session {
        let fileSystem: FileSystem
        let ring: KeyRing
        let key: ClientKey
        var store: ObjectStore
        var scoped: Instant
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
    private let options: ClientOptions
    private let root: BucketRoot
    private let names: NameCache
    private let entries = Monitor<[UInt64: Entry]>([:])

    init(_ target: CellTarget, _ options: ClientOptions, _ root: BucketRoot, _ names: NameCache) {
        (self.target, self.options, self.root, self.names) = (target, options, root, names)
    }

    var count: Int { entries.withLock { $0.count } }

    func lease(_ id: UInt64) throws -> Lease {
        var session = try acquire(id)
        do {
            if BootClock.now() - session.scoped > Self.scopeLifetime {
                session.store.scope = try root.scope(of: session.key)
                session.scoped = BootClock.now()
                entries.withLock { $0[id]?.status = .ready(session) }
            }
        } catch {
            release(id)
            throw error
        }
        return Lease(session.store, session.key, self)
    }

    private func release(_ id: UInt64) {
        let now = BootClock.now()
        entries.withLock { entries in
            entries[id]?.users -= 1
            entries[id]?.used = now
        }
    }

    private func acquire(_ id: UInt64) throws -> Session {
        var evicted: Entry?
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
                if entries.count >= Self.limit {
                    let idle = entries.filter { $1.users == 0 }.min { $0.1.used < $1.1.used }
                    guard let idle else { return .failure(Self.busy) }
                    evicted = entries.removeValue(forKey: idle.key)
                }
                entries[id] = Entry()
                return .success(nil)
            }
        }
        if let session = try found.get() { return session }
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
        .slowDown, "\(limit) other access keys are active on this gateway; try again.")

    private func keys(of id: UInt64) -> [CellKey] {
        target.keys.all.map { key in
            key.client != nil ? key : key.clientKey(id)
        }
    }

    private func connect(_ id: UInt64) throws -> Session {
        let ring = KeyRing(keys(of: id))
        let fileSystem = try Self.connect(
            CellTarget(cell: target.cell, keys: ring, masters: target.masters), options)
        do {
            guard let key = fileSystem.ownKey else { throw AccessKeys.unknown }
            return try session(fileSystem, ring, key)
        } catch {
            fileSystem.close()
            throw error
        }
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

    private func session(_ fileSystem: FileSystem, _ ring: KeyRing, _ key: ClientKey) throws
        -> Session
    {
        guard let owner = key.owner else {
            throw S3Error(.invalidAccessKey, "The key was created without `--s3 USER:GROUP`.")
        }
        var store = ObjectStore(
            fileSystem, as: Credentials(user: owner.user, group: owner.group),
            scope: try root.scope(of: key), names: names, random: { .random(in: 0 ... .max) })
        if root.store.fileSystem.ownKey == nil { store.steward = root.store.fileSystem }
        return Session(
            fileSystem: fileSystem, ring: ring, key: key, store: store, scoped: BootClock.now())
    }

    private static func close(_ entry: Entry) {
        if case .ready(let session) = entry.status { session.fileSystem.close() }
    }

    /// Passes a changed key file on to the sessions.
    func reloadKeys() {
        for (id, entry) in entries.withLock({ $0 }) {
            if case .ready(let session) = entry.status { session.ring.replace(with: keys(of: id)) }
        }
    }

    /// Closes the sessions that have been unused for long, or with `all`, every unused one.
    func closeIdle(all: Bool = false) {
        let now = BootClock.now()
        let idle = entries.withLock { entries in
            let idle = entries.filter { $1.users == 0 && (all || now - $1.used > Self.idleTime) }
            for id in idle.keys { entries[id] = nil }
            return Array(idle.values)
        }
        _ = inParallel(idle, threads: Self.limit) { Self.close($0) }
    }
}
