// Who waits for a lock of a file (K8). The log decides who gets it; the leader only tells those who
// wait when to ask for it again, and those who have something for themselves that others need.
//
//   place        event                                              next
//   (none)       awaitLock                                          waits
//   waits        neither a lock nor somebody's turn is in its way   has its turn: told to ask
//   waits        `Limits.lockPark` went by                          away: told to wait on
//   away         awaitLock                                          waits, in its old place
//   has its turn it got the lock                                    (none)
//   has its turn somebody who does not wait was quicker             away
//   either       `Limits.lockTurn` went by                          (none)
//
// Invariants:
//  1. All of it is soft: who is told too early, or not at all, asks the log all the same.
//  2. Places are in the order in which their owners came. Whoever is ready to wait does not get a
//     lock that is in the way of somebody's turn.

import Base
import FileTree
import MasterState
import Node
import Wire

/// Who waits for locks, and for others to want theirs.
struct LockQueue: Sendable {
    struct Place: Sendable {
        var session: SessionID
        var lock: FileLock
        /// Nil: it has been answered, and will ask again.
        var address: ReplyAddress?
        var hasTurn = false
        var until: Instant

        func excludes(_ other: FileLock, of session: SessionID) -> Bool {
            (self.session != session || lock.owner != other.owner) && lock.excludes(other)
        }
    }
    struct Watch: Sendable {
        var session: SessionID
        var backlog: Backlog
        var address: ReplyAddress
        var until: Instant
    }
    fileprivate(set) var places: [Place] = []
    fileprivate(set) var watches: [Watch] = []
    /// Locks that were given up when it was last gone over.
    fileprivate var releases: UInt64 = 0
    fileprivate(set) var wake = Instant(nanoseconds: .max)

    var count: Int { places.count + watches.count }
    /// Everyone who waits for an answer.
    var waiters: [ReplyAddress] { places.compactMap(\.address) + watches.map(\.address) }

    mutating func forget(_ connection: ConnectionID) {
        places.removeAll { $0.address?.peer == .client(connection) }
        watches.removeAll { $0.address.peer == .client(connection) }
    }
}

extension Leadership {
    mutating func wakeWatches(_ now: Instant) { locks.wake = now }
}

extension MasterCore {
    /// Those who wait for locks (S10).
    private static let placeBound = 8_192
    private static let watchTurn = Interval.milliseconds(50)

    mutating func awaitLock(
        _ lock: FileLock, atMost interval: Interval, _ session: SessionID, _ address: ReplyAddress
    ) {
        guard metadata.sessions.contains(session) else { return reply(.sessionDead, to: address) }
        guard var queue = lead?.locks, queue.count < Self.placeBound else {
            return reply(.failed(.busy), to: address)
        }
        // Who was answered may have been interrupted since; else he asks again.
        let waiting = queue.places.filter { $0.address != nil }.map { ($0.session, $0.lock) }
        if metadata.tree.locks.closesCycle(lock, of: session, waiting: waiting) {
            return reply(.failed(.deadlock), to: address)
        }
        let until = time.now + max(.zero, min(interval, Limits.lockPark))
        let known = queue.places.firstIndex {
            $0.address == nil && $0.session == session && $0.lock == lock
        }
        if let known {
            queue.places[known].address = address
            queue.places[known].hasTurn = false
            queue.places[known].until = until
        } else {
            queue.places.append(
                LockQueue.Place(session: session, lock: lock, address: address, until: until))
        }
        queue.wake = time.now
        lead?.locks = queue
    }

    /// A session waits for others to want what it has. Many do: they are gone over together.
    mutating func watch(_ session: SessionID, _ backlog: Backlog, _ address: ReplyAddress) {
        guard let shared = lead?.shared, let wake = lead?.locks.wake,
            lead?.locks.count ?? 0 < Self.placeBound
        else { return reply(.failed(.busy), to: address) }
        let end = time.now + (shared.hasReader(session) ? Limits.sharePark : Limits.lockPark)
        let turn = Self.watchTurn.nanoseconds
        let until = Instant(nanoseconds: end.nanoseconds / turn * turn)
        let hasNews =
            !shared.isFollowed(by: session) || !shared.wanted(of: session).isEmpty
            || lead?.locks.places.isEmpty == false || lead?.writers.hasRecalls(for: session) == true
        lead?.locks.watches.append(
            LockQueue.Watch(
                session: session, backlog: backlog, address: address,
                until: shared.isFollowed(by: session) ? until : time.now))
        lead?.locks.wake = hasNews ? time.now : min(wake, until)
    }

    /// Somebody's turn that a lock is in the way of, whose owner would wait.
    func turn(before request: MetadataRequest) -> Outcome? {
        guard case .change(.lock(let wish, waits: true)) = request.body,
            let place = lead?.locks.places.first(where: {
                $0.hasTurn && $0.excludes(wish, of: request.session)
            }), !metadata.sessions.isSettled(request.session, request.number)
        else { return nil }
        return .held(place.session, place.lock)
    }

