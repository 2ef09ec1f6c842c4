// Lock and unlock requests: the checks against the tree, then the change of the `LockTable`.

package import Base

extension FileTree {
    /// The first lock of another owner that conflicts with this one.
    package func obstacle(to wish: FileLock, of session: SessionID) -> (
        session: SessionID, lock: FileLock
    )? {
        locks.obstacle(to: wish, of: session)
    }

    mutating func lock(
        _ wish: FileLock, by session: SessionID
    ) throws(FileError) -> Outcome {
        let slot = wish.flavour == .names ? try heldSlot(wish, session) : try fileSlot(wish.inode)
        // Linux gives up a whole file's lock before it asks for another kind of it.
        if wish.flavour == .flock,
            locks.ownLocks(wish, session).first?.isExclusive != wish.isExclusive
        {
            try replaceLocks(wish, by: session, isHeld: false)
        }
        if wish.flavour == .end {
            // Who asks for it has the file for himself, and may have asked for more before.
            if isEndOpen(wish.inode, by: session, isLonger: true) {
                return .opened(attributes(slot), headLayout(slot))
            }
            closeEnd(of: wish.inode)
        }
        if let (holder, lock) = obstacle(to: wish, of: session) { return .held(holder, lock) }
        try replaceLocks(wish, by: session, isHeld: true)
        return .opened(attributes(slot), headLayout(slot))
    }

    /// Ranges that are not held, or whose file is gone, are no error.
    mutating func unlock(
        _ ranges: [FileLock], by session: SessionID
    ) throws(FileError) -> Outcome {
        for range in ranges { try replaceLocks(range, by: session, isHeld: false) }
        closeEnds(in: ranges.lazy.filter { $0.flavour == .names }.map(\.inode), of: session)
        return .done
    }

    private mutating func replaceLocks(_ wish: FileLock, by session: SessionID, isHeld: Bool)
        throws(FileError)
    {
        try locks.replace(wish, by: session, isHeld: isHeld, isReplay: context.isReplay)
    }
}
