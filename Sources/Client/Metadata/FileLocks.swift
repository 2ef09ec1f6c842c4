// Acquires and releases the locks of applications (K8) and the right to append (K7).

package import Base
package import ClientPure
package import ClientSessions
import FileTree
import Wire

/// Requests locks from a delegated directory or from the masters.
package final class FileLocks: Sendable {
    /// A flock or an OFD lock ends with the last close, which the kernel reports with a delay.
    static let lateRelease = Interval.milliseconds(50)

    private let recalls: Recalls
    private let inSnapshots: SnapshotLocks
    private var metadata: MetadataClient { recalls.metadata }
    private var delegations: DelegationCache { metadata.grants.delegations }
    private var held: HeldLocks { metadata.grants.locks }

    package init(_ recalls: Recalls) {
        self.recalls = recalls
        inSnapshots = SnapshotLocks(recovery: recalls.metadata.masters.recovery)
    }

    /// Whether a handle's locks were lost with their session. Reads and writes through the handle
    /// must then fail.
    package func hasLost(_ file: HandleID) -> Bool { held.hasLost(file) }
    /// The session in which a handle got its locks; nil if it has none.
    package func session(of file: HandleID) -> ClientSession? { held.session(of: file) }
    /// Whether the owner of `lock` may hold a lock of that flavour that other clients wait for.
    package func isShared(_ lock: FileLock) -> Bool {
        held.holds(lock) && !delegations.serves(lock.inode)
    }

    /// Records that an owner may have held locks in an earlier process. They are lost if `session`
    /// has ended.
    package func inherit(_ lock: FileLock, through file: HandleID, in session: ClientSession) {
        if file.inode.isHistorical { return inSnapshots.inherit(lock, through: file) }
        held.inherit(
            HeldLocks.Hold(handle: file, session: session, flavour: lock.flavour, owner: lock.owner)
        )
    }

    /// Requests a lock, repeatedly if `waits`. Each request has its own deadline, because another
    /// owner may hold the lock indefinitely. Returns true if the masters have granted
    /// the lock, and false for a delegation. Errors: busy (held by another owner), inUse
    /// (K51), noLocks, stale, io, interrupted, timedOut.
    private func acquire(
        _ wish: FileLock, for hold: HeldLocks.Hold?, waits: Bool, _ session: ClientSession,
        _ deadline: () -> Deadline
    ) throws(FileError) -> Bool {
        func send() throws(FileError) -> Recalls.LockReply {
            try recalls.changeLocks(
                .lock(wish, waits: waits), of: wish.inode, in: session, deadline())
        }
        // The leader replies when this owner is next, and also at intervals without a change.
        func isHeld(for interval: Interval) throws(FileError) -> Bool {
            if let isHeld = try delegations.isHeld(wish, for: interval, deadline()) {
                return isHeld
            }
            return try !metadata.ask(.awaitLock(wish, atMost: interval), in: session, deadline())
        }
        // A conflicting lock may belong to a file that is closed, on this client or on another.
        var mayEndHere = !waits && held.mayBeReleasing(wish.inode)
        var mayEndElsewhere = wish.flavour == .flock
        while true {
            let reply =
                if let hold { try held.request(wish, for: hold, deadline(), send) } else {
                    try send()
                }
            // The leader grants a queued request as soon as the holder unlocks.
            if reply.notes?.isQueued == true { continue }
            let isLocal = reply.notes == nil
            switch reply.outcome {
            case .opened(let attributes, let layout):
                if !isLocal { recalls.files.adopt(attributes, layout) }
                return !isLocal
            case .held: break
            default: throw .io
            }
            if waits {
                while try isHeld(for: Limits.lockPark) {}
            } else if exchange(&mayEndHere, with: false) {
                try held.awaitReleases(of: wish.inode, deadline())
            } else if exchange(&mayEndElsewhere, with: false) {
                if try isHeld(for: Self.lateRelease) { throw .busy }
            } else {
                throw .busy
            }
        }
    }

    /// Returns whether another client may have held the lock before.
    package func lock(
        _ wish: FileLock, through file: HandleID, waits: Bool, in session: ClientSession,
        _ deadline: () -> Deadline
    ) throws(FileError) -> Bool {
        if file.inode.isHistorical {
            try inSnapshots.lock(wish, through: file, waits: waits, deadline())
            return false
        }
        let hold = HeldLocks.Hold(
            handle: file, session: session, flavour: wish.flavour, owner: wish.owner)
        // A shared lock can replace an exclusive one, which lets other clients read the range.
        if !wish.isExclusive, isShared(wish) { try recalls.files.settle(file.inode, deadline()) }
        DirectoryDelegator(metadata: metadata, files: recalls.files).expectChange(
            of: file.inode, endsLeases: false)
        for pending in held.willAcquire(hold) { release(pending) }
        do throws(FileError) {
            return try acquire(wish, for: hold, waits: waits, session, deadline)
        } catch {
            held.remove(file.inode) { $0.handle == file && $0.isOf(wish) && $0.ranges.isEmpty }
            // The lock may have been granted although no reply came.
            if error == .interrupted || error == .timedOut {
                recalls.unlockLater(.init(range: wish, session: session))
            }
            throw error
        }
    }

    /// Calls `refresh` if the kernel's pages of a locked file may be older than `tag`.
    package func refreshPages(of file: HandleID, to tag: CacheTag, _ refresh: () -> Void) {
        held.once(for: tag, of: file.inode, refresh)
    }

    /// Unlocking a range that is not locked is not an error.
    package func unlock(_ range: FileLock, _ deadline: Deadline) throws(FileError) {
        if range.inode.isHistorical { return inSnapshots.unlock(range) }
        guard let hold = held.willRelease(range) else { return }
        try unlock(range, hold.session, deadline)
    }
    private func unlock(_ range: FileLock, _ session: ClientSession, _ deadline: Deadline)
        throws(FileError)
    {
        do throws(FileError) {
            try recalls.unlock(range, session, deadline)
        } catch {
            recalls.unlockLater(.init(range: range, session: session))
            throw error
        }
    }

    /// The first conflicting lock, and whether this client holds it.
    package func obstacle(to wish: FileLock, in session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> (lock: FileLock, isOwn: Bool)?
    {
        let mayBeReleasing = held.mayBeReleasing(wish.inode)
        let found = try findObstacle(to: wish, in: session, deadline)
        guard mayBeReleasing, found?.isOwn == true else { return found }
        try held.awaitReleases(of: wish.inode, deadline)
        return try findObstacle(to: wish, in: session, deadline)
    }
    private func findObstacle(to wish: FileLock, in session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> (lock: FileLock, isOwn: Bool)?
    {
        let local = try delegations.ask(about: wish.inode) { (part) throws(FileError) in
            part.obstacle(to: wish, of: session.id)
        }
        if let local { return local.map { ($0.lock, true) } }
        return try metadata.ask(.obstacle(to: wish), in: session, deadline)
            .map { holder, lock in (lock, holder == session.id) }
    }

    /// Releases a process's POSIX locks on a file when it closes any descriptor of the file.
    package func flushed(_ file: HandleID, owner: UInt64) {
        let range = FileLock(inode: file.inode, flavour: .posix, owner: owner)
        let holds = held.noteClose(of: file) { $0.isOf(range) }
        guard let hold = holds.first(where: { !$0.session.isDead }) else { return }
        // After a failure, the recall thread repeats the unlock.
        try? unlock(range, hold.session, Deadline(Recalls.releaseTimeout))
    }

    /// Releases the locks of a handle at its last close.
    package func released(_ file: HandleID) {
        if file.inode.isHistorical { return inSnapshots.released(file) }
        held.noteLastClose(of: file) { release(.init(range: $0.whole, session: $0.session)) }
    }

    private func release(_ unlock: HeldLocks.Unlock) {
        if !recalls.perform(unlock, Deadline(Recalls.releaseTimeout)) {
            recalls.unlockLater(unlock)
        }
    }

    /// Excludes appends of other clients until `endAppend`. On return, the open file has its state
    /// as of the grant. Errors: io, stale, interrupted, timedOut.
    package func beginAppend(_ inode: InodeID, in session: ClientSession, _ deadline: Deadline)
        throws(FileError)
    {
        if try held.beginAppend(inode, session, deadline) { return }
        defer { recalls.startPolling() }
        do throws(FileError) {
            let wish = FileLock(inode: inode, flavour: .append, owner: 0)
            _ = try acquire(wish, for: nil, waits: true, session) { deadline }
        } catch {
            // The right may have been granted although no reply came.
            held.appendUncertain(inode, session)
            throw error
        }
        held.appendGranted(inode, session)
    }
    /// The appended bytes are in the file's write buffer.
    package func endAppend(_ inode: InodeID, in session: ClientSession) {
        held.endAppend(inode, session)
    }
}
