// The locks of applications (K8).

package import Base
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
import Logging
import Platform

extension FileSystem {
    /// Acquires a lock. Calls `dropPages` if the kernel's pages may be older than the lock.
    /// Errors: busy (held by another owner), inUse (K51), noLocks, io (a lock was lost),
    /// interrupted, timedOut.
    package func lock(
        _ wish: FileLock, through file: OpenFile, waits: Bool, _ cancellation: Cancellation,
        dropPages: () -> Void = {}
    ) throws(FileError) {
        if locks.hasLost(file.id) { throw .io }
        if !file.inode.isHistorical {
            try data.files.reopenIfExpired(file.node, deadline(cancellation))
        }
        var wish = wish
        let database = wish.isExclusive ? nil : mappedDatabase(lockedBy: wish)
        if database != nil {
            wish.needsSoleSession = try masters.isUpgraded(deadline(cancellation))
        }
        let isShared: Bool
        do throws(FileError) {
            isShared = try locks.lock(wish, through: file.id, waits: waits, in: file.node.session) {
                deadline(cancellation)
            }
        } catch {
            if error == .inUse, let database { logRefusal(of: file.inode, database) }
            throw error
        }
        guard isShared else { return }
        let tag = revalidator.confirm(afterLocking: file, deadline(cancellation))
        locks.refreshPages(of: file.id, to: tag) {
            if !revalidator.keepsPages(afterLocking: file) { dropPages() }
        }
    }

    private func mappedDatabase(lockedBy wish: FileLock) -> MappedDatabase? {
        guard !wish.inode.isHistorical else { return nil }
        return MappedDatabase(lockedBy: wish) { metadata.names.place(of: wish.inode)?.name }
    }

    private func logRefusal(of file: InodeID, _ database: MappedDatabase) {
        guard let omitted = refusalLog.withLock({ $0.admit(now: BootClock.now()) }) else { return }
        clientLog.error(
            """
            \(metadata.names.path(of: file)): another mount has this \(database.kind) open, so the \
            call fails with EBUSY. Its users share memory, which two hosts cannot do without \
            corrupting it. \(database.remedy)\(omitted)
            """)
    }

    /// Releases a range.
    package func unlock(
        _ range: FileLock, _ cancellation: Cancellation
    ) throws(FileError) { try locks.unlock(range, deadline(cancellation)) }
    /// The first conflicting lock, and whether this client holds it. Errors: inUse (K51).
    package func obstacle(
        to wish: FileLock, through file: OpenFile, _ cancellation: Cancellation
    ) throws(FileError) -> (lock: FileLock, isOwn: Bool)? {
        if file.inode.isHistorical { return nil }
        let found = try locks.obstacle(to: wish, in: file.node.session, deadline(cancellation))
        // SQLite tests its lock first. It would repeat a refused request for ten seconds.
        if found?.isOwn == false, let database = mappedDatabase(lockedBy: wish) {
            logRefusal(of: file.inode, database)
            throw .inUse
        }
        return found
    }
}
