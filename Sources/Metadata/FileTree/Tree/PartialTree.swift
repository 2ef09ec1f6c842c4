// A partial tree: the directories that are delegated to a client (K1) or cached by it, and their
// files. It uses the same tables and rules as the masters' tree.
//
// Invariant: a partial tree matches the state that the masters will have once they have replayed
// the journal. The exception is subdirectories that are not delegated: only their names are valid.
// A large directory may also lack entries; its user must then know which names can be missing.

package import Base

extension FileTree {
    package static var partial: FileTree { FileTree(isPartial: true) }

    /// Applies a change that the session journals. A refusal leaves the tree unchanged.
    package mutating func execute(_ entry: JournalEntry, by session: SessionID) -> Outcome {
        guard entry.change.isForJournals, mayExecute(entry.change, by: session) else {
            return .failed(.notPermitted)
        }
        do throws(FileError) {
            try validate(entry.change)
            return try perform(
                entry.change, by: session, ChangeContext(time: entry.time, rules: .mount))
        } catch {
            return .failed(error)
        }
    }

    /// Adds inode numbers that the session may use for new files.
    package mutating func take(_ reservation: Reservation, for session: SessionID) {
        firstTruncation = reservation.truncation
        delegations.reserve(reservation.inodes, for: session)
    }

    package var inodeCount: Int { Int(inodes.count) }
    package func knows(_ inode: InodeID) -> Bool { inodes.find(inode) != nil }

    /// Adds a delegated directory without entries.
    package mutating func take(
        _ directory: Attributes, _ extended: [ExtendedAttribute] = [], for session: SessionID
    ) {
        guard !isHeld(directory.inode, by: session) else { return }
        if inodes.find(directory.inode) == nil {
            var record = InodeRecord(generation: 0, kind: .directory)
            record.auxiliary = directories.add()
            _ = addRecord(record, as: directory.inode)
        }
        learn(directory)
        xattrs.replace(extended, of: directory.inode)
        locks.add(HeldLock(session: session, lock: .names(of: directory.inode)))
    }

    /// One page of the entries after a cookie, with all that a client needs to serve them.
    package func content(
        of directory: InodeID, after cookie: UInt64, limit: Int = Limits.directoryPage
    ) throws(FileError) -> DirectoryContent {
        let names = self.directory(try directorySlot(directory))
        var page = DirectoryContent(
            names: [], atEnd: true, nextCookie: names.nextCookie, extended: xattrs[directory])
        var bytes = 0
        for entry in names.entries.elements(from: min(cookie, .max - 1) + 1) {
            let slot = known(entry)
            let attributes = attributes(slot)
            let name = KnownName(
                entry: DirectoryEntry(
                    cookie: entry.cookie, name: entry.name, inode: entry.inode,
                    kind: attributes.kind, attributes: attributes),
                layout: attributes.kind == .file ? layout(slot, first: 0, count: 1) : nil,
                target: targets[entry.inode]?.target ?? [],
                // A directory's attributes arrive with its own delegation.
                extended: attributes.kind == .directory ? [] : xattrs[entry.inode])
            bytes += name.weight
            if !page.names.isEmpty, bytes > Limits.frameHead / 2 {
                page.atEnd = false
                break
            }
            page.names.append(name)
            if page.names.count == limit {
                page.atEnd = entry.cookie + 1 == names.nextCookie
                break
            }
        }
        return page
    }

    /// At most `limit` entries, beginning with the one that has this name; none if it is absent.
    package func content(of directory: InodeID, from name: [UInt8], limit: Int) throws(FileError)
        -> DirectoryContent
    {
        let cookie = find(name, in: try directorySlot(directory))?.cookie ?? .max
        return try content(of: directory, after: cookie - 1, limit: limit)
    }

