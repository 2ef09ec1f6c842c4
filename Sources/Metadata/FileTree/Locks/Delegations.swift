// Directory delegations (K1). The holder changes the entries of the directory, and the files that
// have all their links in it, in its partial tree. It sends the changes to the masters later, in a
// journal.
//
// Invariants:
//  1. No other session reads or changes what a delegation covers. The log refuses such a change
//     for now, and the leader recalls the delegation before it replies.
//  2. The holder applied each journal entry by the same rules to an equal state, so the masters
//     refuse none. If they do, the session ends and the rest of its journal is discarded.

package import Base

/// A directory or a file that is delegated to a session.
package struct Delegation: Hashable, Sendable {
    package let holder: SessionID
    package let inode: InodeID
}

/// Whether the cell grants delegations, and the inode numbers reserved for journalled creates.
/// A delegation itself is a `.names` entry of the `LockTable`.
package struct Delegations: Sendable {
    /// Set by an operator or when the cell is created; nil until then.
    package fileprivate(set) var isEnabled: Bool?
    private(set) var reserved = OrderedTable<Holding>()

    /// The number of reserved inodes, and the first of them. For partial trees.
    package var reservations: (count: Int, next: InodeID?) {
        (reserved.count, reserved.makeIterator().first { _ in true }?.inode)
    }
    func reservations(of session: SessionID) -> [InodeID] { reserved.inodes(of: session) }

    mutating func reserve(_ inodes: [InodeID], for session: SessionID) {
        for inode in inodes { reserved.insert(Holding(session: session, inode: inode)) }
    }
    mutating func removeReservation(_ inode: InodeID, of session: SessionID) {
        reserved.remove(Holding(session: session, inode: inode))
    }
    /// Adds a reservation from a checkpoint. Returns false if it is out of order.
    mutating func restore(_ holding: Holding) -> Bool { reserved.append(holding) }
}

extension FileLock {
    /// Whether its holder can continue it under the delegation of the file's directory.
    package var isAdoptable: Bool { flavour.isOfApplications || flavour == .overwrite }
}

extension FileTree {
    package mutating func enableDelegations(_ isEnabled: Bool) { delegations.isEnabled = isEnabled }

    /// The directory whose delegation covers an inode. For a directory that is the directory
    /// itself; for another inode, the directory that contains all of its links.
    package func home(of inode: InodeID) -> InodeID? {
        guard let slot = inodes.find(inode) else { return nil }
        let record = inodes[slot]
        if record.kind == .directory { return inode }
        if record.links == 1, record.home != 0 { return InodeID(rawValue: record.home) }
        guard record.links > 1, let first = homes.directories(of: inode).first,
            first.links == record.links
        else { return nil }
        return first.directory
    }

    /// Whether only this session can change the inode: it holds the delegation of the inode's home,
    /// or it is the only holder of an orphan.
    package func isHeld(_ inode: InodeID, by session: SessionID) -> Bool {
        guard let home = home(of: inode) else {
            return orphans.isHeld(inode, by: session)
                && orphans.holderCount(of: inode) == 1 && !isLinked(inode)
        }
        return locks.isDelegated(home, to: session)
    }

    /// Whether the inode has no name and only another session holds it. That session may change
    /// and lock the inode locally, so nobody else may start to use it.
    package func isForeignOrphan(_ inode: InodeID, for session: SessionID) -> Bool {
        orphans.holderCount(of: inode) == 1 && !isLinked(inode) && !isHeld(inode, by: session)
    }

    /// Whether a change needs such an inode. Size updates and unlocks follow an `open`, which the
    /// leader has checked.
    package func usesForeignOrphan(_ change: Change, by session: SessionID) -> Bool {
        switch change {
        case .extend, .unlock: false
        default:
            !orphans.isEmpty && touched(by: change).contains { isForeignOrphan($0, for: session) }
        }
    }

    /// The delegation that covers an inode: that of its home, or that of the file itself.
    package func delegation(over inode: InodeID) -> Delegation? {
        if let holder = locks.fileHolder(of: inode) {
            return Delegation(holder: holder, inode: inode)
        }
        guard locks.directoryCount > 0, let home = home(of: inode) else { return nil }
        return obstacle(to: .names(of: home), of: .none).map {
            Delegation(holder: $0.session, inode: home)
        }
    }
    /// The first delegation of another session that covers one of the inodes.
    package func foreignDelegation(over inodes: [InodeID], of session: SessionID) -> Delegation? {
        for inode in inodes {
            if let found = delegation(over: inode), found.holder != session { return found }
        }
        return nil
    }
    /// The delegation that blocks a change. A directory that is moved, replaced or removed by name
    /// must not be delegated even to the same session, whose partial tree would miss the change.
    package func obstacle(to change: Change, of session: SessionID) -> Delegation? {
        guard locks.directoryCount > 0 || locks.openEndCount > 0 else { return nil }
        if let found = foreignDelegation(over: touched(by: change), of: session) { return found }
        for inode in named(by: change) where home(of: inode) == inode {
            if let found = delegation(over: inode) { return found }
        }
        return nil
    }

