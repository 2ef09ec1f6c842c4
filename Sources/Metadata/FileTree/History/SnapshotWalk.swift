// Lists many directories of a snapshot at once, for a client that walks it.

package import Base

extension FileTree {
    /// The weight of one reply. It admits fewer entries than a reply can have permits.
    private static let listingBytes = 256 << 10

    /// One page of the first directory, after a cookie. In a walk, its descendants follow, and then
    /// the other directories with theirs, as far as they fit whole. Directories that `mayRead`
    /// refuses are left out with their descendants. Throws stale or notDirectory.
    package func snapshotListings(
        of directories: [InodeID], after cookie: UInt64, isWalk: Bool, mayRead: (InodeID) -> Bool
    ) throws(FileError) -> [SnapshotListing] {
        var stack = Array(directories.reversed())
        var listings: [SnapshotListing] = []
        var room = Self.listingBytes
        while room > 0, let directory = stack.popLast() {
            let isFirst = listings.isEmpty
            guard directory.isHistorical,
                case .object(let view, let version) = try HistoricalInode(directory, in: self),
                version.record.kind == .directory
            else { throw .notDirectory }
            guard mayRead(directory) else {
                if isFirst { throw .accessDenied }
                continue
            }
            var listing = SnapshotListing(
                directory: directory, after: isFirst ? cookie : 0, entries: [], atEnd: true)
            guard isFirst || version.record.size < Limits.directoryPage else { continue }
            room -= listing.weight
            view.fill(&listing, from: version, room: &room)
            if isFirst || listing.atEnd { listings.append(listing) }
            guard isWalk else { break }
            for entry in listing.entries.reversed() where entry.attributes.kind == .directory {
                stack.append(entry.attributes.inode)
            }
        }
        return listings
    }
}

extension SnapshotView {
    fileprivate func fill(
        _ listing: inout SnapshotListing, from directory: InodeVersion, room: inout Int
    ) {
        for name in entries(of: directory, from: min(listing.after, .max - 1) + 1) {
            guard let child = version(name.inode) else { continue }
            var entry = SnapshotEntry(
                cookie: name.cookie, name: name.name, attributes: attributes(child))
            // The shards of a stripe need the locations and permits of a chain query.
            entry.top = layers(of: child, 0).first.flatMap { $0.stripe == nil ? $0 : nil }
            entry.target = child.target
            entry.hasExtendedAttributes = !child.extended.isEmpty
            room -= entry.weight
            listing.atEnd = room >= 0
            guard listing.atEnd else { return }
            listing.entries.append(entry)
        }
    }
}