    /// Adds a delegated directory with its entries. A large directory may come without them.
    package mutating func take(
        _ directory: Attributes, _ content: DirectoryContent, for session: SessionID
    ) {
        take(directory, content.extended, for: session)
        guard let slot = inodes.find(directory.inode) else { return }
        let place = inodes[slot].auxiliary
        directories[place] = Directory(nextCookie: content.nextCookie)
        for name in content.names {
            guard let attributes = name.entry.attributes else { continue }
            take(attributes, name, in: directory.inode)
            let entry = Dentry(
                cookie: name.entry.cookie, inode: attributes.inode, name: name.entry.name)
            _ = directories[place].restore(entry)
        }
        self[slot].size = directory.size
    }

    /// Adds the locks that the session already had on the files of a new delegation.
    package mutating func take(_ held: [FileLock], for session: SessionID) {
        for lock in held where knows(lock.inode) {
            locks.add(HeldLock(session: session, lock: lock))
        }
    }

    /// The number of a directory's entries that are in this tree.
    package func residentCount(of inode: InodeID) -> Int {
        (try? directorySlot(inode)).map { directory($0).entries.count } ?? 0
    }
    /// Adds an entry to a directory that lacks some. Its cookie differs from that of the masters.
    package mutating func load(_ name: KnownName, into directory: InodeID) {
        guard let slot = try? directorySlot(directory), let attributes = name.entry.attributes,
            find(name.entry.name, in: slot) == nil
        else { return }
        take(attributes, name, in: directory)
        directories[inodes[slot].auxiliary].insert(name.entry.name, attributes.inode)
    }
    /// Removes the files with one link and no lock among the oldest `count` entries of a directory,
    /// except those in `kept`. The directory keeps its size. Returns the removed entries.
    package mutating func evict(_ count: Int, from inode: InodeID, except kept: Set<InodeID>)
        -> [(name: [UInt8], inode: InodeID)]
    {
        guard let slot = try? directorySlot(inode) else { return [] }
        var evicted: [(name: [UInt8], inode: InodeID)] = []
        for entry in Array(directory(slot).entries.prefix(count)) where !kept.contains(entry.inode)
        {
            guard let file = inodes.find(entry.inode), inodes[file].kind != .directory,
                inodes[file].links == 1, !locks.isLocked(entry.inode)
            else { continue }
            directories[inodes[slot].auxiliary].remove(entry)
            homes.forget(entry.inode, in: inode)
            removeInode(entry.inode)
            evicted.append((entry.name, entry.inode))
        }
        return evicted
    }
    private mutating func take(_ attributes: Attributes, _ name: KnownName, in directory: InodeID) {
        let inode = attributes.inode
        if inodes.find(inode) == nil {
            var record = InodeRecord(generation: 0, kind: attributes.kind)
            if attributes.kind == .directory {
                record.auxiliary = directories.add()
            } else {
                record.auxiliary = attributes.device
                record.size = attributes.kind == .file ? 0 : attributes.size
            }
            _ = addRecord(record, as: inode)
            if !name.target.isEmpty {
                targets.insert(SymlinkTarget(inode: inode, target: name.target))
            }
        }
        guard let slot = inodes.find(inode) else { return }
        if attributes.kind == .directory {
            self[slot].place = directory.rawValue
            self[slot].volume = attributes.volume
        } else {
            learn(attributes, name.layout)
            xattrs.replace(name.extended, of: inode)
            placeLink(slot, in: directory)
        }
    }

