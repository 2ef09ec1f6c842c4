// Open ends (K5). A client with a delegation can sync a file without reporting the new mtime or
// size to the masters. The unreported data has no hole and lies in one chunk, so that chunk's
// replica set can determine the size if the client is lost. The delegation of a single file (K22)
// is an open end that blocks the file instead of its directory.
//
//   the end   event                                         next
//   reported  the client syncs the file                     open: the client holds an `.end` lock
//   open      the client reports size and mtime, or         reported
//             returns the delegation
//   open      the client's session expires                  owed: the directory stays blocked
//   owed      the session is fenced, and the set has found  reported: mtime is updated, and the
//             the end if the file can be longer             directory is free

package import Base

extension FileTree {
    /// Whether a session may have unreported writes in a file. With `isLonger`, only writes beyond
    /// the recorded size count.
    package func isEndOpen(_ file: InodeID, by session: SessionID, isLonger: Bool = false) -> Bool {
        guard locks.openEndCount > 0, let held = locks.lock(like: .end(of: file), of: session)
        else { return false }
        return held.isExclusive || !isLonger
    }

    /// Whether a recovery that finds this size keeps the mtime of the file (K47).
    package func isEndDated(_ file: InodeID, at size: UInt64, by session: SessionID) -> Bool {
        locks.lock(like: .end(of: file), of: session) == .end(of: file, datedAt: size)
    }

    /// Records that the masters know the size of the file.
    mutating func closeEnd(of file: InodeID) {
        guard locks.openEndCount > 0, let (session, lock) = obstacle(to: .end(of: file), of: .none)
        else { return }
        locks.remove(HeldLock(session: session, lock: lock))
    }

    /// Closes the ends in directories whose changes the session has fully reported.
    mutating func closeEnds(in directories: some Sequence<InodeID>, of session: SessionID) {
        let directories = Set(directories)
        guard locks.openEndCount > 0, !directories.isEmpty else { return }
        for inode in locks.lockedInodes(of: session) where isEndOpen(inode, by: session) {
            // The session keeps its orphans, and a successor needs their sizes (K32).
            let isOrphan = context.rules.has(.successions) && !isLinked(inode)
            if home(of: inode).map(directories.contains) ?? !isOrphan { closeEnd(of: inode) }
        }
    }

    // MARK: Expired sessions

    /// The recorded end of a file, or nil if the file cannot be longer than recorded.
    private func knownEnd(of file: InodeID) -> CutOrder? {
        guard let slot = inodes.find(file), inodes[slot].kind == .file else { return nil }
        let (index, from) = inodes[slot].size.quotientAndRemainder(dividingBy: UInt64(Limits.chunk))
        return chunks.chunk(UInt32(index), of: file, inodes[slot]).map {
            CutOrder(
                set: $0.set, chunk: $0.chunk, truncation: inodes[slot].truncation,
                from: UInt32(from))
        }
    }

    /// The locks that fencing releases: all but the ends that a replica set must still find, and
    /// the delegations of their directories.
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
    package mutating func freeLocks(of session: SessionID, _ context: ChangeContext) {
        guard locks.awaitingFence.contains(session) else { return }
        beginChange(context)
        defer { endChange() }
        for held in locksToFree(of: session) {
            if held.lock.flavour == .end || held.lock.flavour == .overwrite {
                touchUnreported(held.lock.inode)
            }
            locks.remove(held)
        }
    }

    /// Applies the end of the contiguous data that the set of a file's last chunk has found.
    package mutating func confirmEnd(_ end: CutOrder, _ context: ChangeContext) {
        beginChange(context)
        defer { endChange() }
        let file = end.chunk.inode
        guard let known = knownEnd(of: file), known.chunk == end.chunk, known.set == end.set,
            known.truncation == end.truncation, end.from <= UInt32(Limits.chunk),
            let (session, _) = obstacle(to: .end(of: file), of: .none),
            locks.awaitingFence.contains(session), let slot = inodes.find(file)
        else { return }
        preserve(slot)
        setSize(slot, inodes[slot].size + UInt64(max(end.from, known.from) - known.from))
        if isEndDated(file, at: inodes[slot].size, by: session) {
            noteContentChange(slot, isGrowth: true)
            noteChange(slot)
        } else {
            touch(slot)
        }
        closeEnd(of: file)
    }

    /// Whether an expired session may have extended an orphan. No delegation blocks such a file.
    package func hasLongerOrphan(_ session: SessionID) -> Bool {
        locks.openEndCount > 0
            && locks.lockedInodes(of: session).contains {
                isEndOpen($0, by: session, isLonger: true) && !isLinked($0)
                    && knownEnd(of: $0) != nil
            }
    }

    /// Whether a directory or a file is delegated to the session.
    package func hasDelegations(_ session: SessionID) -> Bool {
        locks.all(of: session).contains { $0.lock.flavour == .names || $0.lock.flavour == .end }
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
        where isEndOpen(inode, by: session, isLonger: true)
            || locks.lock(like: .file(inode), of: session)?.isExclusive == true
        {
            // With a truncation pending, the set would report data that was truncated away.
            guard found.count < limit, chunks.cuts[inode] == nil, let end = knownEnd(of: inode),
                isWanted(end.set)
            else { continue }
            found.append(end)
        }
        return found
    }
}
