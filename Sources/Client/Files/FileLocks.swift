// Acquires and releases the locks of applications (K8) and the right to append (K7).

package import Base
import FileTree
import Platform
import Wire

/// Requests locks from a delegated directory or from the masters.
final class FileLocks: Sendable {
    /// A flock ends with the last close, which the kernel reports with a short delay.
    static let lateRelease = Interval.milliseconds(50)

    private let metadata: MetadataClient
    private let data: DataPath
    private let recalls: RecallListener
    private let inSnapshots: SnapshotLocks
    private var delegations: DelegationCache { metadata.delegations }
    private var held: HeldLocks { data.locks }

    init(metadata: MetadataClient, data: DataPath, recalls: RecallListener) {
        self.metadata = metadata
        self.data = data
        self.recalls = recalls
        inSnapshots = SnapshotLocks(recovery: data.recovery)
    }

    /// Records that an owner may have held locks in an earlier process. They are lost if `session`
    /// has ended.
    func inherit(_ lock: FileLock, through file: OpenFile, in session: ClientSession) {
        if file.inode.isHistorical { return inSnapshots.inherit(lock, through: file) }
        held.inherit(
            HeldLocks.Hold(
                file: file.number, node: file.node, session: session, flavour: lock.flavour,
                owner: lock.owner))
    }

    /// Requests a lock, repeatedly if `waits`. Each request has its own deadline, because another
    /// owner may hold the lock indefinitely. Returns whether the masters granted it, as opposed to
    /// a delegation. Errors: busy (held by another owner), noLocks, stale, io, interrupted,
    /// timedOut.
    private func acquire(
        _ wish: FileLock, waits: Bool, for node: OpenInode, _ session: ClientSession,
        _ deadline: () -> Deadline
    ) throws(FileError) -> Bool {
        // The leader replies when this owner is next, and also at intervals without a change.
        func isHeld(for interval: Interval) throws(FileError) -> Bool {
            if let isHeld = try delegations.isHeld(wish, for: interval, deadline()) {
                return isHeld
            }
            let query = MetadataQuery.awaitLock(wish, atMost: interval)
            guard case .held = try metadata.outcome(of: query, session: session, deadline())
            else { return false }
            return true
        }
        var mayBeLate = wish.flavour == .flock
        while true {
            let change = Change.lock(wish, waits: waits)
            var outcome = try delegations.make(change, deadline())
            let isLocal = outcome != nil
            if !isLocal {
                let reply = try metadata.reply(to: change, session: session, deadline())
                    .annotatedOutcome()
                // The leader grants a queued request as soon as the holder unlocks.
                if reply.notes.isQueued { continue }
                outcome = reply.outcome
            }
            switch outcome {
            case .opened(let attributes, let layout):
                if isLocal { return false }
                data.routes.learn(layout.sets)
                node.state.update { $0.adopt(attributes, layout, first: 0, count: 0) }
                return true
            case .held: break
            default: throw .io
            }
            if waits {
                while try isHeld(for: Limits.lockPark) {}
            } else {
                guard mayBeLate, try !isHeld(for: Self.lateRelease) else { throw .busy }
                mayBeLate = false
            }
        }
    }

    /// Returns whether the kernel's pages of the file may be older than the lock.
    func lock(
        _ wish: FileLock, through file: OpenFile, waits: Bool, _ deadline: () -> Deadline
    ) throws(FileError) -> Bool {
        if file.inode.isHistorical {
            try inSnapshots.lock(wish, through: file, waits: waits, deadline())
            return false
        }
        if held.hasLost(file) { throw .io }
        let node = file.node
        try data.files.reopenIfExpired(node, deadline())
        let hold = HeldLocks.Hold(
            file: file.number, node: node, session: node.session,
            flavour: wish.flavour, owner: wish.owner)
        // A shared lock can replace an exclusive one, which lets other clients read the range.
        if !wish.isExclusive, held.holds(wish), !delegations.serves(node.inode) {
            try data.flusher.settle(node, deadline())
        }
        let isNew = try held.willAcquire(hold, deadline())
        let isRemote: Bool
        do throws(FileError) {
            isRemote = try acquire(wish, waits: waits, for: node, hold.session, deadline)
        } catch {
            guard isNew else { throw error }
            held.remove(node.inode) { $0.file == hold.file && $0.isOf(wish) }
            // The lock may have been granted although no reply came.
            if error == .interrupted || error == .timedOut { recalls.unlockLater(hold) }
            throw error
        }
        return held.didAcquire(hold, isRemote: isRemote)
    }

