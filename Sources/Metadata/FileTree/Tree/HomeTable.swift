// The directories that contain the links of each non-directory inode.
//
// An inode with one link stores that directory in `InodeRecord.home`. This table counts the links
// per directory for inodes with several. Both are derived from the directory entries, so
// checkpoints do not store them.

import Base

struct HomeTable: Sendable {
    struct Entry: Keyed, Sendable {
        var key: Key
        var links: UInt32
        var directory: InodeID { key.directory }
    }
    struct Key: Comparable, Sendable {
        var inode: InodeID
        var directory: InodeID
        static func < (left: Key, right: Key) -> Bool {
            left.inode != right.inode ? left.inode < right.inode : left.directory < right.directory
        }
    }
    private var entries = OrderedTable<Entry>()

    /// The directories of an inode with several links.
    func directories(of inode: InodeID) -> [Entry] {
        let start = Key(inode: inode, directory: InodeID(rawValue: 0))
        return entries.elements(from: start).prefix { $0.key.inode == inode }
    }

    /// The entries of the inodes from `first` on: at least `limit` if there are as many, and all
    /// entries of each of these inodes.
    func entries(from first: InodeID, limit: Int) -> [Entry] {
        var found: [Entry] = []
        for entry in entries.elements(from: Key(inode: first, directory: InodeID(rawValue: 0))) {
            guard found.count < limit || entry.key.inode == found.last?.key.inode else { break }
            found.append(entry)
        }
        return found
    }

    /// Records a new link, and returns the inode's new record.
    mutating func link(_ inode: InodeID, _ old: InodeRecord, to directory: InodeID) -> InodeRecord {
        var new = old
        (new.links, new.home) = (old.links + 1, old.links == 0 ? directory.rawValue : 0)
        guard old.links > 0 else { return new }
        if old.home != 0 { count(inode, InodeID(rawValue: old.home), 1) }
        count(inode, directory, 1)
        return new
    }

    /// Records the removal of a link, and returns the inode's new record.
    mutating func unlink(_ inode: InodeID, _ old: InodeRecord, from directory: InodeID)
        -> InodeRecord
    {
        var new = old
        new.links -= 1
        if new.links == 0 { new.home = 0 } else { count(inode, directory, -1) }
        if new.links == 1, let last = directories(of: inode).first {
            entries.remove(last.key)
            new.home = last.directory.rawValue
        }
        return new
    }

    /// Forgets the links in a directory that leaves a partial tree.
    mutating func forget(_ inode: InodeID, in directory: InodeID) {
        entries.remove(Key(inode: inode, directory: directory))
    }

    fileprivate mutating func count(_ inode: InodeID, _ directory: InodeID, _ change: Int) {
        let key = Key(inode: inode, directory: directory)
        let links = Int(entries[key]?.links ?? 0) + change
        if links > 0 {
            entries.insert(Entry(key: key, links: UInt32(links)))
        } else {
            entries.remove(key)
        }
    }
}

extension FileTree {
    /// Records an existing link, which leaves the directory `old` if that is given. The link count
    /// includes all links, even those that are not recorded yet.
    mutating func placeLink(_ slot: Int, in directory: InodeID, from old: InodeID? = nil) {
        guard directory != old else { return }
        if inodes[slot].links == 1 {
            self[slot].home = directory.rawValue
        } else {
            if let old { homes.count(inodes.id(slot), old, -1) }
            homes.count(inodes.id(slot), directory, 1)
        }
    }
}
