// File locks (K8), with Linux's semantics: an owner's ranges split and merge, an owner never waits
// for itself, and unlocking a range that is not locked succeeds.
//
//   state     event                               next
//   (none)    lock without a conflict             held
//   held      unlock, closeSession, inode freed   (none)
//   held      the session expires                 awaiting fence: its writes may still arrive
//   awaiting  every set fences the session        (none)
//
// Invariants:
//  1. The table never contains conflicting locks of two owners.
//  2. An owner's ranges in a file do not overlap, and ranges of the same mode are not adjacent.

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
    /// The number of entries of one session, in all and by kind.
    private struct Usage: Keyed, Sendable {
        var key: SessionID
        var total = 0
        var directories = 0
        var ends = 0
        var overwrites = 0
        var placements = 0
    }
    private(set) var locks = OrderedTable<HeldLock>()
    /// The inodes in which each session has entries.
    private var lockedFiles = OrderedTable<Holding>()
    /// Contains only sessions that have entries.
    private var usage = OrderedTable<Usage>()
    /// Expired sessions whose locks stay in force until the sessions are fenced.
    package private(set) var awaitingFence: [SessionID] = []
    /// The number of directory delegations.
    private(set) var directoryCount = 0
    /// The number of files with an open end (see OpenEnds.swift).
    private(set) var openEndCount = 0
    /// The numbers of announcements (see Announcements.swift).
    package private(set) var overwriteCount = 0
    private(set) var placementCount = 0
    /// Releases since this process started. Waiters retry when the number changes.
    package private(set) var releases: UInt64 = 0

    /// The number of directory delegations and of file locks.
    package var counts: (directories: Int, locks: Int) {
        let internalCount = directoryCount + openEndCount + overwriteCount + placementCount
        return (directoryCount, locks.count - internalCount)
    }
    package func counts(of session: SessionID) -> (directories: Int, locks: Int) {
        guard let own = usage[session] else { return (0, 0) }
        let internalCount = own.directories + own.ends + own.overwrites + own.placements
        return (own.directories, own.total - internalCount)
    }
    /// The sessions that hold the delegation of a directory or of a file, in ascending order.
    package var delegates: [SessionID] { usage.filter { $0.directories + $0.ends > 0 }.map(\.key) }
    /// Whether a session has an entry under which it can have changes that the masters lack.
    package func mayHideChanges(_ session: SessionID) -> Bool {
        usage[session].map { $0.total > $0.placements } ?? false
    }
    /// A client that journals a lock cannot count its locks outside the delegation, so a replay has
    /// twice the room.
    func hasRoom(for session: SessionID, count: Int = 1, isReplay: Bool = false) -> Bool {
        (usage[session]?.total ?? 0) + count <= Limits.locksPerSession * (isReplay ? 2 : 1)
    }

    /// The session's lock with the same inode, flavour, owner and first byte.
    func lock(like lock: FileLock, of session: SessionID) -> FileLock? {
        locks[HeldLock.Key(lock, session)]?.lock
    }
    func isDelegated(_ directory: InodeID, to session: SessionID) -> Bool {
        locks.contains(HeldLock.Key(.names(of: directory), session))
    }
    /// The session to which a single file is delegated (K22).
    func fileHolder(of file: InodeID) -> SessionID? {
        guard openEndCount > 0, let end = obstacle(to: .end(of: file), of: .none) else {
            return nil
        }
        return end.lock.isFileDelegation ? end.session : nil
    }
    /// Whether any session has announced an overwrite of a file.
    func isOverwritten(_ file: InodeID) -> Bool {
        overwriteCount > 0
            && obstacle(to: FileLock(inode: file, flavour: .overwrite, owner: 0), of: .none) != nil
    }
    /// Whether any session has a lock on a file.
    func isLocked(_ file: InodeID) -> Bool {
        let first = FileLock(inode: file, flavour: .posix, owner: 0)
        let next = locks.elements(from: HeldLock.Key(first, .none)).first { _ in true }
        return next.map { $0.lock.inode == file && $0.lock.flavour != .names } ?? false
    }

    /// The first lock of another owner that conflicts with the request. With `needsSoleSession`,
    /// the shared locks of other sessions conflict too (K51).
    package func obstacle(
        to request: FileLock, of session: SessionID
    ) -> (session: SessionID, lock: FileLock)? {
        let start = HeldLock.Key(
            inode: request.inode, flavour: request.flavour.rawValue, session: .none, owner: 0,
            first: 0)
        for held in locks.elements(from: start) {
            guard held.lock.inode == request.inode, held.lock.flavour == request.flavour else {
                break
            }
            let isOwn = held.session == session && held.lock.owner == request.owner
            if !isOwn, held.lock.excludes(request) { return (held.session, held.lock) }
            if request.needsSoleSession, held.session != session, held.lock.meets(request) {
                return (held.session, held.lock)
            }
        }
        return nil
    }

    /// Whether waiting for a lock would deadlock: the holder of a conflicting lock waits, directly
    /// or indirectly, for the requester. As on Linux, only fcntl locks are considered.
    package func closesCycle(
        _ request: FileLock, of session: SessionID, waiting: [(session: SessionID, lock: FileLock)]
    ) -> Bool {
        guard request.flavour == .posix, !waiting.isEmpty else { return false }
        struct Owner: Hashable {
            var session: SessionID
            var id: UInt64
        }
        let asker = Owner(session: session, id: request.owner)
        var seen: Set<Owner> = []
        var next = [(session: session, lock: request)]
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

    /// Whether the owner has any lock of this flavour on the file.
    package func hasLock(like request: FileLock, _ session: SessionID) -> Bool {
        !ownLocks(request, session).isEmpty
    }

    func ownLocks(_ request: FileLock, _ session: SessionID) -> [FileLock] {
        var start = HeldLock.Key(request, session)
        start.first = 0
        return locks.elements(from: start).prefix {
            $0.lock.inode == request.inode && $0.lock.flavour == request.flavour
                && $0.session == session && $0.lock.owner == request.owner
        }.map(\.lock)
    }

    /// Locks or unlocks a range for an owner, replacing the owner's locks within it.
    mutating func replace(
        _ request: FileLock, by session: SessionID, isHeld: Bool, isReplay: Bool
    ) throws(FileError) {
        var new = request
        new.needsSoleSession = false
        var gone: [FileLock] = []
        var left: [FileLock] = []
        for own in ownLocks(request, session) {
            let isSame = isHeld && own.isExclusive == request.isExclusive
            // Both ends are below 2^63.
            if isSame, own.first <= request.last + 1, request.first <= own.last + 1 {
                new.first = min(new.first, own.first)
                new.last = max(new.last, own.last)
                gone.append(own)
            } else if own.meets(request) {
                gone.append(own)
                var part = own
                if own.first < request.first {
                    part.last = request.first - 1
                    left.append(part)
                }
                if own.last > request.last {
                    part.first = request.last + 1
                    part.last = own.last
                    left.append(part)
                }
            }
        }
        if isHeld { left.append(new) }
        let growth = left.count - gone.count
        if growth > 0 {
            guard hasRoom(for: session, count: growth, isReplay: isReplay),
                heldLocks(of: request.inode).count + growth <= Limits.locksPerFile
            else { throw .noLocks }
        }
        for lock in gone { remove(HeldLock(session: session, lock: lock)) }
        for lock in left { add(HeldLock(session: session, lock: lock)) }
    }

    func heldLocks(of inode: InodeID) -> [HeldLock] {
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
        let overwrites = held.lock.flavour == .overwrite ? change : 0
        let placements = held.lock.flavour == .placement ? change : 0
        directoryCount += directories
        openEndCount += ends
        overwriteCount += overwrites
        placementCount += placements
        var own = usage[held.session] ?? Usage(key: held.session)
        own.total += change
        own.directories += directories
        own.ends += ends
        own.overwrites += overwrites
        own.placements += placements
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
        if !awaitingFence.isEmpty, !usage.contains(held.session) {
            awaitingFence.removeAll { $0 == held.session }
        }
    }

    /// Removes the locks of an inode that is being freed.
    mutating func removeAll(of inode: InodeID) {
        for held in heldLocks(of: inode) { remove(held) }
    }

    // MARK: Sessions

    func all(of session: SessionID) -> [HeldLock] {
        lockedInodes(of: session).flatMap { inode in
            heldLocks(of: inode).filter { $0.session == session }
        }
    }

    package func lockedInodes(of session: SessionID) -> [InodeID] {
        lockedFiles.inodes(of: session)
    }

    /// Keeps the locks of an expired session in force until the session is fenced.
    mutating func retain(forExpired session: SessionID) {
        if usage.contains(session), !awaitingFence.contains(session) {
            awaitingFence.append(session)
        }
    }
}