    /// Unlocking a range that is not locked is not an error.
    func unlock(_ range: FileLock, _ deadline: Deadline) throws(FileError) {
        if range.inode.isHistorical { return inSnapshots.unlock(range) }
        guard let hold = held.willRelease(range) else { return }
        do throws(FileError) {
            try recalls.release([range], hold.node, hold.session, deadline)
        } catch {
            if range.isWhole { recalls.unlockLater(hold) }
            throw error
        }
    }

    /// The first conflicting lock, and whether this client holds it.
    func obstacle(
        to wish: FileLock, through file: OpenFile, _ deadline: Deadline
    ) throws(FileError) -> (lock: FileLock, isOwn: Bool)? {
        let session = file.node.session
        let local = try delegations.ask(about: wish.inode) { (part) throws(FileError) in
            part.obstacle(to: wish, of: session.id)
        }
        if let local { return local.map { ($0.lock, true) } }
        let outcome = try metadata.outcome(of: .obstacle(to: wish), session: session, deadline)
        guard case .held(let holder, let lock) = outcome else { return nil }
        return (lock, holder == session.id)
    }

    /// Releases a process's POSIX locks on a file when it closes any descriptor of the file.
    func flushed(_ file: OpenFile, owner: UInt64) {
        let range = FileLock(inode: file.inode, flavour: .posix, owner: owner)
        drop(held.remove(file.inode) { $0.isOf(range) })
    }

    /// Releases the locks of a handle at its last close.
    func released(_ file: OpenFile) {
        if file.inode.isHistorical { return inSnapshots.released(file) }
        drop(held.remove(file.inode) { $0.file == file.number })
    }

    private func drop(_ holds: [HeldLocks.Hold]) {
        let living = holds.filter { !$0.session.isDead }
        guard let first = living.first else { return }
        do throws(FileError) {
            let deadline = Deadline(RecallListener.releaseTimeout)
            try recalls.release(living.map(\.whole), first.node, first.session, deadline)
        } catch {
            for hold in living { recalls.unlockLater(hold) }
        }
    }

    /// Excludes appends of other clients until `HeldLocks.endAppend`. On return, the node has the
    /// file's state as of the grant. The caller has called `beginWrite`. Errors: io, stale,
    /// interrupted, timedOut.
    func beginAppend(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        let session = node.session
        if try held.beginAppend(node, session, deadline) { return }
        defer { recalls.start() }
        do throws(FileError) {
            let wish = FileLock(inode: node.inode, flavour: .append, owner: 0)
            _ = try acquire(wish, waits: true, for: node, session) { deadline }
        } catch {
            // The right may have been granted although no reply came.
            held.appendUncertain(node.inode, session)
            throw error
        }
        held.appendGranted(node.inode, session)
    }
}

extension FileSystem {
    /// Acquires a lock. Returns whether the kernel's pages of the file may be older than the lock.
    /// Errors: busy (held by another owner), noLocks, io (a lock was lost), interrupted, timedOut.
    package func lock(
        _ wish: FileLock, through file: OpenFile, waits: Bool, _ cancellation: Cancellation
    ) throws(FileError) -> Bool {
        try locks.lock(wish, through: file, waits: waits) { deadline(cancellation) }
    }
    /// Releases a range.
    package func unlock(
        _ range: FileLock, _ cancellation: Cancellation
    ) throws(FileError) { try locks.unlock(range, deadline(cancellation)) }
    /// The first conflicting lock, and whether this client holds it.
    package func obstacle(
        to wish: FileLock, through file: OpenFile, _ cancellation: Cancellation
    ) throws(FileError) -> (lock: FileLock, isOwn: Bool)? {
        if file.inode.isHistorical { return nil }
        return try locks.obstacle(to: wish, through: file, deadline(cancellation))
    }
}
