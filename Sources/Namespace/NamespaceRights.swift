// Directories that one session has for itself (K1), as a lock of them: it changes the names there,
// and the files that have all their names there, by these same rules in a part of the namespace
// that it keeps, and tells of it afterwards.
//
// Invariants:
//  1. No other session reads or changes what a right covers: the log refuses the change for now,
//     and the leader has the right given back before it answers.
//  2. What is told was decided by these rules on an equal state: nothing of it is refused. If it
//     is, the session is over, and what follows in its journal with it.
//  3. The home of an inode follows from the names alone, so no snapshot says it.

package import Base

extension Namespace {
    // MARK: Homes

    /// The directory whose right covers an inode: a directory's is its own, another's that which
    /// has all of its names.
    package func home(of inode: InodeID) -> InodeID? {
        guard let slot = inodes.find(inode) else { return nil }
        let record = inodes[slot]
        if record.kind == .directory { return inode }
        if record.links == 1, record.home != 0 { return InodeID(rawValue: record.home) }
        guard record.links > 1, let first = homes(of: inode).first, first.names == record.links
        else { return nil }
        return first.place.directory
    }
    func homes(of inode: InodeID) -> [HomeCount] {
        let start = HomeCount.Holder(inode: inode, directory: InodeID(rawValue: 0))
        return homes.elements(from: start).prefix { $0.place.inode == inode }
    }

    /// A directory has one more name of the inode, which `links` counts already.
    mutating func addHome(_ slot: Int, _ directory: InodeID) {
        guard inodes[slot].links > 1 else {
            inodes[slot].home = directory.rawValue
            return
        }
        if inodes[slot].home != 0 {
            countHome(slot, InodeID(rawValue: inodes[slot].home), 1)
            inodes[slot].home = 0
        }
        countHome(slot, directory, 1)
    }
    /// A name in a snapshot; all names are counted in its record.
    mutating func restoreHome(_ slot: Int, _ directory: InodeID) {
        if inodes[slot].links == 1 {
            inodes[slot].home = directory.rawValue
        } else {
            countHome(slot, directory, 1)
        }
    }
    /// It has one name less.
    mutating func removeHome(_ slot: Int, _ directory: InodeID) {
        guard inodes[slot].links > 0 else {
            inodes[slot].home = 0
            return
        }
        countHome(slot, directory, -1)
        let inode = inodes.id(slot)
        guard inodes[slot].links == 1, let last = homes(of: inode).first else { return }
        homes.remove(last.key)
        inodes[slot].home = last.place.directory.rawValue
    }
    mutating func moveHome(_ slot: Int, from old: InodeID, to new: InodeID) {
        guard old != new else { return }
        if inodes[slot].links == 1 {
            inodes[slot].home = new.rawValue
        } else {
            countHome(slot, old, -1)
            countHome(slot, new, 1)
        }
    }
    private mutating func countHome(_ slot: Int, _ directory: InodeID, _ change: Int) {
        let place = HomeCount.Holder(inode: inodes.id(slot), directory: directory)
        let count = Int(homes[place]?.names ?? 0) + change
        if count > 0 {
            homes.insert(HomeCount(place: place, names: UInt32(count)))
        } else {
            homes.remove(place)
        }
    }

    // MARK: Who has what

    /// Whether the session alone changes an inode: by the right over its home, or because it has
    /// open what has no name any more.
    package func isHeld(_ inode: InodeID, by session: SessionID) -> Bool {
        guard let home = home(of: inode) else {
            return holdings.contains(Holding(session: session, inode: inode))
                && orphans[inode]?.holders == 1
        }
        return locks.contains(HeldLock.Key(.names(of: home), session))
    }

    /// Whether the inode has no name and only another session holds it. That session may change
    /// and lock the inode locally, so nobody else may start to use it.
    package func isForeignOrphan(_ inode: InodeID, for session: SessionID) -> Bool {
        orphans[inode]?.holders == 1 && !isHeld(inode, by: session)
    }

    /// Whether a change needs such an inode. Size updates and unlocks follow an `open`, which the
    /// leader has checked.
    func usesForeignOrphan(_ change: Change, by session: SessionID) -> Bool {
        switch change {
        case .extend, .unlock: false
        default:
            format >= 3 && !orphans.isEmpty
                && touched(by: change).contains { isForeignOrphan($0, for: session) }
        }
    }

    /// The first right of another session over one of these.
    package func foreignRight(
        over inodes: [InodeID], of session: SessionID
    ) -> (session: SessionID, lock: FileLock)? {
        guard heldDirectories > 0 else { return nil }
        for inode in inodes {
            guard let home = home(of: inode) else { continue }
            if let found = obstacle(to: .names(of: home), of: session) { return found }
        }
        return nil
    }

    /// The right that keeps a session from making a change now. A directory that is moved, replaced
    /// or removed by its name may be nobody's, not even the session's own: its client would not
    /// know.
    package func obstacle(to change: Change, of session: SessionID) -> FileLock? {
        guard heldDirectories > 0 else { return nil }
        if let found = foreignRight(over: touched(by: change), of: session) { return found.lock }
        return named(by: change).lazy.compactMap { inode in
            home(of: inode) == inode ? obstacle(to: .names(of: inode), of: .none)?.lock : nil
        }.first
    }

