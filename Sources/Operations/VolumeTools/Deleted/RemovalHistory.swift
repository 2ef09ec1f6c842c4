// Groups deleted names into removals, and selects those that a restore brings back (V14).

package import Base
package import MartletKit

package struct RemovalHistory: Sendable {
    package struct Item: Sendable {
        package let entry: DeletedEntry
        package let names: PathNames
        /// Items that were removed together share this number. Numbers begin with 1.
        package fileprivate(set) var removal = 0
        /// A restore of its directory omits the item.
        package fileprivate(set) var isTemporary = false
        fileprivate let kind: TemporaryKind?

        package var attributes: Attributes { entry.file.attributes }
        var isDirectory: Bool { attributes.kind == .directory }
        /// The name of the database whose journal this may be.
        var database: [UInt8]? {
            if case .journal(let name) = kind, attributes.kind == .file, !name.isEmpty {
                name
            } else {
                nil
            }
        }
        fileprivate var databasePath: PathNames? { database.map { names.dropLast() + [$0] } }
    }
    package struct Selection: Sendable {
        package var chosen: [PathNames: Item] = [:]
        /// The paths that have only temporary files.
        package var omitted: [PathNames] = []
        /// The number of kept names that belong to other removals than the last.
        package var earlier = 0
        /// The mtimes that deleted directories had before the last removal.
        var directoryTimes: [InodeID: Timestamp] = [:]
    }

    /// Oldest first.
    package private(set) var items: [Item]

    package init(_ entries: [DeletedEntry]) {
        items = Self.inOrder(entries).map {
            let names = $0.file.path.pathNames
            return Item(entry: $0, names: names, kind: names.last.flatMap(TemporaryKind.init))
        }
        numberRemovals()
        markTemporary()
    }

    /// Sorts by date, because journals reach the log late. Where the date was set back (M23), the
    /// order of the log counts.
    private static func inOrder(_ entries: [DeletedEntry]) -> [DeletedEntry] {
        var (corrections, last) = (0, Timestamp.zero)
        let ranked = entries.sorted { $0.file.key.number < $1.file.key.number }.map { entry in
            if entry.file.time + Limits.clockTolerance < last { corrections += 1 }
            last = entry.file.time
            return (rank: (corrections, last, entry.file.key), entry: entry)
        }
        return ranked.sorted { $0.rank < $1.rank }.map(\.entry)
    }

    /// Rows of log format 3 name no remover. Their removals end with a pause, or with a file
    /// that was created after the previous one was removed.
    private mutating func numberRemovals() {
        struct Identity: Hashable {
            var session: SessionID
            var removal: UInt32?
        }
        var (last, count) = ([Identity: (number: Int, time: Timestamp)](), 0)
        for index in items.indices {
            let (origin, file) = (items[index].entry.origin, items[index].entry.file)
            let identity = Identity(session: origin.session, removal: origin.remover?.removal)
            if let (number, time) = last[identity],
                origin.remover != nil
                    || file.time - time < Remover.pause && file.attributes.born <= time
            {
                items[index].removal = number
            } else {
                count += 1
                items[index].removal = count
            }
            last[identity] = (items[index].removal, file.time)
        }
    }

    private mutating func markTemporary() {
        var firstOrdinary: [Int: Int] = [:]
        var directoryRemovals: [InodeID: Int] = [:]
        var databases: [PathNames: Item] = [:]
        let databasePaths = Set(items.compactMap(\.databasePath))
        for (index, item) in items.enumerated() {
            if item.kind == nil, firstOrdinary[item.removal] == nil {
                firstOrdinary[item.removal] = index
            }
            if item.isDirectory { directoryRemovals[item.attributes.inode] = item.removal }
            if item.attributes.kind == .file, databasePaths.contains(item.names) {
                databases[item.names] = item
            }
        }
        for (index, item) in items.enumerated() where item.kind != nil {
            let (origin, first) = (item.entry.origin, firstOrdinary[item.removal])
            items[index].isTemporary =
                if let path = item.databasePath {
                    databases[path].map { !Self.isJournal(item, of: $0) } ?? origin.isTemporary
                } else if origin.remover == nil {
                    item.kind == .lock && !item.isDirectory
                } else if origin.isTemporary {
                    // In the middle of a tree's removal, the file was a part of that tree.
                    directoryRemovals[item.entry.parent] != item.removal || first ?? index >= index
                } else {
                    // Scripts release their locks with rm or rmdir.
                    item.kind == .lock && item.attributes.size == 0 && first == nil
                }
        }
    }

    /// Whether the database needed the journal when it was removed. Any other journal corrupts it.
    private static func isJournal(_ journal: Item, of database: Item) -> Bool {
        let (origin, removed) = (journal.entry.origin, database.entry.file.time)
        if journal.entry.file.key.number > database.entry.file.key.number {
            return !origin.isTemporary && journal.attributes.born <= removed
        }
        guard journal.removal == database.removal else { return false }
        if origin.remover != nil, !origin.isTemporary { return true }
        // A write-ahead log that is newer than its database has commits that exist nowhere else.
        return journal.entry.file.path.suffix(3).elementsEqual("wal".utf8)
            && journal.attributes.size > 0
            && journal.attributes.modified > database.attributes.modified
    }

    /// The kept journals without which a database would lose commits.
    func journals(of database: Item) -> [Item] {
        items.filter {
            $0.entry.state != .restored && $0.databasePath == database.names
                && Self.isJournal($0, of: database)
        }
    }

    /// The newest item of each path at or below `path`; nil if nothing was removed there. An item
    /// at `path` itself is never omitted.
    package func select(
        at path: PathNames, since: Timestamp = .zero, isLast: Bool, includesTemporary: Bool
    )
        -> Selection?
    {
        func isOrdinary(_ item: Item) -> Bool { !item.isTemporary || item.names == path }
        var found = items.filter {
            $0.entry.isOwn && $0.entry.file.time >= since && $0.names.starts(with: path)
                && ($0.entry.state != .restored
                    || isLast && !($0.isDirectory && $0.entry.origin.isTemporary))
        }
        // Restored items count here, so that a repeated command stays with its removal.
        guard
            let newest = found.last(where: {
                $0.names == path || !$0.isTemporary && !$0.entry.origin.isReplaced
            })
                ?? found.last(where: isOrdinary) ?? found.last
        else { return nil }
        var selection = Selection()
        if isLast {
            selection.earlier = found.count {
                $0.removal != newest.removal && $0.entry.state != .restored && isOrdinary($0)
            }
            found.removeAll { $0.removal != newest.removal }
            for item in found.reversed() where isOrdinary(item) {
                selection.directoryTimes[item.entry.parent] = item.entry.origin.parentModified
            }
        }
        var omitted = Set<PathNames>()
        for item in found where item.entry.state != .restored {
            if includesTemporary || isOrdinary(item) {
                selection.chosen[item.names] = item
            } else {
                omitted.insert(item.names)
            }
        }
        selection.omitted = omitted.filter { selection.chosen[$0] == nil }
        return selection
    }
}
