// The entries of one directory, and the table of all directories.
//
// Invariants:
//  1. A cookie is never reused. A listing resumes after the last cookie that it saw, whatever was
//     added or removed since, and sees every remaining entry exactly once.
//  2. `names` has one key for each entry: the hash of its name and its cookie. Names are compared
//     byte by byte, so hash collisions only cost time.

import Base

struct Dentry: Sendable {
    var cookie: UInt64
    var inode: InodeID
    var name: [UInt8]
}

struct Directory: Sendable {
    /// The mount uses cookies 1 and 2 for "." and "..".
    private(set) var nextCookie: UInt64 = 3
    private(set) var entries = DentryTable()
    private var names = NameIndex()
    /// Without the pending differences (Totals.swift).
    var totals = DirectoryTotals()

    init(nextCookie: UInt64 = 3) { self.nextCookie = nextCookie }

    mutating func skipCookies(_ count: UInt64) { nextCookie += count }

    /// Appends an entry from a checkpoint. Returns false if it is a duplicate or out of order.
    mutating func restore(_ entry: Dentry) -> Bool {
        guard entry.cookie >= 3, entry.cookie < nextCookie, find(entry.name) == nil,
            entries.append(entry.cookie, entry.inode, entry.name)
        else { return false }
        names.insert(NameKey(hash: NameKey.hash(entry.name), cookie: entry.cookie))
        return true
    }

    func find(_ name: [UInt8]) -> Dentry? {
        let hash = NameKey.hash(name)
        for key in names.candidates(hash) where key.hash == hash {
            if let inode = entries.inode(key.cookie, named: name) {
                return Dentry(cookie: key.cookie, inode: inode, name: name)
            }
        }
        return nil
    }

    /// Returns the cookie of the new entry.
    @discardableResult mutating func insert(_ name: [UInt8], _ inode: InodeID) -> UInt64 {
        let isLast = entries.append(nextCookie, inode, name)
        precondition(isLast, "cookies ascend")
        names.insert(NameKey(hash: NameKey.hash(name), cookie: nextCookie))
        nextCookie += 1
        return nextCookie - 1
    }

    mutating func remove(_ entry: Dentry) {
        entries.remove(entry.cookie)
        names.remove(NameKey(hash: NameKey.hash(entry.name), cookie: entry.cookie))
    }

    /// Points the entry with this cookie at another inode.
    mutating func replace(_ cookie: UInt64, with inode: InodeID) {
        entries.replace(cookie, with: inode)
    }
}

/// All directories of a tree. The index of a directory is local to this process.
struct DirectoryTable: Sendable {
    private var directories = Slab<Directory>()
    private var free: [UInt32] = []

    var count: Int { directories.count - free.count }
    /// All indexes are below this.
    var capacity: Int { directories.count }

    subscript(index: UInt32) -> Directory {
        _read { yield directories[Int(index)] }
        _modify { yield &directories[Int(index)] }
    }

    /// Adds an empty directory and returns its index.
    mutating func add() -> UInt32 {
        if let index = free.popLast() { return index }
        directories.append(Directory())
        return UInt32(directories.count - 1)
    }

    mutating func remove(_ index: UInt32) {
        directories[Int(index)] = Directory()
        free.append(index)
    }
}