    /// What a name stands for; of a directory that leaves a part that may be known no more.
    package func child(_ parent: InodeID, _ name: [UInt8]) -> InodeID? {
        guard let slot = inodes.find(parent), inodes[slot].kind == .directory else { return nil }
        return find(name, in: slot)?.inode
    }
    /// The inodes that a change moves, replaces or removes by their names.
    func named(by change: Change) -> [InodeID] {
        switch change {
        case .unlink(let parent, let name, _), .removeDirectory(let parent, let name):
            return [child(parent, name)].compactMap(\.self)
        case .rename(let parent, let name, let newParent, let newName, _, _, _):
            return [child(parent, name), child(newParent, newName)].compactMap(\.self)
        default: return []
        }
    }
    /// The inodes that a change reads or changes.
    package func touched(by change: Change) -> [InodeID] {
        switch change {
        case .create(let creation): return [creation.parent]
        case .link(let inode, let parent, _): return [inode, parent]
        case .unlink(let parent, _, _), .removeDirectory(let parent, _):
            return [parent] + named(by: change)
        case .rename(let parent, _, let newParent, _, _, _, _):
            return [parent, newParent] + named(by: change)
        case .setAttributes(let inode, _), .truncate(let inode, _), .allocate(let inode, _, _),
            .setExtendedAttribute(let inode, _, _, _), .removeExtendedAttribute(let inode, _):
            return [inode]
        case .extend(let files, _): return files.map(\.inode)
        case .lock(let wish, _): return wish.flavour == .names ? [] : [wish.inode]
        case .unlock(let ranges): return ranges.filter { $0.flavour != .names }.map(\.inode)
        default: return []
        }
    }

    /// The attributes of a directory of which sessions may have copies.
    package func attributes(ofShared directory: InodeID) throws(FileError) -> Attributes {
        let slot = try directorySlot(directory)
        guard inodes[slot].size <= Limits.heldNames else { throw .notPermitted }
        return attributes(slot)
    }
    /// The slot of a directory that a session may have for itself.
    func heldSlot(_ wish: FileLock, _ session: SessionID) throws(FileError) -> Int {
        let slot = try directorySlot(wish.inode)
        guard wish.inode != .root, usesJournals == true, inodes[slot].size <= Limits.heldNames,
            !hasLocks(in: slot)
        else { throw .notPermitted }
        guard mayHoldMore(session) else { throw .noLocks }
        return slot
    }
    /// Whether somebody has a lock of a file there.
    private func hasLocks(in slot: Int) -> Bool {
        guard locks.count > heldDirectories else { return false }
        return directory(slot).entries.contains { entry in
            let first = FileLock(inode: entry.inode, flavour: .posix, owner: 0)
            let next = locks.elements(from: HeldLock.Key(first, .none)).first { _ in true }
            return next.map { $0.lock.inode == entry.inode && $0.lock.flavour != .names } ?? false
        }
    }
    func mayHoldMore(_ session: SessionID) -> Bool {
        (sessions[session]?.locks ?? 0) < Limits.locksPerSession
    }

    // MARK: Journals

    func isReserved(_ inode: InodeID, by session: SessionID) -> Bool {
        reserved.contains(Holding(session: session, inode: inode)) && inodes.isUnused(inode)
    }

    mutating func reserve(_ count: UInt32, for session: SessionID) -> Outcome {
        var made: [InodeID] = []
        if usesJournals == true {
            let room = Limits.reservedInodes - reservations(of: session).count
            for _ in 0..<min(Int(count), room) { made.append(inodes.reserve()) }
        }
        for inode in made { reserved.insert(Holding(session: session, inode: inode)) }
        return .reserved(Reservation(inodes: made, truncation: firstTruncation))
    }

    mutating func carryOut(_ entries: [JournalEntry], by session: SessionID) -> Outcome {
        for entry in entries where !execute(entry, by: session).isSuccess {
            expire(session)
            return .sessionDead
        }
        return .done
    }

    /// One change that the session makes by itself; a refusal changes nothing.
    package mutating func execute(_ entry: JournalEntry, by session: SessionID) -> Outcome {
        defer { (now, isTold) = (time, false) }
        // A part has no time of its own.
        now = inodes.isPart ? entry.time : min(entry.time, time + Limits.journalDrift)
        isTold = !inodes.isPart
        guard entry.change.isForJournals, mayExecute(entry.change, by: session) else {
            return .failed(.notPermitted)
        }
        do throws(FileError) {
            return try perform(permitted(entry.change, by: session), by: session)
        } catch {
            return .failed(error)
        }
    }

    /// Whether a session changes all of this by itself. A file is made shorter this way only to
    /// nothing: what it has later gets new chunks, whose places are in the log before anything is
    /// written to them (S6).
    package func mayExecute(_ change: Change, by session: SessionID) -> Bool {
        if case .truncate(let inode, let size) = change, size > 0 {
            guard let slot = inodes.find(inode), size >= inodes[slot].size else { return false }
        }
        if case .releaseOrphans = change { return true }
        return touched(by: change).allSatisfy { isHeld($0, by: session) }
    }
}

extension Change {
    /// Whether a session may make such a change by itself.
    package var isForJournals: Bool {
        switch self {
        case .create, .link, .unlink, .removeDirectory, .rename, .setAttributes, .truncate, .extend,
            .allocate, .setExtendedAttribute, .removeExtendedAttribute, .releaseOrphans:
            true
        case .lock(let wish, _): wish.flavour.isForJournals
        case .unlock(let ranges): ranges.allSatisfy(\.flavour.isForJournals)
        default: false
        }
    }
}

extension Outcome {
    /// Whether all of the change was made.
    package var isSuccess: Bool {
        switch self {
        case .done, .entry, .created, .opened, .layout: true
        case .extended(let outcomes):
            outcomes.allSatisfy { if case .done = $0 { true } else { false } }
        default: false
        }
    }
}
