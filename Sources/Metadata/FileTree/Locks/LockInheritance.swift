// Passes the locks of applications from superseded sessions to their successor (K31).

package import Base

extension LockTable {
    /// Moves the locks of one owner. A refusal leaves the remaining ones with the old session.
    fileprivate mutating func pass(_ owner: FileLock, from old: SessionID, to new: SessionID)
        throws(FileError)
    {
        for lock in ownLocks(owner, old) {
            guard hasRoom(for: new, isReplay: true) else { throw .noLocks }
            remove(HeldLock(session: old, lock: lock))
            try replace(lock, by: new, isHeld: true, isReplay: true)
        }
    }

    /// Applies a change that was granted earlier. A conflicting lock stems from a later change of
    /// the same journal, which will be repeated too, so it gives way.
    fileprivate mutating func force(_ change: LockChange, by session: SessionID) throws(FileError) {
        while change.isHeld, let (holder, held) = obstacle(to: change.range, of: session) {
            var range = change.range
            range.owner = held.owner
            try replace(range, by: holder, isHeld: false, isReplay: true)
        }
        try replace(change.range, by: session, isHeld: change.isHeld, isReplay: true)
    }
}

extension FileTree {
    /// Makes a session a holder of all orphans of another one.
    package mutating func shareOrphans(of old: SessionID, with new: SessionID) {
        for inode in orphans.inodes(heldBy: old, limit: .max) { orphans.hold(inode, by: new) }
    }

    package mutating func passLocks(
        of owners: [FileLock], from predecessors: [SessionID], to session: SessionID
    ) throws(FileError) {
        for owner in owners {
            for old in predecessors { try locks.pass(owner, from: old, to: session) }
        }
    }

    /// Skips the files that no predecessor has to itself: a journal is committed before its
    /// delegation is returned, and another client may have locked such a file since.
    package mutating func replay(
        _ changes: [LockChange], of predecessors: [SessionID], for session: SessionID
    ) throws(FileError) {
        let sessions = predecessors + [session]
        for change in changes {
            let inode = change.range.inode
            guard (try? fileSlot(inode)) != nil,
                sessions.contains(where: { isHeld(inode, by: $0) }),
                locks.heldLocks(of: inode).allSatisfy({ sessions.contains($0.session) })
            else { continue }
            try locks.force(change, by: session)
        }
    }
}