    /// Updates an inode from a reply of the masters.
    package mutating func learn(_ new: Attributes, _ layout: Layout? = nil) {
        guard let slot = inodes.find(new.inode) else { return }
        var record = inodes[slot]
        if new.kind == .file { record.size = new.size }
        (record.volume, record.links) = (new.volume, new.links)
        (record.mode, record.flags) = (new.mode, new.flags)
        (record.user, record.group) = (new.user, new.group)
        (record.born, record.accessed) = (new.born, new.accessed)
        (record.modified, record.changed) = (new.modified, new.changed)
        self[slot] = record
        if let layout { learn(layout) }
    }
    /// Updates a file's first chunk and pending truncations from a layout.
    package mutating func learn(_ layout: Layout) {
        guard let slot = inodes.find(layout.inode), inodes[slot].kind == .file else { return }
        self[slot].truncation = layout.truncation
        if history[slot].content != layout.stamp { history[slot].content = layout.stamp }
        layers.setLayered(layout.inode, layout.isLayered)
        chunks.setCuts(layout.cuts, of: layout.inode)
        let first = layout.chunks.first { $0.chunk.index == 0 }
        self[slot].place = first?.set.rawValue ?? 0
        self[slot].auxiliary = first?.chunk.version ?? 0
    }

    /// Applies the effect on one delegated directory of a change that the masters have made: a name
    /// of a file has left it, or a file with links elsewhere has got one. `directory` is the state
    /// after the change. Returns false, and changes nothing, if the tree cannot follow.
    package mutating func applyWriteThrough(
        _ change: Change, _ outcome: Outcome, directory: Attributes
    ) -> Bool {
        guard let name = change.places.first?.name, let slot = try? directorySlot(directory.inode)
        else { return false }
        let place = inodes[slot].auxiliary
        if case .entry(let file) = outcome {
            guard find(name, in: slot) == nil, directory.size == inodes[slot].size + 1,
                file.links > 1
            else { return false }
            if let known = inodes.find(file.inode) {
                // Its record is not current, so it must keep counting links that lie elsewhere.
                guard home(of: file.inode) == nil, inodes[known].links > 1 else { return false }
                self[known].links += 1
                placeLink(known, in: directory.inode)
            } else {
                let entry = DirectoryEntry(
                    cookie: 0, name: name, inode: file.inode, kind: file.kind, attributes: file)
                let known = KnownName(entry: entry, layout: nil, target: [], extended: [])
                take(file, known, in: directory.inode)
            }
            directories[place].insert(name, file.inode)
        } else {
            // A rename between two links of one file keeps both names.
            guard let entry = find(name, in: slot), directory.size + 1 == inodes[slot].size
            else { return false }
            let counts = homes.directories(of: entry.inode)
            guard counts.allSatisfy({ $0.directory != directory.inode || $0.links == 1 }) else {
                return false
            }
            directories[place].remove(entry)
            homes.forget(entry.inode, in: directory.inode)
            if counts.count <= 1 { removeInode(entry.inode) }
        }
        self[slot].size = directory.size
        learn(directory)
        return true
    }

    /// Removes a directory whose delegation was returned, and its files.
    package mutating func forget(_ directory: InodeID, of session: SessionID) {
        guard let slot = inodes.find(directory), inodes[slot].kind == .directory else { return }
        let names = self.directory(slot).entries.map(\.inode)
        for inode in names {
            guard let child = inodes.find(inode) else { continue }
            // The masters may have moved the file to a directory that was delegated since.
            if inodes[child].kind != .directory {
                homes.forget(inode, in: directory)
                let isElsewhere = ![0, directory.rawValue].contains(inodes[child].home)
                if homes.directories(of: inode).isEmpty, !isElsewhere { removeInode(inode) }
            } else if !isHeld(inode, by: session), inodes[child].place == directory.rawValue {
                drop(inode)
            }
        }
        directories[inodes[slot].auxiliary] = Directory()
        let context = ChangeContext(time: .zero, rules: .mount)
        _ = try? perform(.unlock([.names(of: directory)]), by: session, context)
        let parent = InodeID(rawValue: inodes[slot].place)
        if !isHeld(parent, by: session) { drop(directory) }
    }
    /// Removes an unlinked file that is about to be linked outside the delegated directories.
    package mutating func forget(nameless file: InodeID, of session: SessionID) {
        release(file, by: session)
    }
    private mutating func drop(_ directory: InodeID) {
        guard let slot = inodes.find(directory) else { return }
        self[slot].size = 0
        removeInode(directory)
    }
}
