// The directories that contain the links of each non-directory inode.
//
// An inode with one link stores that directory in `InodeRecord.home`. This table counts the links
// per directory for inodes with several. Both are derived from the directory entries, so
// checkpoints do not store them.

import Base

struct HomeTable: Sendable {
    /// A change of a file reaches each of its directories only up to this number of links.
    static let visitedLinks: UInt32 = 1_024

    struct Entry: Keyed, Sendable {
        var key: Key
        var links: UInt32
        var hint = NameHint()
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

    /// The first of those.
    func firstEntry(of inode: InodeID) -> Entry? {
        var rest = entries.elements(from: Key(inode: inode, directory: InodeID(rawValue: 0)))
        return rest.next().flatMap { $0.key.inode == inode ? $0 : nil }
    }
    func first(of inode: InodeID) -> InodeID? { firstEntry(of: inode)?.directory }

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

    /// Forgets the links in a directory that leaves a partial tree.
    mutating func forget(_ inode: InodeID, in directory: InodeID) {
        entries.remove(Key(inode: inode, directory: directory))
    }

    mutating func setHint(_ hint: NameHint, of inode: InodeID, in directory: InodeID) {
        entries.update(Key(inode: inode, directory: directory)) { $0.hint = hint }
    }

    /// Returns the previous number of links.
    fileprivate mutating func count(_ inode: InodeID, _ directory: InodeID, _ change: Int) -> Int {
        let key = Key(inode: inode, directory: directory)
        let old = entries[key] ?? Entry(key: key, links: 0)
        let links = Int(old.links) + change
        if links > 0 {
            entries.insert(Entry(key: key, links: UInt32(links), hint: old.hint))
        } else {
            entries.remove(key)
        }
        return Int(old.links)
    }
}

extension FileTree {
    /// Records a new link.
    mutating func addHome(_ directory: InodeID, of slot: Int) {
        var record = inodes[slot]
        if record.links > 0 {
            if record.home != 0 {
                let first = InodeID(rawValue: record.home)
                countLinks(1, of: slot, in: first)
                homes.setHint(record.hint, of: inodes.id(slot), in: first)
            }
            countLinks(1, of: slot, in: directory)
        }
        record.home = record.links == 0 ? directory.rawValue : 0
        record.links += 1
        self[slot] = record
    }

    /// Records the removal of a link.
    mutating func removeHome(_ directory: InodeID, of slot: Int) {
        var record = inodes[slot]
        record.links -= 1
        if record.links == 0 { record.home = 0 } else { countLinks(-1, of: slot, in: directory) }
        if record.links == 1, let last = homes.firstEntry(of: inodes.id(slot)) {
            countLinks(-Int(last.links), of: slot, in: last.directory)
            (record.home, record.hint) = (last.directory.rawValue, last.hint)
        }
        self[slot] = record
    }

    /// Records an existing link, which leaves the directory `old` if that is given. The link count
    /// includes all links, even those that are not recorded yet.
    mutating func placeLink(_ slot: Int, in directory: InodeID, from old: InodeID? = nil) {
        guard directory != old else { return }
        if inodes[slot].links == 1 {
            self[slot].home = directory.rawValue
        } else {
            if let old { countLinks(-1, of: slot, in: old) }
            countLinks(1, of: slot, in: directory)
        }
    }

    private mutating func countLinks(_ change: Int, of slot: Int, in directory: InodeID) {
        let inode = inodes.id(slot)
        let counter = keepsAccounts ? homes.first(of: inode) : nil
        let old = homes.count(inode, directory, change)
        guard keepsAccounts, old == 0 || old + change == 0 else { return }
        countHome(directory, of: slot, isNew: old == 0, was: counter)
    }
}
