// The locks of files (K8), by Linux's rules: an owner's ranges split and merge, an owner never
// waits for itself, and what nobody has may be given back.
//
//   state     event                              next
//   (none)    lock, nobody else's is in its way  held
//   held      unlock, closeSession, the inode    (none)
//             goes
//   held      the session expires                owed: held by a dead session, whose writes may
//                                                still arrive
//   owed      fenced: every set refuses them     (none)
//
// Invariants:
//  1. Locks of two owners that exclude each other are never in the table together.
//  2. An owner's ranges in a file do not meet, and those of one kind do not touch.

package import Base

/// A lock in the table.
struct HeldLock: Keyed, Sendable {
    struct Key: Comparable, Sendable {
        var inode: InodeID
        var flavour: UInt8
        var session: SessionID
        var owner: UInt64
        var first: UInt64
        static func < (left: Key, right: Key) -> Bool {
            left.inode != right.inode
                ? left.inode < right.inode
                : (left.flavour, left.session, left.owner, left.first)
                    < (right.flavour, right.session, right.owner, right.first)
        }
    }
    var session: SessionID
    var lock: FileLock
    var key: Key { Key(lock, session) }

    func encode(into writer: inout ByteWriter) {
        writer.write(session)
        lock.encode(into: &writer)
    }
}

extension HeldLock.Key {
    init(_ lock: FileLock, _ session: SessionID) {
        self.init(
            inode: lock.inode, flavour: lock.flavour.rawValue, session: session,
            owner: lock.owner, first: lock.first)
    }
}

