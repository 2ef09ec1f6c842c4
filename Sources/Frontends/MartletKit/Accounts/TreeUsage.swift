// The total size of a directory tree and of its subdirectories, from the totals of the masters.
//
// A directory is read only if its subdirectories are wanted, if it has links of files that count
// elsewhere, or if it keeps no totals, as in a snapshot.

package import Base
import Wire

/// A directory with everything below it, or one file. A file with several hard links counts once.
public struct TreeUsage: Sendable {
    package let totals: DirectoryTotals

    /// The sum of the lengths of all objects but directories.
    public var bytes: UInt64 { totals.bytes }
    /// The number of all objects but directories.
    public var files: UInt64 { totals.files }
    /// The number of directories, including the top one.
    public var directories: UInt64 { totals.directories }
    /// The time of the newest change, since 1970-01-01 00:00 UTC.
    public var changed: Duration { .nanoseconds(totals.changed.nanoseconds) }
}

/// The totals of a path, and those of its subdirectories down to a depth.
package struct TreeSurvey {
    package struct Row: Sendable {
        /// The index of an earlier row; nil for the first row, which is the path itself.
        package let parent: Int?
        package let name: [UInt8]
        package fileprivate(set) var totals: DirectoryTotals
    }
    private struct Visit {
        var inode: InodeID
        var name: [UInt8]
        var depth: Int
        /// Nil if they must be summed.
        var totals: DirectoryTotals?
    }
    /// A directory between the top and the one that is being read.
    private struct Level {
        var inode: InodeID
        var name: [UInt8]
        var row: Int?
        /// The files that were added to the row because of their links.
        var linked: Set<InodeID> = []
    }

    package private(set) var rows: [Row] = []
    /// The subdirectories that the caller may not read, relative to the path.
    package private(set) var unreadable: [PathNames] = []

    private let source: any UserSource
    private let depth: Int
    private var isUpgraded = true
    private var waiting: [Visit] = []
    private var way: [Level] = []

    /// With `gathers`, the totals include every call that has returned on any client.
    package init(
        of path: RemotePath, depth: Int = 0, gathers: Bool = true, _ source: any UserSource
    ) throws(FileError) {
        (self.source, self.depth) = (source, depth)
        let top = try source.object(at: path.bytes, followLast: path.meansDirectory)
        if let file = top.asFile {
            rows = [Row(parent: nil, name: [], totals: file)]
            return
        }
        var first = Visit(inode: top.inode, name: [], depth: 0)
        do throws(FileError) {
            if gathers { try source.gather(below: top.inode) }
            let totals = try page(of: top.inode, after: nil).totals
            if !top.inode.isHistorical { first.totals = totals }
        } catch {
            guard error == .notSupported else { throw error }
            isUpgraded = false
        }
        try visit(first)
        while let next = waiting.popLast() {
            do throws(FileError) {
                try visit(next)
            } catch {
                // The directory may have been removed during the walk.
                guard [.notFound, .stale, .accessDenied].contains(error) else { throw error }
                if error == .accessDenied { unreadable.append(way.dropFirst().map(\.name)) }
                if next.depth <= depth, way.last?.row == rows.count - 1 { rows.removeLast() }
            }
        }
    }

    private func page(of directory: InodeID, after cookie: UInt64?) throws(FileError) -> TotalsPage
    {
        guard isUpgraded else { return try source.list(directory) }
        guard case .totals(let page) = try source.ask(.totals(directory, after: cookie)) else {
            throw .io
        }
        return page
    }

    private mutating func visit(_ visit: Visit) throws(FileError) {
        way.removeLast(way.count - visit.depth)
        let isListed = visit.depth <= depth
        if isListed {
            let totals = visit.totals ?? DirectoryTotals()
            rows.append(Row(parent: way.last?.row, name: visit.name, totals: totals))
        }
        way.append(
            Level(inode: visit.inode, name: visit.name, row: isListed ? rows.count - 1 : nil))
        guard visit.depth < depth || visit.totals?.links != 0 else { return }

        var (cookie, below) = (0 as UInt64?, [Visit]())
        while cookie != nil {
            let page = try page(of: visit.inode, after: cookie)
            if visit.totals == nil {
                for row in way.prefix(depth + 1).compactMap(\.row) {
                    rows[row].totals += page.totals
                }
            }
            for link in page.links { add(link) }
            for inner in page.subdirectories {
                if visit.totals != nil, inner.totals == nil {
                    // The totals above it are complete without reading it.
                    if visit.depth < depth {
                        unreadable.append(way.dropFirst().map(\.name) + [inner.name])
                    }
                } else if visit.depth < depth || inner.totals?.links != 0 {
                    below.append(
                        Visit(
                            inode: inner.inode, name: inner.name, depth: visit.depth + 1,
                            totals: inner.totals))
                }
            }
            cookie = page.next
        }
        waiting += below
    }

    /// Adds a file to those rows above the present directory whose totals lack it.
    private mutating func add(_ link: TotalsPage.Link) {
        let counted = link.countedIn.flatMap { inode in way.lastIndex { $0.inode == inode } }
        for level in way.indices.dropFirst(counted.map { $0 + 1 } ?? 0) {
            guard let row = way[level].row else { return }
            if way[level].linked.insert(link.inode).inserted { rows[row].totals += link.totals }
        }
    }
}
