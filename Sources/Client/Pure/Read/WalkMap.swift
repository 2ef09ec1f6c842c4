// The directories that programs have listed, and the orders in which they visit the files there.
// The map serves only predictions, so it may be outdated.

package import Base

/// The order of a depth-first walk.
struct WalkOrder: Hashable, Sendable {
    /// `tar` and `find` follow the listing, `cp` the inode numbers, and `rsync` the names.
    enum Key: CaseIterable { case listing, inode, name }
    let key: Key
    /// The files of a directory precede its subdirectories, as in `rsync` and Python's `os.walk`.
    let filesFirst: Bool

    static let all = [false, true].flatMap { filesFirst in
        Key.allCases.map { WalkOrder(key: $0, filesFirst: filesFirst) }
    }
}

/// An inode, and the directory in which a walk finds it.
package struct WalkPosition: Sendable {
    let inode: InodeID
    let directory: InodeID

    package init(_ inode: InodeID, in directory: InodeID) {
        (self.inode, self.directory) = (inode, directory)
    }
}

/// Returns all entries of a directory with their attributes, or nil if that needs a request.
package typealias CachedListing = (InodeID) -> [DirectoryEntry]?

struct WalkMap: Sendable {
    private struct Entry {
        let inode: InodeID
        let name: [UInt8]
        let isDirectory: Bool
    }
    private struct Sorted {
        let entries: [Entry]
        let indexes: [InodeID: Int]
    }
    /// The limit for the listed directories, and for the entries of all sorted listings.
    private static let capacity = 8 * Limits.heldNames
    /// The most directories that a search passes. Outdated parents can form a cycle.
    private static let searchLength = 256

    private var listed: Set<InodeID> = []
    /// A walk ascends only to a directory that was listed.
    private var parents: [InodeID: InodeID] = [:]
    private var sorted: [InodeID: [WalkOrder: Sorted]] = [:]
    private var weight = 0

    func isListed(_ directory: InodeID) -> Bool { listed.contains(directory) }

    mutating func noteListing(of directory: InodeID, subdirectories: [InodeID]) {
        if listed.count + parents.count >= Self.capacity { self = WalkMap() }
        // The first listing of a directory often follows the prediction that has sorted it.
        if !listed.insert(directory).inserted { sorted[directory] = nil }
        for child in subdirectories { parents[child] = directory }
    }

    mutating func dropListings() { (sorted, weight) = ([:], 0) }

    /// The next file with content (`step` 1) or the previous one (-1). Nil at the end of the tree,
    /// and at a directory that is not cached.
    mutating func file(
        _ step: Int, from start: WalkPosition, _ order: WalkOrder, _ list: CachedListing
    ) -> WalkPosition? {
        var (directory, passed) = (start.directory, InodeID?.some(start.inode))
        for _ in 0..<Self.searchLength {
            guard let listing = listing(of: directory, order, list) else { return nil }
            var index = step > 0 ? 0 : listing.entries.count - 1
            if let passed {
                guard let known = listing.indexes[passed] else { return nil }
                index = known + step
            }
            if listing.entries.indices.contains(index) {
                let entry = listing.entries[index]
                guard entry.isDirectory else { return WalkPosition(entry.inode, in: directory) }
                parents[entry.inode] = directory
                (directory, passed) = (entry.inode, nil)
            } else {
                guard let parent = parents[directory] else { return nil }
                (directory, passed) = (parent, directory)
            }
        }
        return nil
    }

    private mutating func listing(
        of directory: InodeID, _ order: WalkOrder, _ list: CachedListing
    ) -> Sorted? {
        if let known = sorted[directory]?[order] { return known }
        guard let all = list(directory) else { return nil }
        var seen: Set<InodeID> = []
        var entries = all.compactMap { entry -> Entry? in
            // Programs may skip empty files, and further links to a file.
            guard entry.kind == .directory || entry.kind == .file && entry.attributes?.size != 0,
                seen.insert(entry.inode).inserted
            else { return nil }
            return Entry(inode: entry.inode, name: entry.name, isDirectory: entry.kind != .file)
        }
        switch order.key {
        case .listing: break
        case .inode: entries.sort { $0.inode.rawValue < $1.inode.rawValue }
        case .name: entries.sort { $0.name.lexicographicallyPrecedes($1.name) }
        }
        if order.filesFirst {
            entries = entries.filter { !$0.isDirectory } + entries.filter { $0.isDirectory }
        }
        var indexes = [InodeID: Int](minimumCapacity: entries.count)
        for (index, entry) in entries.enumerated() { indexes[entry.inode] = index }
        if weight >= Self.capacity { dropListings() }
        // The tables of a listing take about as much memory as eight entries.
        weight += entries.count + 8
        let listing = Sorted(entries: entries, indexes: indexes)
        sorted[directory, default: [:]][order] = listing
        return listing
    }
}
