// Finds the name of an inode without a scan of its directory.
//
// Each link has a hint: the low bits of its entry's cookie. Hints are derived, and a checkpoint
// omits them. A wrong hint costs a scan, but never changes the result.

package import Base

/// Three bytes, which fit into the padding of an inode's record.
struct NameHint: Sendable {
    fileprivate static let period: UInt64 = 1 << 24

    private var bytes: (UInt8, UInt8, UInt8)

    init(cookie: UInt64 = 0) {
        bytes = (
            UInt8(truncatingIfNeeded: cookie), UInt8(truncatingIfNeeded: cookie >> 8),
            UInt8(truncatingIfNeeded: cookie >> 16)
        )
    }
    fileprivate var value: UInt64 { UInt64(bytes.0) | UInt64(bytes.1) << 8 | UInt64(bytes.2) << 16 }
}

extension DentryTable {
    fileprivate func entry(of inode: InodeID, _ hint: NameHint) -> Dentry? {
        var cookie = hint.value
        while let entry = elements(from: cookie).first(where: { _ in true }) {
            if entry.inode == inode { return entry }
            let next = entry.cookie &+ 1 &+ (hint.value &- entry.cookie &- 1) % NameHint.period
            guard next > cookie else { break }
            cookie = next
        }
        return nil
    }
}

extension FileTree {
    /// Must follow each new entry, once the directory is known as a home of the inode.
    mutating func noteName(_ cookie: UInt64, of slot: Int, in directory: InodeID) {
        if inodes[slot].kind == .directory || inodes[slot].links <= 1 {
            inodes.setHint(NameHint(cookie: cookie), at: slot)
        } else {
            homes.setHint(NameHint(cookie: cookie), of: inodes.id(slot), in: directory)
        }
    }

    /// One entry of an inode: the last one in its directory with the lowest number.
    func entry(of slot: Int) -> (directory: Int, entry: Dentry)? {
        let (inode, record) = (inodes.id(slot), inodes[slot])
        let isSingle = record.kind == .directory || record.home != 0
        let home = isSingle ? nil : homes.firstEntry(of: inode)
        let parent = record.kind == .directory ? record.place : record.home
        guard inode != .root,
            let directory = inodes.find(home?.directory ?? InodeID(rawValue: parent))
        else { return nil }
        let entries = directories[inodes[directory].auxiliary].entries
        let hinted =
            home?.links ?? 1 == 1 ? entries.entry(of: inode, home?.hint ?? record.hint) : nil
        return (hinted ?? entries.entries(of: [inode]).last).map { (directory, $0) }
    }

    /// The same, and corrects the hint.
    mutating func findName(of slot: Int) -> Place? {
        guard let (directory, entry) = entry(of: slot) else { return nil }
        noteName(entry.cookie, of: slot, in: inodes.id(directory))
        return Place(directory, entry.name)
    }

    /// The names of an inode in one of its several directories. It corrects the hint.
    mutating func findNames(of slot: Int, in home: HomeTable.Entry) -> [Place] {
        guard let directory = inodes.find(home.directory) else { return [] }
        let (inode, entries) = (inodes.id(slot), directories[inodes[directory].auxiliary].entries)
        let hinted = home.links == 1 ? entries.entry(of: inode, home.hint) : nil
        let found = hinted.map { [$0] } ?? entries.entries(of: [inode])
        if hinted == nil, let last = found.last {
            noteName(last.cookie, of: slot, in: home.directory)
        }
        return found.map { Place(directory, $0.name) }
    }

    /// The path from an ancestor to an inode; nil if there is none within `limit` bytes.
    func path(of inode: InodeID, from top: InodeID, limit: Int) -> [UInt8]? {
        var (names, length, next) = ([[UInt8]](), 0, inode)
        while next != top {
            guard let slot = inodes.find(next), let (directory, entry) = entry(of: slot) else {
                return nil
            }
            length += 1 + entry.name.count
            guard length <= limit else { return nil }
            names.append(entry.name)
            next = inodes.id(directory)
        }
        return names.reversed().flatMap { [UInt8(ascii: "/")] + $0 }
    }

    /// One path for each inode, empty if it has none within `limit` bytes.
    package func paths(of wanted: [InodeID], limit: Int) -> [[UInt8]] {
        wanted.map { path(of: $0, from: .root, limit: limit) ?? [] }
    }
}