    /// The attributes of a directory that is small enough for clients to cache.
    package func attributes(ofShared directory: InodeID) throws(FileError) -> Attributes {
        let slot = try directorySlot(directory)
        guard inodes[slot].size <= Limits.heldNames else { throw .notPermitted }
        return attributes(slot)
    }

    /// The slot of a directory that a client of release 057c5a5 requests with a lock.
    func delegableSlot(_ request: FileLock, _ session: SessionID) throws(FileError) -> Int {
        let slot = try directorySlot(request.inode)
        guard inodes[slot].size <= Limits.heldNames, isDelegable(slot) else { throw .notPermitted }
        guard locks.hasRoom(for: session) else { throw .noLocks }
        return slot
    }
    private func isDelegable(_ slot: Int, adoptedBy session: SessionID? = nil) -> Bool {
        inodes.id(slot) != .root && delegations.isEnabled == true
            && !hasLocks(in: slot, adoptedBy: session)
            && !conversions.isNext(inodes.id(slot))
    }
    /// Whether a file in the directory may be locked. The check visits the entries or the locks,
    /// and gives up if there are too many of both. Unless the directory is large, it ignores the
    /// locks that `session` can continue in its journal (K66).
    private func hasLocks(in slot: Int, adoptedBy session: SessionID?) -> Bool {
        guard locks.locks.count > locks.directoryCount else { return false }
        guard inodes[slot].size > Limits.heldNames else {
            return directory(slot).entries.contains { entry in
                guard locks.isLocked(entry.inode) else { return false }
                return inodes[known(entry)].kind == .directory
                    || locks.heldLocks(of: entry.inode).contains {
                        $0.session != session || !$0.lock.isAdoptable
                    }
            }
        }
        guard locks.locks.count <= 4 * Limits.heldNames else { return true }
        let directory = inodes.id(slot)
        return locks.locks.contains {
            $0.lock.inode != directory && home(of: $0.lock.inode) == directory
        }
    }
    /// The locks that a session has on the files of a directory that is not large.
    package func locks(in directory: InodeID, of session: SessionID) -> [FileLock] {
        inodes(in: directory).filter { locks.isLocked($0) && home(of: $0) == directory }
            .flatMap(locks.heldLocks).filter { $0.session == session }.map(\.lock)
    }
    /// Whether the directory contains a file whose attributes can change without a recall of its
    /// leases: one that is delegated by itself, or that is being overwritten (K50).
    package func hasUnreportedFiles(in directory: InodeID) -> Bool {
        guard locks.openEndCount > 0 || locks.overwriteCount > 0 else { return false }
        return inodes(in: directory).contains {
            locks.fileHolder(of: $0) != nil || locks.isOverwritten($0)
        }
    }

    /// Delegates those of the directories that are free. The session may hold some of them already,
    /// if it has missed an earlier grant.
    mutating func delegate(_ directories: [InodeID], to session: SessionID) throws(FileError)
        -> Outcome
    {
        guard context.rules.has(.fileDelegations) else { throw .notSupported }
        var granted: [InodeID] = []
        let adopter = context.rules.has(.safeDefaults) ? session : nil
        for directory in directories {
            guard let slot = try? directorySlot(directory), isDelegable(slot, adoptedBy: adopter),
                obstacle(to: .names(of: directory), of: session) == nil
            else { continue }
            if !locks.isDelegated(directory, to: session) {
                guard locks.hasRoom(for: session) else { break }
                locks.add(HeldLock(session: session, lock: .names(of: directory)))
            }
            granted.append(directory)
        }
        return .delegated(granted)
    }

    // MARK: Journals

    func isReserved(_ inode: InodeID, by session: SessionID) -> Bool {
        delegations.reserved.contains(Holding(session: session, inode: inode))
            && inodes.isUnused(inode)
    }

    mutating func reserve(_ count: UInt32, for session: SessionID) -> Outcome {
        var made: [InodeID] = []
        if delegations.isEnabled == true {
            let room = Limits.reservedInodes - delegations.reservations(of: session).count
            for _ in 0..<min(Int(count), room) { made.append(inodes.reserve()) }
        }
        delegations.reserve(made, for: session)
        return .reserved(Reservation(inodes: made, truncation: firstTruncation))
    }

    /// Whether the session's delegations cover the whole change. A journal can shorten a file only
    /// to zero: later data then goes to new chunks, which are in the log before any write to them
    /// (S6).
    package func mayExecute(_ change: Change, by session: SessionID) -> Bool {
        if case .truncate(let inode, let size) = change, size > 0 {
            guard let slot = inodes.find(inode), size >= inodes[slot].size else { return false }
        }
        if case .releaseOrphans = change { return true }
        return touched(by: change).allSatisfy { isHeld($0, by: session) }
    }
}
