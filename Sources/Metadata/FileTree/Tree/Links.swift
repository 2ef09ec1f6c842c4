// Creating, linking and removing inodes, with the POSIX rules for each operation.
//
// Invariant: `links` is 2 plus the number of subdirectories for a directory, and the number of
// directory entries for any other inode.

import Base

extension FileTree {
    /// The slot of an inode. Throws stale if the inode does not exist.
    func slot(_ inode: InodeID) throws(FileError) -> Int {
        guard let slot = inodes.find(inode), !inodes[slot].isHidden else { throw .stale }
        return slot
    }

    /// The slot of a directory. Throws stale or notDirectory.
    func directorySlot(_ inode: InodeID) throws(FileError) -> Int {
        let slot = try slot(inode)
        guard inodes[slot].kind == .directory else { throw .notDirectory }
        return slot
    }

    func directory(_ slot: Int) -> Directory { directories[inodes[slot].auxiliary] }

    /// Looks up a name in the directory in a slot.
    func find(_ name: [UInt8], in slot: Int) -> Dentry? {
        directories[inodes[slot].auxiliary].find(name)
    }

    /// Returns the cookie of the new entry.
    mutating func insertName(_ slot: Int, _ name: [UInt8], _ inode: InodeID) -> UInt64 {
        let cookie = directories[inodes[slot].auxiliary].insert(name, inode)
        self[slot].size += 1
        touch(slot)
        return cookie
    }

    mutating func removeName(_ slot: Int, _ entry: Dentry) {
        preserve(entry, in: slot)
        directories[inodes[slot].auxiliary].remove(entry)
        self[slot].size -= 1
        touch(slot)
    }

    /// Points an entry at another inode.
    mutating func replaceName(_ slot: Int, _ entry: Dentry, with inode: InodeID) {
        preserve(entry, in: slot)
        directories[inodes[slot].auxiliary].replace(entry.cookie, with: inode)
        touch(slot)
    }

    /// Updates mtime and ctime.
    mutating func touch(_ slot: Int) {
        if inodes[slot].kind == .file { noteContentChange(slot, isGrowth: false) }
        self[slot].modified =
            isDatedAhead(slot) ? context.time : context.time(after: inodes[slot].modified)
        noteChange(slot)
    }
    /// Whether a program has set the mtime into the future, so that the next change replaces it.
    /// A writer's fast clock advances the ctime as well.
    func isDatedAhead(_ slot: Int) -> Bool {
        inodes[slot].modified > inodes[slot].changed && context.rules.has(.futureTimes)
    }
    /// Whether inodes can be far ahead of the date, because it was set back (M23).
    @inline(__always) var correctsDates: Bool { context.rules.has(.correctedDates) }
    /// Updates ctime. Clients order replies by ctime, so it strictly increases.
    mutating func noteChange(_ slot: Int) {
        let last = inodes[slot].changed
        // A journal or an earlier step of this change may have used the log time already (K38).
        let isTie = last == context.time && context.rules.has(.publications)
        let isAhead = last > context.time && correctsDates
        self[slot].changed =
            isAhead || isTie && !context.isReplay
            ? last + Interval(nanoseconds: 1) : context.time(after: last)
    }
    /// Updates ctime for data that was written before the masters learned of it. The time of the
    /// write is used where possible, so that the writer sees the same ctime before and after.
    mutating func noteWrite(_ slot: Int, at time: Timestamp) {
        if time > inodes[slot].changed {
            self[slot].changed = time
        } else if !context.isReplay, !inodes.isPartial {
            // Under a delegation, no older reply exists that ctime would have to supersede.
            noteChange(slot)
        } else if correctsDates, inodes[slot].changed - context.time > Limits.clockTolerance {
            noteChange(slot)
        }
    }

