// Announcements: entries of the lock table that precede a write which the log would otherwise not
// know of. They exclude nobody. If their session is lost, the masters clean up after its fence.
//
//   kind        the client may                                  after its loss
//   overwrite   overwrite a file before it commits the mtime    the file gets a new mtime (K50)
//   placement   write the first chunk of a reserved inode       the chunk is deleted (K47)

package import Base

extension FileTree {
    mutating func announce(_ request: FileLock, by session: SessionID) throws(FileError) -> Outcome
    {
        if request.flavour == .placement {
            guard isReserved(request.inode, by: session), !locks.isLocked(request.inode) else {
                throw .invalid
            }
        } else {
            _ = try fileSlot(request.inode)
            guard request == .overwrite(of: request.inode) else { throw .invalid }
            if locks.hasLock(like: request, session) { return .done }
        }
        // The locks of applications must not use up the room for a write.
        guard locks.hasRoom(for: session, isReplay: true) else { throw .noLocks }
        locks.add(HeldLock(session: session, lock: request))
        return .done
    }

    // MARK: Overwrites

    /// The files that a session may have overwritten.
    package func overwritten(by session: SessionID) -> [InodeID] {
        guard locks.overwriteCount > 0 else { return [] }
        return locks.lockedInodes(of: session).filter {
            locks.hasLock(like: .overwrite(of: $0), session)
        }
    }

    /// Gives the files of a silent session a new mtime. Nobody can see a delegated file without
    /// ending that session.
    package mutating func touchOverwritten(by session: SessionID, _ context: ChangeContext) {
        beginChange(context)
        defer { endChange() }
        for file in overwritten(by: session) where delegation(over: file) == nil {
            touchUnreported(file)
        }
    }

    /// The session has committed the mtimes of all its writes.
    package mutating func withdrawOverwrites(of session: SessionID) {
        for file in overwritten(by: session) {
            locks.remove(HeldLock(session: session, lock: .overwrite(of: file)))
        }
    }

    mutating func touchUnreported(_ file: InodeID) {
        guard let slot = inodes.find(file) else { return }
        preserve(slot)
        touch(slot)
    }

    // MARK: Placements

    /// The first chunk that a session may write for a reserved inode.
    package func placement(of inode: InodeID, by session: SessionID) -> LayoutChunk? {
        guard locks.placementCount > 0,
            let (holder, lock) = obstacle(to: .placement(of: inode, in: .none), of: .none),
            holder == session
        else { return nil }
        return LayoutChunk(
            chunk: ChunkID(inode: inode, index: 0, version: firstTruncation),
            set: SetID(rawValue: lock.owner))
    }

    package func placements(of session: SessionID) -> [LayoutChunk] {
        guard locks.placementCount > 0 else { return [] }
        return locks.lockedInodes(of: session).compactMap { placement(of: $0, by: session) }
    }

    /// Ends the reservation of an inode that was created, and with it any placement.
    mutating func consumeReservation(_ inode: InodeID, of session: SessionID) {
        delegations.removeReservation(inode, of: session)
        guard let place = placement(of: inode, by: session) else { return }
        locks.remove(HeldLock(session: session, lock: .placement(of: inode, in: place.set)))
    }

    /// The first reserved inode of a partial tree that has no placement.
    package var unplacedReservation: InodeID? {
        guard locks.placementCount > 0 else { return delegations.reservations.next }
        return delegations.reserved.first { !locks.isLocked($0.inode) }?.inode
    }
}
