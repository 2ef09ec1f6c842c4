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

    /// Records a new link, which `record.links` already includes.
    mutating func add(_ inode: InodeID, _ record: inout InodeRecord, to directory: InodeID) {
        guard record.links > 1 else {
            record.home = directory.rawValue
            return
        }
        if record.home != 0 {
            count(inode, InodeID(rawValue: record.home), 1)
            record.home = 0
        }
        count(inode, directory, 1)
    }

    /// Records an existing link. `record.links` includes all links, even those not yet restored.
    mutating func restore(_ inode: InodeID, _ record: inout InodeRecord, in directory: InodeID) {
        if record.links == 1 {
            record.home = directory.rawValue
        } else {
            count(inode, directory, 1)
        }
    }

    /// Records the removal of a link, which `record.links` no longer includes.
    mutating func remove(_ inode: InodeID, _ record: inout InodeRecord, from directory: InodeID) {
        guard record.links > 0 else {
            record.home = 0
            return
        }
        count(inode, directory, -1)
        guard record.links == 1, let last = directories(of: inode).first else { return }
        entries.remove(last.key)
        record.home = last.directory.rawValue
    }

    mutating func move(
        _ inode: InodeID, _ record: inout InodeRecord, from old: InodeID, to new: InodeID
    ) {
        guard old != new else { return }
        if record.links == 1 {
            record.home = new.rawValue
        } else {
            count(inode, old, -1)
            count(inode, new, 1)
        }
    }

    /// Forgets the links in a directory that leaves a partial tree.
    mutating func forget(_ inode: InodeID, in directory: InodeID) {
        entries.remove(Key(inode: inode, directory: directory))
    }

    private mutating func count(_ inode: InodeID, _ directory: InodeID, _ change: Int) {
        let key = Key(inode: inode, directory: directory)
        let links = Int(entries[key]?.links ?? 0) + change
        if links > 0 {
            entries.insert(Entry(key: key, links: UInt32(links)))
        } else {
            entries.remove(key)
        }
    }
}
