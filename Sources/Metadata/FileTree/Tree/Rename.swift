// Rename with the semantics of renameat2. The checks run in Linux's order; the rest cannot fail.

package import Base

extension FileTree {
    mutating func rename(
        _ parent: InodeID, _ name: [UInt8], _ newParent: InodeID, _ newName: [UInt8],
        _ flags: RenameFlags, _ holders: [SessionID], whiteout: Whiteout?, by session: SessionID
    ) throws(FileError) -> Outcome {
        let source = try directorySlot(parent)
        let target = try directorySlot(newParent)
        guard let entry = find(name, in: source) else { throw .notFound }
        let replaced = find(newName, in: target)
        if flags.contains(.noReplace), replaced != nil { throw .exists }
        if flags.contains(.exchange), replaced == nil { throw .notFound }
        let isDirectory = inodes[known(entry)].kind == .directory
        if isDirectory, contains(entry.inode, newParent) { throw .invalid }
        if let replaced {
            let replacesDirectory = inodes[known(replaced)].kind == .directory
            if replacesDirectory, contains(replaced.inode, parent) {
                throw flags.contains(.exchange) ? .invalid : .notEmpty
            }
            // If both names are links to one file, POSIX keeps both.
            if replaced.inode == entry.inode { return .done }
            if flags.contains(.exchange) {
                exchange(source, entry, target, replaced)
                return .done
            }
            if isDirectory, !replacesDirectory { throw .notDirectory }
            if !isDirectory, replacesDirectory { throw .isDirectory }
            if replacesDirectory, inodes[known(replaced)].size > 0 { throw .notEmpty }
        }
        if let inode = whiteout?.inode {
            guard isReserved(inode, by: session) else { throw .invalid }
        }
        move(source, entry, target, newName, replaced, holders)
        guard let whiteout else { return .done }
        let device = Creation(
            parent: parent, name: name, kind: .characterDevice, mode: 0, user: whiteout.user,
            group: whiteout.group, inode: whiteout.inode)
        _ = try create(device, by: session)
        return .done
    }

    /// Whether `inode` is `ancestor` or below it.
    private func contains(_ ancestor: InodeID, _ inode: InodeID) -> Bool {
        var inode = inode
        while inode != ancestor {
            // A partial tree does not contain all ancestors.
            guard inode != .root, let slot = inodes.find(inode) else { return false }
            inode = InodeID(rawValue: inodes[slot].place)
        }
        return true
    }

    /// Whether a partial tree cannot rule out that a rename creates a cycle: the rename moves a
    /// directory, and the source and the target have no known common ancestor.
    package func mayClose(_ change: Change, by session: SessionID) -> Bool {
        guard case .rename(let parent, _, let newParent, _, _, _, _, _) = change,
            parent != newParent, named(by: change).contains(where: { home(of: $0) == $0 })
        else { return false }
        /// The known ancestors. Another client may move a directory that is not delegated.
        func trail(_ directory: InodeID) -> Set<InodeID> {
            var trail: Set = [directory]
            var last = directory
            while isHeld(last, by: session), let slot = inodes.find(last), inodes[slot].place != 0 {
                last = InodeID(rawValue: inodes[slot].place)
                guard trail.insert(last).inserted else { break }
            }
            return trail
        }
        return trail(parent).isDisjoint(with: trail(newParent))
    }

    private mutating func move(
        _ source: Int, _ entry: Dentry, _ target: Int, _ newName: [UInt8],
        _ replaced: Dentry?, _ holders: [SessionID]
    ) {
        if let replaced { DeletedFiles.keep(replaced, in: target, isReplaced: true, &self) }
        if let replaced { record(.removed, known(replaced), at: Place(target, newName)) }
        record(.moved, known(entry), at: Place(target, newName), from: Place(source, entry.name))
        removeName(source, entry)
        if let replaced { replaceName(target, replaced, with: entry.inode) }
        let cookie = replaced?.cookie ?? insertName(target, newName, entry.inode)
        setParent(entry.inode, from: source, to: target, cookie)
        if let replaced { dropLink(replaced, from: target, holders) }
    }

    private mutating func exchange(_ source: Int, _ entry: Dentry, _ target: Int, _ other: Dentry) {
        record(
            .exchanged, known(entry), at: Place(target, other.name), from: Place(source, entry.name)
        )
        replaceName(source, entry, with: other.inode)
        replaceName(target, other, with: entry.inode)
        setParent(entry.inode, from: source, to: target, other.cookie)
        setParent(other.inode, from: target, to: source, entry.cookie)
    }

    /// Updates an inode whose entry moved to another directory, or within one.
    private mutating func setParent(
        _ inode: InodeID, from source: Int, to target: Int, _ cookie: UInt64
    ) {
        guard let slot = inodes.find(inode) else { preconditionFailure("a name leads to an inode") }
        defer { noteName(cookie, of: slot, in: inodes.id(target)) }
        outdateChanges(of: slot)
        noteChange(slot)
        if hasVolumes { Conversions.noteEntry(of: slot, in: target, &self) }
        guard inodes[slot].kind == .directory else {
            return placeLink(slot, in: inodes.id(target), from: inodes.id(source))
        }
        self[slot].place = inodes.id(target).rawValue
        self[source].links -= 1
        self[target].links += 1
    }
}
