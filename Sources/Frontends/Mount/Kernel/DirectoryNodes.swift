// The node numbers under which the kernel knows directories.
//
// A directory inode has one dentry in the kernel. When a lookup finds it under a new parent,
// `d_splice_alias` moves the dentry. That fails with ESTALE while the mount's rename mutex or the
// old parent is locked (`__d_unalias` in fs/dcache.c), and `rename` holds the mutex during its own
// lookups. FUSE does not show these locks, so a directory that another client has moved gets an
// alias: a second node number for the same inode. `st_ino` does not change.

package import Base

package struct DirectoryNodes: Sendable {
    /// A name in the directory with a given node number.
    package struct Place: Hashable, Sendable {
        let parent: UInt64
        let name: [UInt8]

        package init(_ parent: UInt64, _ name: [UInt8]) {
            self.parent = parent
            self.name = name
        }
    }
    private struct Node: Sendable {
        /// Nil for the root, and for a directory that was found through a file handle.
        var place: Place?
        var lookups: UInt64 = 0
    }

    /// Aliases use the top six bits of the slot number; no master can hold 2^34 inodes.
    private static let aliasShift: UInt64 = 34
    private static let aliasCount: UInt64 = 63

    private var nodes: [UInt64: Node] = [1: Node(lookups: .max / 2)]
    private var numbers: [Place: UInt64] = [:]
    private var aliases: [InodeID: [UInt64]] = [:]
    private var changedAliases: [UInt64] = []

    /// The kernel knows only the root.
    package init() {}

    package static func inode(of number: UInt64) -> InodeID {
        InodeID(rawValue: number & ~(aliasCount << aliasShift))
    }

    func contains(_ number: UInt64) -> Bool { nodes[number] != nil }

    /// Whether the kernel has several nodes of a directory. Each has its own dentries, so names in
    /// such a directory must not be cached.
    package func hasAlias(_ inode: InodeID) -> Bool {
        !aliases.isEmpty && aliases[inode] != nil && knownNumbers(of: inode).count > 1
    }

    /// The node number for a directory at a place; nil if the kernel knows it only elsewhere.
    package func number(of inode: InodeID, at place: Place?) -> UInt64? {
        if let place, let number = numbers[place], Self.inode(of: number) == inode { return number }
        let known = knownNumbers(of: inode)
        guard let place, !known.isEmpty else { return known.last ?? inode.rawValue }
        return known.last { (nodes[$0]?.place?.parent ?? place.parent) == place.parent }
    }

    /// The node number for a directory that the kernel knows under another parent.
    package func number(ofMoved inode: InodeID) -> UInt64 {
        let candidates = (0...Self.aliasCount).map { inode.rawValue | $0 << Self.aliasShift }
        return candidates.first { nodes[$0] == nil } ?? inode.rawValue
    }

    /// Counts a reply that gives the node to the kernel.
    package mutating func add(_ number: UInt64, at place: Place?) {
        let inode = Self.inode(of: number)
        if number != inode.rawValue, nodes[number] == nil {
            aliases[inode, default: []].append(number)
        }
        nodes[number, default: Node()].lookups += 1
        if let place, numbers[place] != number { move(number, to: place) }
    }

    /// Returns false if the node is not a directory.
    package mutating func forget(_ number: UInt64, count: UInt64) -> Bool {
        guard let lookups = nodes[number]?.lookups else { return false }
        guard lookups <= count else {
            nodes[number]?.lookups -= count
            return true
        }
        move(number, to: nil)
        nodes[number] = nil
        let inode = Self.inode(of: number)
        aliases[inode]?.removeAll { $0 == number }
        if aliases[inode]?.isEmpty == true { aliases[inode] = nil }
        return true
    }

    /// Follows a rename through this mount, after which the kernel moves the dentries itself.
    package mutating func rename(_ old: Place, to new: Place, isExchange: Bool) {
        let (moved, replaced) = (numbers[old], numbers[new])
        if let moved { move(moved, to: new) }
        if isExchange, let replaced { move(replaced, to: old) }
    }

    /// The node number of a directory's parent, if the kernel has reached it by name.
    package func parent(of number: UInt64) -> UInt64? { nodes[number]?.place?.parent }

    package func knownNumbers(of inode: InodeID) -> [UInt64] {
        (nodes[inode.rawValue] == nil ? [] : [inode.rawValue]) + (aliases[inode] ?? [])
    }

    /// The aliases that have got another place, or none, since the last call.
    mutating func takeChangedAliases() -> [UInt64] { exchange(&changedAliases, with: []) }

    private mutating func move(_ number: UInt64, to place: Place?) {
        if number != Self.inode(of: number).rawValue { changedAliases.append(number) }
        if let old = nodes[number]?.place, numbers[old] == number { numbers[old] = nil }
        nodes[number]?.place = place
        if let place { numbers[place] = number }
    }
}