    mutating func create(_ creation: Creation, by session: SessionID) throws(FileError) -> Outcome {
        let parent = try directorySlot(creation.parent)
        let isNamed = !creation.name.isEmpty
        guard !isNamed || find(creation.name, in: parent) == nil else { throw .exists }
        if let inode = creation.inode {
            guard isReserved(inode, by: session) else { throw .invalid }
        }
        let delegatesFile =
            creation.isHeld && creation.kind == .file && context.rules.has(.fileDelegations)
        let hasRoom = creation.isHeld && locks.hasRoom(for: session)
        if creation.isHeld, !delegatesFile, creation.kind != .directory { throw .invalid }
        if creation.isHeld, !delegatesFile, !hasRoom { throw .noLocks }
        let mode = creation.kind == .symlink ? 0o777 : creation.mode
        let inherited = inherit(creation, mode)
        var record = newRecord(creation, mode: inherited.mode, in: parent)
        if !inherited.lists.isEmpty { record.flags.insert(.accessList) }
        if creation.kind == .directory {
            record.auxiliary = directories.add()
            self[parent].links += 1
        }
        let slot = addRecord(record, as: creation.inode)
        let inode = inodes.id(slot)
        if creation.kind == .file, let set = creation.set { allocateChunk(0, of: slot, in: set) }
        let barrier = volumes.counters.barrier
        if barrier != .none { history[slot] = Stamps(inode: barrier, content: barrier) }
        if context.isReplay { spendAllowance(record.usage, in: record.volume) }
        defer { recount(inode) }
        if creation.inode != nil { consumeReservation(inode, of: session) }
        if !inherited.lists.isEmpty { xattrs.replace(inherited.lists, of: inode) }
        guard isNamed else {
            orphans.hold(inode, by: session)
            return .created(attributes(slot), layout(slot, first: 0, count: 1))
        }
        if creation.kind == .symlink {
            targets.insert(SymlinkTarget(inode: inode, target: creation.target))
        }
        noteName(insertName(parent, creation.name, inode), of: slot, in: creation.parent)
        self.record(.created, slot, at: Place(parent, creation.name))
        if delegatesFile {
            if hasRoom { locks.add(HeldLock(session: session, lock: .file(inode))) }
        } else if creation.isHeld, context.isReplay || inodes.isPartial || inherited.lists.isEmpty {
            // A client that receives the delegation in this reply would not know inherited ACLs.
            locks.add(HeldLock(session: session, lock: .names(of: inode)))
        }
        return .created(attributes(slot), layout(slot, first: 0, count: 1))
    }

    private func newRecord(_ creation: Creation, mode: UInt16, in parent: Int) -> InodeRecord {
        var record = InodeRecord(generation: 0, kind: creation.kind)
        record.mode = mode
        if creation.name.isEmpty { record.flags = .linkable } else { record.links = 1 }
        record.user = creation.user
        record.group = creation.group
        record.volume = inodes[parent].volume
        record.accessed = context.time
        record.modified = context.time
        record.changed = context.time
        record.born = context.time
        if inodes[parent].mode & 0o2000 != 0 {
            record.group = inodes[parent].group
            if creation.kind == .directory { record.mode |= 0o2000 }
        }
        switch creation.kind {
        case .directory:
            record.links = 2
            record.place = creation.parent.rawValue
        case .symlink: record.size = UInt64(creation.target.count)
        case .characterDevice, .blockDevice: record.auxiliary = creation.device
        case .file: record.truncation = firstTruncation
        case .fifo, .socket: break
        }
        if record.links == 1 { record.home = creation.parent.rawValue }
        return record
    }

    mutating func link(
        _ inode: InodeID, _ parent: InodeID, _ name: [UInt8], by session: SessionID
    ) throws(FileError) -> Outcome {
        let slot = try slot(inode)
        let parent = try directorySlot(parent)
        guard find(name, in: parent) == nil else { throw .exists }
        guard inodes[slot].kind != .directory else { throw .notPermitted }
        // As on Linux, only the creator of an O_TMPFILE file can link an orphan.
        guard inodes[slot].links > 0 || isNameless(slot, of: session) else { throw .notFound }
        guard inodes[slot].links < Limits.links else { throw .tooManyLinks }
        if inodes[slot].links == 0 {
            orphans.remove(inode)
            self[slot].flags.remove(.linkable)
        }
        addLink(slot, parent, name)
        return .entry(attributes(slot))
    }

    /// The caller drops the link of a replaced entry.
    mutating func addLink(_ slot: Int, _ parent: Int, _ name: [UInt8], replacing old: Dentry? = nil)
    {
        let (inode, directory) = (inodes.id(slot), inodes.id(parent))
        addHome(directory, of: slot)
        recount(inode)
        noteChange(slot)
        if let old {
            record(.removed, known(old), at: Place(parent, name))
            replaceName(parent, old, with: inode)
        }
        noteName(old?.cookie ?? insertName(parent, name, inode), of: slot, in: directory)
        record(.created, slot, at: Place(parent, name))
        if hasVolumes { Conversions.noteEntry(of: slot, in: parent, &self) }
    }

