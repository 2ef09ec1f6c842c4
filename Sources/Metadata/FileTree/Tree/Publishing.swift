// Publications and conditional removals (K37, K38). All checks precede the first modification.

import Base

extension FileTree {
    /// The checked subjects of a publication.
    private struct Plan {
        let slot: Int
        let replaced: Dentry?
        let staged: (parent: Int, entry: Dentry)?
    }

    mutating func publish(_ request: Publishing, by session: SessionID) throws(FileError) -> Outcome
    {
        guard context.rules.has(.publications) else { throw .notSupported }
        let new = request.publication
        let first = try directorySlot(new.parent)
        if request.marksDirectory { return try mark(new, in: first) }
        guard let file = request.file else {
            guard find(new.place.name, in: first) == nil else { throw .exists }
            let innermost = try createDirectories(of: new, by: session)
            return .entry(attributes(innermost))
        }
        let plan = try plan(new, of: file.inode, in: first, by: session)
        guard try holds(new.condition, for: plan.replaced) else { return .unmet }
        let slot = plan.slot
        guard file.end == 0 || file.truncation == inodes[slot].truncation else {
            return .extended([.outdated(attributes(slot), layout(slot, first: 0, count: 0))])
        }
        guard new.size <= max(inodes[slot].size, file.end) else { throw .invalid }
        guard inodes[slot].truncation < .max - 3 else { throw .tooLarge }
        let items = try xattrs.items(of: file.inode, setting: new.attribute, to: new.value)
        guard try finishContent(slot, file, as: new) else { return .retry }
        xattrs.replace(items, of: file.inode)
        self[slot].modified = new.modified
        self[slot].flags = inodes[slot].flags.subtracting(.rewritten).union(.published)

        let parent = try createDirectories(of: new, by: session)
        if inodes[slot].links == 0 {
            orphans.remove(file.inode)
            self[slot].flags.remove(.linkable)
        }
        if let replaced = plan.replaced, new.keepsReplaced || !isExpendable(replaced) {
            DeletedFiles.keep(replaced, in: parent, isReplaced: true, &self)
        }
        addLink(slot, parent, new.name, replacing: plan.replaced)
        if let replaced = plan.replaced { dropLink(replaced, from: parent, request.holders) }
        if let (directory, entry) = plan.staged {
            let keeps = entry.inode != file.inode && !isExpendable(entry)
            removeEntry(entry, from: directory, request.stagedHolders, keeps: keeps)
        }
        return .opened(attributes(slot), layout(slot, first: 0, count: 0))
    }

    private mutating func mark(_ new: Publication, in parent: Int) throws(FileError) -> Outcome {
        guard context.rules.has(.directoryConditions) else { throw .invalid }
        guard let entry = find(new.name, in: parent) else { throw .notFound }
        guard try holds(new.condition, for: entry) else { return .unmet }
        guard inodes[known(entry)].kind == .directory else { throw .notDirectory }
        _ = try setExtendedAttribute(entry.inode, new.attribute, new.value, [])
        return .entry(attributes(known(entry)))
    }

    private func plan(_ new: Publication, of file: InodeID, in parent: Int, by session: SessionID)
        throws(FileError) -> Plan
    {
        var staged: (parent: Int, entry: Dentry)?
        if let place = new.staged {
            let directory = try directorySlot(place.parent)
            guard let entry = find(place.name, in: directory) else { throw .notFound }
            guard inodes[known(entry)].kind != .directory else { throw .isDirectory }
            staged = (directory, entry)
        }
        let slot = try fileSlot(file)
        if inodes[slot].links == 0 {
            guard isNameless(slot, of: session) else { throw .notFound }
        } else {
            guard inodes[slot].links == 1, staged?.entry.inode == file else { throw .invalid }
        }
        let present = find(new.place.name, in: parent)
        if let present {
            guard new.directories.isEmpty else { throw .exists }
            guard inodes[known(present)].kind != .directory else { throw .isDirectory }
        }
        return Plan(slot: slot, replaced: present, staged: staged)
    }

    /// Whether the session has created the file without a name, and it has never had one.
    func isNameless(_ slot: Int, of session: SessionID) -> Bool {
        inodes[slot].flags.contains(.linkable) && orphans.isHeld(inodes.id(slot), by: session)
    }

