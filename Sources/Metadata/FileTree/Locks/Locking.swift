// Lock and unlock requests: the checks against the tree, then the change of the `LockTable`.

package import Base

extension FileTree {
    /// The first lock of another owner that conflicts with this one.
    package func obstacle(to request: FileLock, of session: SessionID) -> (
        session: SessionID, lock: FileLock
    )? {
        locks.obstacle(to: request, of: session)
    }

    mutating func lock(_ request: FileLock, by session: SessionID) throws(FileError) -> Outcome {
        if request.flavour.isAnnouncement { return try announce(request, by: session) }
        let slot = try lockableSlot(request, session)
        // Linux releases an flock before it requests the other mode.
        if request.flavour == .flock,
            locks.ownLocks(request, session).first?.isExclusive != request.isExclusive
        {
            try replaceLocks(request, by: session, isHeld: false)
        }
        if request.flavour == .end {
            // The requester holds the file's delegation, and may already have the stronger lock.
            if isEndOpen(request.inode, by: session, isLonger: true) {
                return .opened(attributes(slot), headLayout(slot))
            }
            closeEnd(of: request.inode)
        }
        if let (holder, lock) = obstacle(to: request, of: session) {
            if request.needsSoleSession, holder != session { throw .inUse }
            return .held(holder, lock)
        }
        try replaceLocks(request, by: session, isHeld: true)
        return .opened(attributes(slot), headLayout(slot))
    }

    private func lockableSlot(_ request: FileLock, _ session: SessionID) throws(FileError) -> Int {
        if request.flavour == .names { return try delegableSlot(request, session) }
        if request.flavour == .posix, context.rules.has(.directoryLocks),
            let slot = try? directorySlot(request.inode)
        {
            return slot
        }
        return try fileSlot(request.inode)
    }

    /// Unlocking a range that is not locked, or a file that no longer exists, succeeds.
    mutating func unlock(_ ranges: [FileLock], by session: SessionID) throws(FileError) -> Outcome {
        for range in ranges { try replaceLocks(range, by: session, isHeld: false) }
        closeEnds(in: ranges.lazy.filter { $0.flavour == .names }.map(\.inode), of: session)
        return .done
    }

    private mutating func replaceLocks(_ request: FileLock, by session: SessionID, isHeld: Bool)
        throws(FileError)
    {
        try locks.replace(request, by: session, isHeld: isHeld, isReplay: context.isReplay)
    }
}
