// Reads a directory tree in rounds of batched requests, and measures or removes it.

package import Base
import Client
import ClientSessions
import Wire

package struct TreeWalk {
    package struct Entry: Sendable {
        package var place: NamePlace
        package var attributes: Attributes
    }
    /// The directories that are read in one round.
    private static let width = 128

    private let fileSystem: FileSystem
    /// The directories whose entries after the cookie are unread.
    private let waiting: SpillList<InodeValue<UInt64>>

    package init(below top: InodeID, _ service: VolumeService) throws {
        (fileSystem, waiting) = (service.fileSystem, SpillList(service.spill))
        try waiting.append(InodeValue(top, 0))
    }

    /// The next entries, or nil at the end. A directory comes in an earlier round than its entries.
    /// `didFinish` receives each directory that has no further entries.
    package func next(didFinish: (InodeID) -> Void = { _ in }) throws -> [Entry]? {
        let cursors = try waiting.takeLast(Self.width)
        guard !cursors.isEmpty else { return nil }
        let limit = UInt32(Limits.directoryPage)
        let pages = try fileSystem.askTogether(
            cursors.map {
                Query.readDirectory($0.id, after: $0.value, limit: limit, withAttributes: true)
            })
        var listed: [(directory: InodeID, entry: DirectoryEntry)] = []
        for (cursor, result) in zip(cursors, pages) {
            let page = try Self.unlessRemoved(cursor.id, result)
            listed += page?.entries.map { (cursor.id, $0) } ?? []
            if let page, !page.atEnd, let last = page.entries.last {
                try waiting.append(InodeValue(cursor.id, last.cookie))
            } else {
                didFinish(cursor.id)
            }
        }
        // A page lacks the attributes of objects that are delegated to other clients.
        let missing = listed.filter { $0.entry.attributes == nil }
        var recalled = try fileSystem.askTogether(missing.map { Query.attributes($0.entry.inode) })[
            ...]
        return try listed.compactMap { directory, entry -> Entry? in
            let found =
                try entry.attributes ?? Self.unlessRemoved(entry.inode, recalled.removeFirst())
            guard let found else { return nil }
            if entry.kind == .directory { try waiting.append(InodeValue(entry.inode, 0)) }
            return Entry(place: NamePlace(parent: directory, name: entry.name), attributes: found)
        }
    }

    /// Nil if a live object has been removed since it was listed.
    private static func unlessRemoved<Value>(_ inode: InodeID, _ result: Result<Value, FileError>)
        throws -> Value?
    {
        if case .failure(.stale) = result, !inode.isHistorical { return nil }
        return try result.get()
    }
}

extension VolumeService {
    /// What a directory and its content count against a quota. `check` sees every entry.
    func usage(
        ofTree top: InodeID, _ progress: ToolProgress,
        check: (Attributes) throws -> Void = { _ in }
    ) throws -> VolumeUsage {
        progress.begin("measuring")
        let walk = try TreeWalk(below: top, self)
        let linked = SpillTable<Bool>(spill)
        var sum = VolumeUsage(files: 1)
        while let entries = try walk.next() {
            try progress.check()
            for object in entries.map(\.attributes)
            where try !object.hasHardLinks || linked.insert(object.inode, true) {
                try check(object)
                sum = sum + object.usage
            }
            progress.add(objects: entries.count)
        }
        return sum
    }

    /// Removes a staging directory with its content, if it exists.
    func removeStaging(_ place: NamePlace) throws {
        guard let top = try fileSystem.find(place.name, in: place.parent) else { return }
        try empty(top.inode, ToolProgress())
        try fileSystem.removeDirectory(place.parent, place.name)
    }

    /// Removes the content of a directory, including immutable and append-only objects.
    package func empty(_ top: InodeID, _ progress: ToolProgress) throws {
        let walk = try TreeWalk(below: top, self)
        let directories = SpillList<AtDepth<NamePlace>>(spill)
        var round = 0
        while let entries = try walk.next() {
            try progress.check()
            try clearFlags(of: entries.map(\.attributes))
            try apply(
                entries.filter { $0.attributes.kind != .directory }.map { .unlink(at: $0.place) })
            progress.add(objects: entries.count)
            round += 1
            for entry in entries where entry.attributes.kind == .directory {
                try directories.append(AtDepth(round, entry.place))
            }
        }
        try directories.scanLevels(deepestFirst: true) { (level: [NamePlace]) in
            try apply(level.map { .removeDirectory(at: $0) })
        }
    }
}

extension Attributes {
    var hasHardLinks: Bool { kind != .directory && links > 1 }
}
