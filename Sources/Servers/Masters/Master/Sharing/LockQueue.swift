// The owners that wait for file locks (K8), in order of arrival. The state machine grants locks;
// this queue only decides whose request is proposed next.
//
//   place       event                                           next
//   (none)      a blocking request arrives                      waiting
//   waiting     no lock and no earlier served place conflicts   served: its request goes on
//   waiting     its time is over                                vacant: the client asks again
//   vacant      the client asks again                           waiting, at the same position
//   served      the lock is granted                             (none)
//   any         withdrawn; unused for `Limits.lockTurn`         (none)

import Base
import Wire

struct LockQueue: Sendable {
    enum Waiter: Sendable {
        /// A lock request or a truncation. It is proposed once no conflicting lock precedes it.
        case change(QueuedChange)
        /// An `awaitLock` query. Its client requests the lock after the reply.
        case query(ReplyAddress, keepsPlace: Bool)

        var address: ReplyAddress {
            switch self {
            case .change(let queued): queued.address
            case .query(let address, _): address
            }
        }
    }
    struct Place: Sendable {
        let session: SessionID
        let lock: FileLock
        fileprivate let tenant: Tenant
        fileprivate(set) var waiter: Waiter?
        fileprivate var until: Instant

        fileprivate func excludes(_ other: Place) -> Bool {
            (session != other.session || lock.owner != other.lock.owner)
                && lock.excludes(other.lock)
        }
    }
    /// A conflicting lock, and the session that holds it or is ahead in the queue.
    typealias Blocker = (session: SessionID, lock: FileLock)
    private static let bound = 8_192

    private var places: [InodeID: [Place]] = [:]
    private var shares = TenantShares()
    private var releases: UInt64 = 0
    private(set) var wakeTime = Instant(nanoseconds: .max)

    subscript(inode: InodeID) -> [Place] { places[inode] ?? [] }
    /// The queue entries whose clients are waiting for a reply.
    var waiting: [Place] { places.keys.sorted().flatMap { self[$0] }.filter { $0.waiter != nil } }

    /// Queues a waiter, at its previous position if it has one. Returns false if its tenant has
    /// used its share of the queue (S16).
    mutating func add(_ waiter: Waiter, for lock: FileLock, of session: SessionID, until: Instant)
        -> Bool
    {
        let tenant = Tenant(key: waiter.address.key, client: session.rawValue)
        let place = Place(
            session: session, lock: lock, tenant: tenant, waiter: waiter, until: until)
        if let index = vacantPlace(lock, session) {
            release(self[lock.inode][index])
            places[lock.inode]?[index] = place
        } else {
            guard shares.hasRoom(for: tenant, limit: Self.bound) else { return false }
            places[lock.inode, default: []].append(place)
        }
        shares.add(1, to: tenant)
        return true
    }
    /// Removes an owner from the queue after it has acquired the lock or stopped waiting.
    mutating func finish(_ lock: FileLock, of session: SessionID) {
        guard !places.isEmpty, let index = vacantPlace(lock, session) else { return }
        var rest = self[lock.inode]
        release(rest.remove(at: index))
        store(rest, of: lock.inode)
        if !rest.isEmpty { wakeTime = .zero }
    }
    private func vacantPlace(_ lock: FileLock, _ session: SessionID) -> Int? {
        self[lock.inode].firstIndex { $0.waiter == nil && $0.session == session && $0.lock == lock }
    }
    private mutating func release(_ place: Place) { shares.add(-1, to: place.tenant) }
    private mutating func store(_ list: [Place], of inode: InodeID) {
        places[inode] = list.isEmpty ? nil : list
    }

    /// Returns the files to pass to `serve`; empty unless a lock was released or a timer expired.
    mutating func takeDue(releases: UInt64, now: Instant) -> [InodeID] {
        guard releases != self.releases && !places.isEmpty || now >= wakeTime else { return [] }
        (self.releases, wakeTime) = (releases, Instant(nanoseconds: .max))
        return places.keys.sorted()
    }

    /// Returns the waiters that can proceed, and those that have timed out with their blocker.
    /// `holders` has the conflicting lock, if any, for each place in the file's queue.
    mutating func serve(_ inode: InodeID, holders: [Blocker?], now: Instant)
        -> [(waiter: Waiter, blocker: Blocker?)]
    {
        var (kept, served): ([Place], [Place]) = ([], [])
        var ended: [(waiter: Waiter, blocker: Blocker?)] = []
        for (index, var place) in self[inode].enumerated() {
            guard place.waiter != nil || now < place.until else {
                release(place)
                continue
            }
            let blocker =
                holders[index] ?? served.first(where: place.excludes).map { ($0.session, $0.lock) }
            if blocker == nil { served.append(place) }
            if let waiter = place.waiter, blocker == nil || now >= place.until {
                ended.append((waiter, blocker))
                if blocker != nil, case .query(_, keepsPlace: false) = waiter {
                    release(place)
                    continue
                }
                (place.waiter, place.until) = (nil, now + Limits.lockTurn)
            }
            wakeTime = min(wakeTime, place.until)
            kept.append(place)
        }
        store(kept, of: inode)
        return ended
    }

    /// Removes and returns the matching waiters. They lose their positions in the queue.
    mutating func remove(where isGone: (Waiter) -> Bool) -> [Waiter] {
        var removed: [Waiter] = []
        for inode in places.keys.sorted() {
            for place in self[inode] {
                guard let waiter = place.waiter, isGone(waiter) else { continue }
                removed.append(waiter)
                release(place)
            }
            store(self[inode].filter { $0.waiter.map(isGone) != true }, of: inode)
        }
        return removed
    }
}
