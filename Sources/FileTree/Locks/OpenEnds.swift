// Files whose ends are open (K5): the client that has them for itself wrote to them, and made it
// safe, and did not tell the masters of the time, or of more of the file. That has no gap and lies
// in one chunk, so the set of that chunk can say where the file ends when the client is gone.
//
//   the end   event                                             next
//   told      its client syncs the file                         open: it has the lock of the end
//   open      the client tells of size and time, or gives the   told
//             directory back
//   open      the client's session expires                      owed: its directory is nobody's
//   owed      there may be more, and the set, which takes       told: the file changed now, and the
//             nothing more of the client, has found it; or      directory is free
//             there is not, and the session is fenced

package import Base

extension FileTree {
    /// Whether a session may have written to a file what it did not tell; `isLonger`: behind its
    /// end too.
    package func isEndOpen(
        _ file: InodeID, by session: SessionID, isLonger: Bool = false
    ) -> Bool {
        guard locks.openEndCount > 0, let held = locks.lock(like: .end(of: file), of: session)
        else {
            return false
        }
        return held.isExclusive || !isLonger
    }

    /// The masters know where the file ends.
    mutating func closeEnd(of file: InodeID) {
        guard locks.openEndCount > 0, let (session, lock) = obstacle(to: .end(of: file), of: .none)
        else {
            return
        }
        locks.remove(HeldLock(session: session, lock: lock))
    }

    /// The session has told all that it did in these directories.
    mutating func closeEnds(in directories: some Sequence<InodeID>, of session: SessionID) {
        let directories = Set(directories)
        guard locks.openEndCount > 0, !directories.isEmpty else { return }
        for inode in locks.lockedInodes(of: session) where isEndOpen(inode, by: session) {
            if home(of: inode).map(directories.contains) ?? true { closeEnd(of: inode) }
        }
    }

    // MARK: Clients that are gone

    /// Where the masters believe that a file ends, if there can be more of it.
    private func knownEnd(of file: InodeID) -> CutOrder? {
        guard let slot = inodes.find(file), inodes[slot].kind == .file else { return nil }
        let (index, from) = inodes[slot].size.quotientAndRemainder(
            dividingBy: UInt64(Limits.chunk))
        return chunks.chunk(UInt32(index), of: file, inodes[slot]).map {
            CutOrder(
                set: $0.set, chunk: $0.chunk, truncation: inodes[slot].truncation,
                from: UInt32(from))
        }
    }

    /// What a session that is over and fenced has no more: all but files of which the end is to be
    /// found, and their directories.
    private func locksToFree(of session: SessionID) -> [HeldLock] {
        let all = locks.all(of: session)
        guard locks.openEndCount > 0 else { return all }
        let open = all.lazy.filter { $0.lock.flavour == .end && $0.lock.isExclusive }
            .map(\.lock.inode).filter { knownEnd(of: $0) != nil }
        let kept = Set(open).union(open.compactMap(home))
        return all.filter {
            !kept.contains($0.lock.inode) || $0.lock.flavour != .end && $0.lock.flavour != .names
        }
    }

    /// Releases the locks of an expired session that is fenced.
    package mutating func freeLocks(of session: SessionID, at time: Timestamp) {
        context = ChangeContext(time: time)
        for held in locksToFree(of: session) {
            if held.lock.flavour == .end, let slot = inodes.find(held.lock.inode) { touch(slot) }
            locks.remove(held)
        }
    }

    /// The set of a file's last chunk found content without a gap up to here.
    package mutating func confirmEnd(_ end: CutOrder, at time: Timestamp) {
        context = ChangeContext(time: time)
        let file = end.chunk.inode
        guard let known = knownEnd(of: file), known.chunk == end.chunk, known.set == end.set,
            known.truncation == end.truncation, end.from <= UInt32(Limits.chunk),
            let (session, _) = obstacle(to: .end(of: file), of: .none),
            locks.owing.contains(session),
            let slot = inodes.find(file)
        else { return }
        setSize(slot, inodes[slot].size + UInt64(max(end.from, known.from) - known.from))
        touch(slot)
        closeEnd(of: file)
    }

    /// Whether fencing an expired session would release any of its locks.
    package func hasLocksToFree(of session: SessionID) -> Bool {
        locks.openEndCount == 0 || !locksToFree(of: session).isEmpty
    }

    /// The recorded ends of the files that an expired session may have extended, in replica sets
    /// for which `isWanted` holds; at most `limit`.
    package func unconfirmedEnds(of session: SessionID, limit: Int, where isWanted: (SetID) -> Bool)
        -> [CutOrder]
    {
        guard locks.openEndCount > 0 else { return [] }
        var found: [CutOrder] = []
        for inode in locks.lockedInodes(of: session)
        where isEndOpen(inode, by: session, isLonger: true) {
            // With a truncation pending, the set would report data that was truncated away.
            guard found.count < limit, chunks.cuts[inode] == nil, let end = knownEnd(of: inode),
                isWanted(end.set)
            else { continue }
            found.append(end)
        }
        return found
    }
}
