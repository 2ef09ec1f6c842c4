// The part of the tree that a client key gives access to (S12).

package import Base

extension FileTree {
    /// Whether an inode is the key's directory, or has a link below it. Delegated inodes and open
    /// orphans stay accessible wherever they are now, because the client cannot know that an
    /// ancestor has moved.
    package func reaches(_ inode: InodeID, with key: ClientKey, by session: SessionID) -> Bool {
        if inode.isHistorical, key.reachesFiles {
            return (try? HistoricalInode(inode, in: self))?.isReached(with: key, by: session)
                == true
        }
        guard key.reachesFiles, let slot = inodes.find(inode) else { return false }
        if inode == key.root || isHeld(inode, by: session) { return true }
        let record = inodes[slot]
        if record.kind == .directory { return isOpen(InodeID(rawValue: record.place), to: key) }
        if orphans.isHeld(inode, by: session) { return true }
        if record.links == 0 { return false }
        if record.home != 0 { return isOpen(InodeID(rawValue: record.home), to: key) }
        return homes.directories(of: inode).contains { isOpen($0.directory, to: key) }
    }

    /// Whether one of two directories contains the other.
    package func overlap(_ one: InodeID, _ other: InodeID) -> Bool {
        ancestors(of: one).contains(other) || ancestors(of: other).contains(one)
    }

    /// Whether a searchable path leads from the key's directory to this one. The check is needed
    /// because inode numbers can be guessed.
    private func isOpen(_ directory: InodeID, to key: ClientKey) -> Bool {
        var place = directory
        while let slot = inodes.find(place), rights(of: key, on: attributes(slot)).contains(.search)
        {
            if place == key.root { return true }
            if place == .root { break }
            place = InodeID(rawValue: inodes[slot].place)
        }
        return false
    }

    /// The access that a key grants to an inode; nil if the inode is missing or out of scope.
    package func rights(on inode: InodeID, with key: ClientKey, by session: SessionID) -> Rights? {
        guard reaches(inode, with: key, by: session) else { return nil }
        let rights = (try? attributes(of: inode)).map { self.rights(of: key, on: $0) }
        guard inode.isHistorical else { return rights }
        return rights?.subtracting(.write)
            .intersection(presentRights(on: inode, with: key, by: session))
    }

    /// Lets a session keep using an open file that has just lost its last link in the key's tree.
    package mutating func keepReachable(_ file: InodeID, with key: ClientKey, by session: SessionID)
    {
        guard isLinked(file), home(of: file) != file, !reaches(file, with: key, by: session) else {
            return
        }
        orphans.hold(file, by: session)
    }

    /// Whether a session with this key can have a file of the directory open.
    package func mayOpenFiles(in directory: InodeID, with key: ClientKey, by session: SessionID)
        -> Bool
    {
        guard (try? directorySlot(directory)) != nil else { return false }
        return isHeld(directory, by: session) || isOpen(directory, to: key)
    }
}
