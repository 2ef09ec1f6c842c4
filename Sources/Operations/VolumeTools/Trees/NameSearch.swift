// Finds the names that inodes have in a snapshot.
//
// The leader has no index from inodes to names, so each query scans the directories of its inodes.
// A directory that has been scanned `scanLimit` times is listed instead. The work is therefore
// linear in its size, however many of its inodes are wanted.

package import Base

package struct NameSearch {
    /// Returns one name for each inode.
    package typealias Query = ([InodeID]) throws -> [NamePlace]
    /// Passes all entries of a directory.
    package typealias Listing = (InodeID, (InodeID, NamePlace) throws -> Void) throws -> Void

    /// A listing costs roughly as much as this many scans.
    package static let scanLimit: UInt64 = 32

    private let root: InodeID
    /// The most inodes in one query.
    private let page: Int
    private let progress: ToolProgress
    private let query: Query
    private let list: Listing

    package init(
        below root: InodeID, page: Int, _ progress: ToolProgress, query: @escaping Query,
        list: @escaping Listing
    ) {
        (self.root, self.page, self.progress) = (root, page, progress)
        self.query = query
        self.list = list
    }

    /// One name for each of the inodes and for the directories between them and the root. `known`
    /// has names that need no request.
    package func places(of inodes: SpillTable<Bool>, known: SpillTable<NamePlace>) throws
        -> SpillTable<NamePlace>
    {
        let found = SpillTable<NamePlace>(inodes.space)
        var level = inodes
        while level.count > 0 { level = try search(level, known: known, into: found) }
        return found
    }

    /// Returns the directories of the names that it has added.
    private func search(
        _ inodes: SpillTable<Bool>, known: SpillTable<NamePlace>, into found: SpillTable<NamePlace>
    ) throws -> SpillTable<Bool> {
        let (parents, scans) = (SpillTable<Bool>(inodes.space), SpillTable<UInt64>(inodes.space))
        func add(_ inode: InodeID, _ place: NamePlace) throws {
            if try found.insert(inode, place) { try parents.insert(place.parent, true) }
        }
        func ask(_ batch: [InodeID]) throws {
            let places = try query(batch)
            for (inode, place) in zip(batch, places) { try add(inode, place) }
            for directory in Set(places.map(\.parent)).sorted() {
                let count = try (scans[directory] ?? 0) + 1
                try scans.set(directory, count)
                guard count == Self.scanLimit else { continue }
                try list(directory) { inode, place in
                    if try inodes.contains(inode) { try add(inode, known[inode] ?? place) }
                }
            }
        }
        var wanted: [InodeID] = []
        try inodes.scan { row in
            try progress.check()
            guard row.id != root, try !found.contains(row.id) else { return }
            if let place = try known[row.id] { return try add(row.id, place) }
            wanted.append(row.id)
            if wanted.count == page { try ask(exchange(&wanted, with: [])) }
        }
        if !wanted.isEmpty { try ask(wanted) }
        return parents
    }
}