    mutating func unlink(
        _ parent: InodeID, _ name: [UInt8], _ holders: [SessionID]
    ) throws(FileError) -> Outcome {
        let parent = try directorySlot(parent)
        guard let entry = find(name, in: parent) else { throw .notFound }
        guard inodes[known(entry)].kind != .directory else { throw .isDirectory }
        removeEntry(entry, from: parent, holders, keeps: true)
        return .done
    }

    mutating func removeDirectory(_ parent: InodeID, _ name: [UInt8]) throws(FileError) -> Outcome {
        let parent = try directorySlot(parent)
        guard let entry = find(name, in: parent) else { throw .notFound }
        let slot = known(entry)
        guard inodes[slot].kind == .directory else { throw .notDirectory }
        guard inodes[slot].size == 0 else { throw .notEmpty }
        removeEntry(entry, from: parent, [], keeps: true)
        return .done
    }

    /// Removes a name and its link. With `keeps`, the name becomes a deleted file (V11).
    mutating func removeEntry(_ old: Dentry, from parent: Int, _ holders: [SessionID], keeps: Bool)
    {
        if keeps { DeletedFiles.keep(old, in: parent, &self) }
        record(.removed, known(old), at: Place(parent, old.name))
        removeName(parent, old)
        dropLink(old, from: parent, holders)
    }

    /// The slot of the inode that a directory entry refers to.
    func known(_ entry: Dentry) -> Int {
        guard let slot = inodes.find(entry.inode) else {
            preconditionFailure("a name leads to an inode")
        }
        return slot
    }

    /// Drops the link of an entry that has left its directory. After the last link, the inode is
    /// disposed of, or becomes an orphan of `holders`.
    mutating func dropLink(_ entry: Dentry, from parent: Int, _ holders: [SessionID]) {
        let slot = known(entry)
        guard inodes[slot].kind != .directory else {
            self[parent].links -= 1
            return DeletedFiles.dispose(of: entry.inode, &self)
        }
        removeHome(inodes.id(parent), of: slot)
        defer { recount(entry.inode) }
        noteChange(slot)
        // A conversion would not notice that the only link is now outside its volume.
        if hasVolumes, let home = inodes.find(InodeID(rawValue: inodes[slot].home)) {
            Conversions.adopt(slot, into: home, &self)
        }
        guard inodes[slot].links == 0 else { return }
        // The holds of `keepReachable` end here. `holders` lists the sessions that still need one.
        if orphans.holderCount(of: entry.inode) > 0 { orphans.remove(entry.inode) }
        if holders.isEmpty { DeletedFiles.dispose(of: entry.inode, &self) }
        for session in holders { orphans.hold(entry.inode, by: session) }
    }

    /// Frees an inode that has no link and no holder, with its entries in the other tables.
    mutating func removeInode(_ inode: InodeID) {
        guard let slot = inodes.find(inode) else {
            preconditionFailure("an inode is removed once")
        }
        switch inodes[slot].kind {
        case .directory:
            precondition(inodes[slot].size == 0, "a directory is removed empty")
            directories.remove(inodes[slot].auxiliary)
        case .file:
            chunks.removeFile(inode, inodes[slot])
            layers.truncate(inode, to: 0, &chunks)
        case .symlink: targets.remove(inode)
        default: break
        }
        xattrs.replace([], of: inode)
        locks.removeAll(of: inode)
        freeRecord(slot)
        recount(inode)
    }

    /// Releases a session's hold on an orphan, and frees the inode if that was the last one.
    mutating func release(_ inode: InodeID, by session: SessionID) {
        if orphans.release(inode, by: session), !isLinked(inode) {
            DeletedFiles.dispose(of: inode, &self)
        }
    }
    func isLinked(_ inode: InodeID) -> Bool {
        inodes.find(inode).map { inodes[$0].links > 0 } ?? false
    }
}

struct SymlinkTarget: Keyed, Sendable {
    var inode: InodeID
    var target: [UInt8]
    var key: InodeID { inode }
}

extension ChangeContext {
    /// The time of the change, or just after `last` if a journal put `last` ahead of the log time.
    /// As a method of `FileTree`, each call would copy the tree.
    fileprivate func time(after last: Timestamp) -> Timestamp {
        let isEarlier = last <= time || last - time > Limits.journalDrift
        return isEarlier ? time : last + Interval(nanoseconds: 1)
    }
}