package struct LockTable: Sendable {
    /// The number of entries of one session, and how many are delegations and open ends.
    private struct Usage: Keyed, Sendable {
        var key: SessionID
        var total = 0
        var directories = 0
        var ends = 0
    }
    private(set) var locks = OrderedTable<HeldLock>()
    /// The inodes in which each session has entries.
    private var lockedFiles = OrderedTable<Holding>()
    /// Contains only sessions that have entries.
    private var usage = OrderedTable<Usage>()
    /// Expired sessions whose locks stay in force until the sessions are fenced.
    package private(set) var owing: [SessionID] = []
    /// The number of directory delegations.
    private(set) var directoryCount = 0
    /// The number of files with an open end (see OpenEnds.swift).
    private(set) var openEndCount = 0
    /// Releases since this process started. Waiters retry when the number changes.
    package private(set) var releases: UInt64 = 0

    /// The number of directory delegations and of file locks.
    package var counts: (directories: Int, locks: Int) {
        (directoryCount, locks.count - directoryCount - openEndCount)
    }
    package func counts(of session: SessionID) -> (directories: Int, locks: Int) {
        usage[session].map { ($0.directories, $0.total - $0.directories - $0.ends) } ?? (0, 0)
    }
    func hasRoom(for session: SessionID) -> Bool {
        (usage[session]?.total ?? 0) < Limits.locksPerSession
    }

    /// The session's lock with the same inode, flavour, owner and first byte.
    func lock(like lock: FileLock, of session: SessionID) -> FileLock? {
        locks[HeldLock.Key(lock, session)]?.lock
    }
    func isDelegated(_ directory: InodeID, to session: SessionID) -> Bool {
        locks.contains(HeldLock.Key(.names(of: directory), session))
    }
    /// Whether any session has a lock on a file.
    func isLocked(_ file: InodeID) -> Bool {
        let first = FileLock(inode: file, flavour: .posix, owner: 0)
        let next = locks.elements(from: HeldLock.Key(first, .none)).first { _ in true }
        return next.map { $0.lock.inode == file && $0.lock.flavour != .names } ?? false
    }

    /// The first lock of another owner that is in the way of this one.
    package func obstacle(
        to wish: FileLock, of session: SessionID
    ) -> (session: SessionID, lock: FileLock)? {
        let start = HeldLock.Key(
            inode: wish.inode, flavour: wish.flavour.rawValue, session: .none, owner: 0, first: 0)
        for held in locks.elements(from: start) {
            guard held.lock.inode == wish.inode, held.lock.flavour == wish.flavour else { break }
            let isOwn = held.session == session && held.lock.owner == wish.owner
            if !isOwn, held.lock.excludes(wish) { return (held.session, held.lock) }
        }
        return nil
    }

    /// Whether one of those who have what is in the way of a lock waits, directly or through
    /// others, for the owner who wishes it. Linux looks at fcntl's locks alone, and so does this.
    package func closesCycle(
        _ wish: FileLock, of session: SessionID, waiting: [(session: SessionID, lock: FileLock)]
    ) -> Bool {
        guard wish.flavour == .posix, !waiting.isEmpty else { return false }
        struct Owner: Hashable {
            var session: SessionID
            var id: UInt64
        }
        let asker = Owner(session: session, id: wish.owner)
        var seen: Set<Owner> = []
        var next = [(session: session, lock: wish)]
        while let wait = next.popLast() {
            let first = FileLock(inode: wait.lock.inode, flavour: .posix, owner: 0)
            for held in locks.elements(from: HeldLock.Key(first, .none)) {
                guard held.lock.inode == wait.lock.inode, held.lock.flavour == .posix else { break }
                let holder = Owner(session: held.session, id: held.lock.owner)
                guard held.lock.excludes(wait.lock),
                    holder != Owner(session: wait.session, id: wait.lock.owner)
                else { continue }
                if holder == asker { return true }
                guard seen.insert(holder).inserted else { continue }
                next += waiting.filter {
                    $0.lock.flavour == .posix && $0.session == holder.session
                        && $0.lock.owner == holder.id
                }
            }
        }
        return false
    }

    /// Whether an owner has anything of a file.
    package func hasLock(like wish: FileLock, _ session: SessionID) -> Bool {
        !ownLocks(wish, session).isEmpty
    }

    func ownLocks(_ wish: FileLock, _ session: SessionID) -> [FileLock] {
        var start = HeldLock.Key(wish, session)
        start.first = 0
        return locks.elements(from: start).prefix {
            $0.lock.inode == wish.inode && $0.lock.flavour == wish.flavour
                && $0.session == session && $0.lock.owner == wish.owner
        }.map(\.lock)
    }

    /// Gives an owner this range, or takes it, whatever it had of it.
    mutating func replace(
        _ wish: FileLock, by session: SessionID, isHeld: Bool, isReplay: Bool
    ) throws(FileError) {
        var new = wish
        var gone: [FileLock] = []
        var left: [FileLock] = []
        for own in ownLocks(wish, session) {
            let isSame = isHeld && own.isExclusive == wish.isExclusive
            // Both ends are below 2^63.
            if isSame, own.first <= wish.last + 1, wish.first <= own.last + 1 {
                new.first = min(new.first, own.first)
                new.last = max(new.last, own.last)
                gone.append(own)
            } else if own.meets(wish) {
                gone.append(own)
                var part = own
                if own.first < wish.first {
                    part.last = wish.first - 1
                    left.append(part)
                }
                if own.last > wish.last {
                    part.first = wish.last + 1
                    part.last = own.last
                    left.append(part)
                }
            }
        }
        if isHeld { left.append(new) }
        let growth = left.count - gone.count
        if growth > 0 {
            // Who tells of a lock could not count those that he has elsewhere.
            let bound = Limits.locksPerSession * (isReplay ? 2 : 1)
            guard (usage[session]?.total ?? 0) + growth <= bound,
                heldLocks(of: wish.inode).count + growth <= Limits.locksPerFile
            else { throw .noLocks }
        }
        for lock in gone { remove(HeldLock(session: session, lock: lock)) }
        for lock in left { add(HeldLock(session: session, lock: lock)) }
    }

    private func heldLocks(of inode: InodeID) -> [HeldLock] {
        let start = HeldLock.Key(inode: inode, flavour: 0, session: .none, owner: 0, first: 0)
        return locks.elements(from: start).prefix { $0.lock.inode == inode }
    }

    mutating func add(_ held: HeldLock) {
        locks.insert(held)
        lockedFiles.insert(Holding(session: held.session, inode: held.lock.inode))
        count(held, 1)
    }

    private mutating func count(_ held: HeldLock, _ change: Int) {
        let directories = held.lock.flavour == .names ? change : 0
        let ends = held.lock.flavour == .end ? change : 0
        directoryCount += directories
        openEndCount += ends
        var own = usage[held.session] ?? Usage(key: held.session)
        own.total += change
        own.directories += directories
        own.ends += ends
        if own.total == 0 { usage.remove(own.key) } else { usage.insert(own) }
    }

    mutating func remove(_ held: HeldLock) {
        locks.remove(held.key)
        releases += 1
        count(held, -1)
        let isLast = LockFlavour.allCases.allSatisfy { flavour in
            let first = FileLock(inode: held.lock.inode, flavour: flavour, owner: 0)
            let next = locks.elements(from: HeldLock.Key(first, held.session)).first { _ in true }
            return next?.session != held.session || next?.lock.inode != held.lock.inode
        }
        guard isLast else { return }
        lockedFiles.remove(Holding(session: held.session, inode: held.lock.inode))
        if !owing.isEmpty, !usage.contains(held.session) { owing.removeAll { $0 == held.session } }
    }

    /// The inode goes, and its locks with it.
    mutating func removeAll(of inode: InodeID) {
        for held in heldLocks(of: inode) { remove(held) }
    }

    // MARK: Sessions

    func all(of session: SessionID) -> [HeldLock] {
        lockedInodes(of: session).flatMap { inode in
            heldLocks(of: inode).filter { $0.session == session }
        }
    }

    func lockedInodes(of session: SessionID) -> [InodeID] { lockedFiles.inodes(of: session) }

    /// Keeps the locks of an expired session in force until the session is fenced.
    mutating func retain(forExpired session: SessionID) {
        if usage.contains(session), !owing.contains(session) { owing.append(session) }
    }
}