    /// Throws exists if the name must be absent.
    private func holds(_ condition: NameCondition, for entry: Dentry?) throws(FileError) -> Bool {
        switch condition {
        case .any: return true
        case .absent:
            guard entry == nil else { throw .exists }
            return true
        case .unchanged(let inode, let changed):
            guard let entry else { return false }
            return entry.inode == inode && inodes[known(entry)].changed == changed
        }
    }

    /// Gives the file its exact size. Returns false while truncations are pending that prevent it.
    private mutating func finishContent(_ slot: Int, _ file: FileEnd, as new: Publication)
        throws(FileError) -> Bool
    {
        let isCut = new.size < max(inodes[slot].size, file.end)
        // A frozen chunk would keep the tail, and its clones would share that (V39).
        let mayFreeze = !isCut || !context.rules.has(.safeDefaults)
        let freezes = new.freezes && inodes[slot].volume != .none && mayFreeze
        if freezes, chunks.cuts[file.inode] != nil { return false }
        thaw(slot)
        if !freezes, isCut {
            guard try discardContent(slot, from: new.size) else { return false }
        }
        closeEnd(of: file.inode)
        if file.isSparse { self[slot].flags.insert(.sparse) }
        setSize(slot, new.size)
        if freezes {
            // A frozen chunk needs no truncation, because its length hides the rest.
            layers.truncate(file.inode, to: new.size, &chunks)
            freeze(slot)
        }
        // A size update that is still in flight must not replace the size or the mtime.
        self[slot].truncation += 1
        return true
    }

    /// Returns the slot of the innermost directory.
    private mutating func createDirectories(of new: Publication, by session: SessionID)
        throws(FileError) -> Int
    {
        var parent = new.parent
        for directory in new.directories {
            let creation = Creation(
                parent: parent, name: directory.name, kind: .directory, mode: directory.mode,
                umask: new.umask, user: new.user, group: new.group)
            guard case .created(let made, _) = try create(creation, by: session) else {
                preconditionFailure("a checked directory is created")
            }
            parent = made.inode
            guard let value = directory.value else { continue }
            try xattrs.set(new.attribute, to: value, of: parent, [])
            recount(parent)
        }
        return try slot(parent)
    }

    mutating func remove(_ removal: Removal) throws(FileError) -> Outcome {
        guard context.rules.has(.publications) else { throw .notSupported }
        let parent = try directorySlot(removal.place.parent)
        guard let entry = find(removal.place.name, in: parent) else { throw .notFound }
        guard try holds(removal.condition, for: entry) else { return .unmet }
        let record = inodes[known(entry)]
        guard record.kind != .directory || record.size == 0 else { throw .notEmpty }
        let keeps = removal.keepsDeleted || !isExpendable(entry)
        removeEntry(entry, from: parent, removal.holders, keeps: keeps)
        return .done
    }

    /// Whether a client may remove the entry without leaving a deleted file (V35).
    private func isExpendable(_ entry: Dentry) -> Bool {
        guard hasVolumes else { return true }
        // Earlier deletions in a directory need its row for their paths.
        return inodes[known(entry)].kind == .directory
            ? !deleted.hasEntries(in: entry.inode) : TemporaryKind(name: entry.name) == .scratch
    }
}

extension Publishing {
    /// The error that refuses the change in every state, or nil.
    var fault: FileError? {
        let new = publication
        guard new.directories.count <= Publication.maxDirectories, new.umask <= 0o777,
            new.directories.allSatisfy({ $0.mode <= 0o7777 }),
            new.attribute.starts(with: "user.".utf8), new.staged != new.place
        else { return .invalid }
        let values = [new.value] + new.directories.compactMap(\.value)
        guard values.allSatisfy({ $0.count <= Limits.attributeValue }) else { return .listTooLong }
        var names = new.directories.map(\.name)
        if let file {
            guard max(new.size, file.end) <= Limits.fileSize else { return .tooLarge }
            names += [new.name] + (new.staged.map { [$0.name] } ?? [])
        } else if new.staged != nil || marksDirectory && new.name.isEmpty {
            return .invalid
        } else if marksDirectory {
            names = [new.name]
        }
        return attributeNameFault(new.attribute) ?? names.lazy.compactMap(nameFault).first
    }
}