    /// An owner has used its turn.
    mutating func endTurn(of lock: FileLock, _ session: SessionID, isGranted: Bool) {
        let index = lead?.locks.places.firstIndex {
            $0.hasTurn && $0.session == session && $0.lock == lock
        }
        guard let index else { return }
        if isGranted {
            lead?.locks.places.remove(at: index)
        } else {
            lead?.locks.places[index].hasTurn = false
        }
        lead?.locks.wake = time.now
    }

    /// A truncation waits until nobody else may append, and asks again by itself: it has its turn
    /// from the start.
    mutating func truncated(_ inode: InodeID, by session: SessionID, _ outcome: Outcome) {
        let lock = FileLock(inode: inode, flavour: .append, owner: 0)
        guard outcome == .retry, metadata.tree.obstacle(to: lock, of: session) != nil else {
            return endTurn(of: lock, session, isGranted: true)
        }
        lead?.locks.places.removeAll {
            $0.address == nil && $0.session == session && $0.lock == lock
        }
        lead?.locks.places.append(
            LockQueue.Place(
                session: session, lock: lock, hasTurn: true, until: time.now + Limits.lockPark))
        lead?.locks.wake = time.now
    }

    /// Has a right given back that somebody else needs, who will ask again.
    mutating func recall(_ right: FileLock, for session: SessionID) {
        let until = time.now + Limits.lockPark
        let known = lead?.locks.places.firstIndex {
            $0.address == nil && $0.session == session && $0.lock == right
        }
        if let known {
            lead?.locks.places[known].until = until
        } else if (lead?.locks.places.count ?? 0) < Self.placeBound {
            lead?.locks.places.append(
                LockQueue.Place(session: session, lock: right, until: until))
        }
        lead?.locks.wake = time.now
    }

    /// Gives turns, and answers those who waited long enough.
    mutating func goOverLocks() {
        guard let queue = lead?.locks,
            time.now >= queue.wake
                || queue.releases != metadata.tree.locks.releases && !queue.places.isEmpty
        else { return }
        var next = LockQueue()
        next.releases = metadata.tree.locks.releases
        var turns = queue.places.filter { $0.hasTurn && $0.until > time.now }
        var wanted: [(holder: SessionID, inode: InodeID)] = []
        for var place in queue.places {
            // Who moves a directory waits for his own right to it too.
            let asker = place.lock.flavour == .names ? SessionID.none : place.session
            let held = metadata.tree.obstacle(to: place.lock, of: asker)
            if let held, place.lock.flavour == .append || place.lock.flavour == .names {
                wanted.append((held.session, place.lock.inode))
            }
            if let address = place.address {
                let turn = turns.first { $0.excludes(place.lock, of: place.session) }
                let obstacle = held ?? turn.map { (session: $0.session, lock: $0.lock) }
                if obstacle == nil || place.until <= time.now {
                    reply(obstacle.map { .held($0.session, $0.lock) } ?? .done, to: address)
                    place.address = nil
                    place.hasTurn = obstacle == nil
                    place.until = time.now + Limits.lockTurn
                    if place.hasTurn { turns.append(place) }
                }
            }
            if place.until > time.now { next.places.append(place) }
        }
        for watch in queue.watches {
            let inodes =
                wanted.isEmpty
                ? [] : Set(wanted.lazy.filter { $0.holder == watch.session }.map(\.inode))
            let shared = lead?.shared.wanted(of: watch.session) ?? []
            let isQuiet = inodes.isEmpty && shared.isEmpty
            if let files = lead?.writers.notify(watch.session, repeats: isQuiet), !files.isEmpty {
                reply(.flush(files), to: watch.address)
            } else if isQuiet, watch.until > time.now {
                next.watches.append(watch)
            } else {
                reply(
                    .wanted(
                        Array(inodes.sorted().prefix(Limits.unlocks)), shared: shared,
                        leader: lead?.shared.leader ?? 0), to: watch.address)
            }
        }
        let ends = next.places.map(\.until) + next.watches.map(\.until)
        next.wake = ends.min() ?? Instant(nanoseconds: .max)
        lead?.locks = next
    }

    // MARK: Sessions that expired

    /// Others may have what expired sessions had, once no write of theirs can arrive any more.
    mutating func freeOwedLocks() {
        guard !proposals.isPending(.fence), let owed = metadata.owedFence,
            let version = fencedVersion, owed <= version
        else { return }
        submit(.confirmFences(version), for: .fence)
    }

    /// The version of the list of expired sessions that the primary of every set keeps to. A set of
    /// which no member is heard can't be read either, and hears of the list before anything else.
    private var fencedVersion: UInt64? {
        guard hasLoadedSets, !reviews.isCatchingUp, sets.counts.blockingFences == 0 else {
            return nil
        }
        var version = metadata.sessions.fenceVersion
        for disk in metadata.cluster.diskRecords
        where disks.isUp(disk.id) && sets.on(disk.id).primaryCount > 0 {
            version = min(version, servers.read(disk.server) { $0.fences } ?? 0)
        }
        return version
    }
}
