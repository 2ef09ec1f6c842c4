// The locks of applications (K8).

package import Base
package import ClientData
import ClientMetadata
package import ClientSessions

extension FileSystem {
    /// Acquires a lock. Returns whether the kernel's pages of the file may be older than the lock.
    /// Errors: busy (held by another owner), noLocks, io (a lock was lost), interrupted, timedOut.
    package func lock(
        _ wish: FileLock, through file: OpenFile, waits: Bool, _ cancellation: Cancellation
    ) throws(FileError) -> Bool {
        if locks.hasLost(file.id) { throw .io }
        if !file.inode.isHistorical {
            try data.files.reopenIfExpired(file.node, deadline(cancellation))
        }
        return try locks.lock(wish, through: file.id, waits: waits, in: file.node.session) {
            deadline(cancellation)
        }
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
        return try locks.obstacle(to: wish, in: file.node.session, deadline(cancellation))
    }
}
