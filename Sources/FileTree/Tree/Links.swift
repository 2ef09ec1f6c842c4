// Creating, linking and removing inodes, with the POSIX rules for each operation.
//
// Invariant: `links` is 2 plus the number of subdirectories for a directory, and the number of
// directory entries for any other inode.

import Base

extension FileTree {
    /// The slot of an inode. Throws stale if the inode does not exist.
    func slot(_ inode: InodeID) throws(FileError) -> Int {
        guard let slot = inodes.find(inode) else { throw .stale }
        return slot
    }

    /// The slot of a directory. Throws stale or notDirectory.
    func directorySlot(_ inode: InodeID) throws(FileError) -> Int {
        let slot = try slot(inode)
        guard inodes[slot].kind == .directory else { throw .notDirectory }
        return slot
    }

    /// The entries of the directory in a slot.
    func directory(_ slot: Int) -> Directory { directories[inodes[slot].auxiliary] }

    /// Looks up a name in the directory in a slot.
    func find(_ name: [UInt8], in slot: Int) -> Dentry? {
        directories[inodes[slot].auxiliary].find(name)
    }

    mutating func insertName(_ slot: Int, _ name: [UInt8], _ inode: InodeID) {
        directories[inodes[slot].auxiliary].insert(name, inode)
        inodes[slot].size += 1
        touch(slot)
    }

    mutating func removeName(_ slot: Int, _ entry: Dentry) {
        directories[inodes[slot].auxiliary].remove(entry)
        inodes[slot].size -= 1
        touch(slot)
    }

    /// Updates mtime and ctime.
    mutating func touch(_ slot: Int) {
        inodes[slot].modified = context.time(after: inodes[slot].modified)
        noteChange(slot)
    }
    /// Updates ctime. Clients order replies by ctime, so it strictly increases.
    mutating func noteChange(_ slot: Int) {
        inodes[slot].changed = context.time(after: inodes[slot].changed)
    }
    /// Updates ctime for data that was written before the masters learned of it. The time of the
    /// write is used where possible, so that the writer sees the same ctime before and after.
    mutating func noteWrite(_ slot: Int, at time: Timestamp) {
        if time > inodes[slot].changed {
            inodes[slot].changed = time
        } else if !context.isReplay, !inodes.isPartial {
            // Under a delegation, no older reply exists that ctime would have to supersede.
            noteChange(slot)
        }
    }

