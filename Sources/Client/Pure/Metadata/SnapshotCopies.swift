// The directories of snapshots that a client has read. They never change, so they need no lease.
// The owner checks that a snapshot still exists (V22).

package import Base

package struct SnapshotCopies: Sendable {
    private struct Directory {
        var listing: SnapshotListing
        var indexes: [[UInt8]: Int] = [:]
        var weight = 0
        var lastUse: UInt64 = 0
        /// False for a directory that came with another one, until a program lists it.
        var isListed = false
    }
    /// The most siblings that a query names.
    private static let siblings = 255

    private let bound: Int
    private var directories: [InodeID: Directory] = [:]
    private var places: [InodeID: (directory: InodeID, index: Int)] = [:]
    private var uses: UInt64 = 0
    /// Many directories were evicted unused, because the walk does not follow the listings.
    private var isWasteful = false
    /// The weight of all entries. It exceeds the bound by at most one reply.
    package private(set) var weight = 0

    package init(bound: Int = 8 << 20) { self.bound = bound }

    package func home(of inode: InodeID) -> InodeID? { places[inode]?.directory }
    package func entry(of inode: InodeID) -> SnapshotEntry? {
        places[inode].flatMap { directories[$0.directory]?.listing.entries[$0.index] }
    }
    package func entry(named name: [UInt8], in parent: InodeID) -> SnapshotEntry? {
        directories[parent].flatMap { known in known.indexes[name].map { known.listing.entries[$0] }
        }
    }

    /// The cached entries of a directory. The call does not count as a use.
    package func entries(of directory: InodeID) -> [DirectoryEntry]? {
        directories[directory]?.listing.entries.map { $0.listed(withAttributes: true) }
    }

    /// The entries after a cookie, or nil if they are not cached.
    package mutating func page(
        of directory: InodeID, after cookie: UInt64, limit: Int, withAttributes: Bool
    ) -> (entries: [DirectoryEntry], atEnd: Bool)? {
        guard let listing = directories[directory]?.listing, listing.after <= cookie else {
            return nil
        }
        let rest = listing.entries.drop { $0.cookie <= cookie }
        guard !rest.isEmpty || listing.atEnd else { return nil }
        directories[directory]?.isListed = true
        markUsed(directory)
        let entries = rest.prefix(limit).map { $0.listed(withAttributes: withAttributes) }
        return (entries, listing.atEnd && entries.count == rest.count)
    }

    /// The siblings to request with a directory: first the later ones, then the earlier ones.
    package func missingSiblings(of directory: InodeID) -> [InodeID] {
        guard !isWasteful, let place = places[directory],
            let entries = directories[place.directory]?.listing.entries
        else { return [] }
        var missing: [InodeID] = []
        for distance in 1..<entries.count where missing.count < Self.siblings {
            let sibling = entries[(place.index + distance) % entries.count].attributes
            if sibling.kind == .directory, directories[sibling.inode] == nil {
                missing.append(sibling.inode)
            }
        }
        return missing
    }

    /// Adds the listings of one reply.
    package mutating func insert(_ listings: [SnapshotListing]) {
        if weight > bound { evict() }
        for listing in listings {
            let inode = listing.directory
            if directories[inode]?.listing.entries.last?.cookie != listing.after { remove(inode) }
            var directory = directories.removeValue(forKey: inode) ?? Directory(listing: listing)
            let first = directory.weight == 0 ? 0 : directory.listing.entries.count
            if first > 0 { directory.listing.entries += listing.entries }
            for (offset, entry) in listing.entries.enumerated() {
                directory.indexes[entry.name] = first + offset
                places[entry.attributes.inode] = (inode, first + offset)
            }
            directory.listing.atEnd = listing.atEnd
            directory.weight += listing.weight
            weight += listing.weight
            directories[inode] = directory
            markUsed(inode)
        }
    }

    /// A walk returns to the ancestors of a directory, so they count as used too.
    private mutating func markUsed(_ directory: InodeID) {
        uses += 1
        var next = InodeID?.some(directory)
        while let inode = next, directories[inode]?.lastUse ?? uses != uses {
            directories[inode]?.lastUse = uses
            next = home(of: inode)
        }
    }

    /// Drops the least recently used half.
    private mutating func evict() {
        let oldest = directories.sorted { ($0.value.lastUse, $0.key) < ($1.value.lastUse, $1.key) }
        var unused = 0
        for (inode, directory) in oldest where weight > bound / 2 {
            if !directory.isListed { unused += directory.weight }
            remove(inode)
        }
        if unused > bound / 4 { isWasteful = true }
    }

    private mutating func remove(_ inode: InodeID) {
        guard let directory = directories.removeValue(forKey: inode) else { return }
        weight -= directory.weight
        for entry in directory.listing.entries where home(of: entry.attributes.inode) == inode {
            places[entry.attributes.inode] = nil
        }
    }
}

extension SnapshotEntry {
    /// The layout with which the leader answers the open of a file in a snapshot.
    package var layout: Layout {
        var layout = Layout(inode: attributes.inode, truncation: 0, cuts: [], chunks: [], sets: [])
        layout.isLayered = true
        return layout
    }

    /// The chain of a small file, if its top layer has all blocks. A reader that misses a block
    /// there queries the real chain (V22).
    package var presumedChain: ChainMap? {
        guard let top, top.bounds.length >= attributes.size, attributes.size <= 1 << 20,
            !attributes.flags.contains(.sparse)
        else { return nil }
        return ChainMap(guessing: ChunkChain(layout: layout, frozen: [top]))
    }

    fileprivate func listed(withAttributes: Bool) -> DirectoryEntry {
        DirectoryEntry(
            cookie: cookie, name: name, inode: attributes.inode, kind: attributes.kind,
            attributes: withAttributes ? attributes : nil)
    }
}