    mutating func create(
        _ creation: Creation, by session: SessionID
    ) throws(FileError) -> Outcome {
        let parent = try directorySlot(creation.parent)
        let isNamed = !creation.name.isEmpty
        guard !isNamed || find(creation.name, in: parent) == nil else { throw .exists }
        if let inode = creation.inode {
            guard isReserved(inode, by: session) else { throw .invalid }
        }
        let delegatesFile =
            creation.isHeld && creation.kind == .file && context.format >= CellFacts.grantFormat
        let hasRoom = creation.isHeld && locks.hasRoom(for: session)
        if creation.isHeld, !delegatesFile, creation.kind != .directory { throw .invalid }
        if creation.isHeld, !delegatesFile, !hasRoom { throw .noLocks }
        var record = InodeRecord(generation: 0, kind: creation.kind)
        let inherited = inherit(creation, creation.kind == .symlink ? 0o777 : creation.mode)
        record.mode = inherited.mode
        if !inherited.lists.isEmpty { record.flags = .accessList }
        if !isNamed { record.flags.insert(.linkable) }
        record.links = isNamed ? 1 : 0
        record.user = creation.user
        record.group = creation.group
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
            record.auxiliary = directories.add()
            record.place = creation.parent.rawValue
            inodes[parent].links += 1
        case .symlink: record.size = UInt64(creation.target.count)
        case .characterDevice, .blockDevice: record.auxiliary = creation.device
        case .file:
            record.truncation = firstTruncation
            if let set = creation.set {
                record.auxiliary = record.truncation
                record.place = set.rawValue
            }
        case .fifo, .socket: break
        }
        let slot = inodes.add(record, as: creation.inode)
        let inode = inodes.id(slot)
        if creation.inode != nil { delegations.removeReservation(inode, of: session) }
        if !inherited.lists.isEmpty {
            attributeLists.insert(AttributeList(inode: inode, items: inherited.lists))
        }
        guard isNamed else {
            orphans.hold(inode, by: session)
            return .created(attributes(slot), layout(slot, first: 0, count: 1))
        }
        if creation.kind != .directory { homes.add(inode, &inodes[slot], to: creation.parent) }
        if creation.kind == .symlink {
            targets.insert(SymlinkTarget(inode: inode, target: creation.target))
        }
        insertName(parent, creation.name, inode)
        if delegatesFile {
            if hasRoom { locks.add(HeldLock(session: session, lock: .file(inode))) }
        } else if creation.isHeld, context.isReplay || inodes.isPartial || inherited.lists.isEmpty {
            // A client that receives the delegation in this reply would not know inherited ACLs.
            locks.add(HeldLock(session: session, lock: .names(of: inode)))
        }
        return .created(attributes(slot), layout(slot, first: 0, count: 1))
    }

    mutating func link(
        _ inode: InodeID, _ parent: InodeID, _ name: [UInt8], by session: SessionID
    ) throws(FileError) -> Outcome {
        let slot = try slot(inode)
        let directory = parent
        let parent = try directorySlot(parent)
        guard find(name, in: parent) == nil else { throw .exists }
        guard inodes[slot].kind != .directory else { throw .notPermitted }
        // As on Linux, only the creator of an O_TMPFILE file can link an orphan.
        let isOwn = orphans.isHeld(inode, by: session)
        guard inodes[slot].links > 0 || isOwn && inodes[slot].flags.contains(.linkable) else {
            throw .notFound
        }
        guard inodes[slot].links < Limits.links else { throw .tooManyLinks }
        if inodes[slot].links == 0 {
            orphans.remove(inode)
            inodes[slot].flags.remove(.linkable)
        }
        inodes[slot].links += 1
        noteChange(slot)
        homes.add(inode, &inodes[slot], to: directory)
        insertName(parent, name, inode)
        return .entry(attributes(slot))
    }

    mutating func unlink(
        _ parent: InodeID, _ name: [UInt8], _ holders: [SessionID]
    ) throws(FileError) -> Outcome {
        let directory = parent
        let parent = try directorySlot(parent)
        guard let entry = find(name, in: parent) else { throw .notFound }
        guard inodes[known(entry)].kind != .directory else { throw .isDirectory }
        removeName(parent, entry)
        dropLink(entry, from: directory, holders)
        return .done
    }

    mutating func removeDirectory(
        _ parent: InodeID, _ name: [UInt8]
    ) throws(FileError) -> Outcome {
        let parent = try directorySlot(parent)
        guard let entry = find(name, in: parent) else { throw .notFound }
        let slot = known(entry)
        guard inodes[slot].kind == .directory else { throw .notDirectory }
        guard inodes[slot].size == 0 else { throw .notEmpty }
        removeName(parent, entry)
        inodes[parent].links -= 1
        removeInode(entry.inode)
        return .done
    }

    /// The slot of the inode that a directory entry refers to.
    func known(_ entry: Dentry) -> Int {
        guard let slot = inodes.find(entry.inode) else {
            preconditionFailure("a name leads to an inode")
        }
        return slot
    }

    /// Drops one link. After the last, the inode is freed, or becomes an orphan of `holders`.
    mutating func dropLink(_ entry: Dentry, from directory: InodeID, _ holders: [SessionID]) {
        let slot = known(entry)
        inodes[slot].links -= 1
        noteChange(slot)
        homes.remove(entry.inode, &inodes[slot], from: directory)
        guard inodes[slot].links == 0 else { return }
        if holders.isEmpty { removeInode(entry.inode) }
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
            chunks.removeFile(inode, &inodes[slot])
            fileBytes -= UInt128(inodes[slot].size)
        case .symlink: targets.remove(inode)
        default: break
        }
        attributeLists.remove(inode)
        locks.removeAll(of: inode)
        inodes.free(slot)
    }

    /// Releases a session's hold on an orphan, and frees the inode if that was the last one.
    mutating func release(_ inode: InodeID, by session: SessionID) {
        if orphans.release(inode, by: session) { removeInode(inode) }
    }
}

/// The target of a symlink.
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
