// Reads a directory tree in rounds of parallel requests, and measures or removes it.

import Base
import Client
import Wire

struct TreeWalk {
    struct Entry: Sendable {
        var place: NamePlace
        var attributes: Attributes
    }
    /// The directories that are read in one round.
    private static let width = 128

    private let fileSystem: FileSystem
    /// The directories whose entries after the cookie are unread.
    private var waiting: [(directory: InodeID, cookie: UInt64)]

    init(below top: InodeID, _ fileSystem: FileSystem) {
        (self.fileSystem, waiting) = (fileSystem, [(top, 0)])
    }

    /// The next entries, or nil at the end. A directory comes in an earlier round than its entries.
    mutating func next() throws -> [Entry]? {
        let cursors = Array(waiting.suffix(Self.width))
        guard !cursors.isEmpty else { return nil }
        waiting.removeLast(cursors.count)
        let pages = try concurrently(cursors, threads: 8) { [fileSystem] directory, cookie in
            try fileSystem.readDirectory(
                directory, after: cookie, limit: Limits.directoryPage, withAttributes: true)
        }
        var entries: [Entry] = []
        for ((directory, _), page) in zip(cursors, pages) {
            if !page.atEnd, let last = page.entries.last {
                waiting.append((directory, last.cookie))
            }
            for entry in page.entries {
                let place = NamePlace(parent: directory, name: entry.name)
                let attributes = try entry.attributes ?? fileSystem.attributes(entry.inode)
                entries.append(Entry(place: place, attributes: attributes))
                if entry.kind == .directory { waiting.append((entry.inode, 0)) }
            }
        }
        return entries
    }
}

extension FileSystem {
    /// What a directory and its content count against a quota. `check` sees every entry.
    func usage(
        ofTree top: InodeID, _ progress: ToolProgress,
        check: (Attributes) throws -> Void = { _ in }
    ) throws -> VolumeUsage {
        progress.begin("measuring")
        var walk = TreeWalk(below: top, self)
        var (sum, linked) = (VolumeUsage(files: 1), Set<InodeID>())
        while let entries = try walk.next() {
            try progress.check()
            for object in entries.map(\.attributes)
            where !object.hasHardLinks || linked.insert(object.inode).inserted {
                try check(object)
                sum = sum + object.usage
            }
            progress.add(objects: entries.count)
        }
        return sum
    }

    /// Removes a staging directory with its content, if it exists.
    func removeStaging(_ place: NamePlace) throws {
        guard let top = try find(place.name, in: place.parent) else { return }
        var (walk, rounds) = (TreeWalk(below: top.inode, self), [[place]])
        while let entries = try walk.next() {
            try concurrently(entries) { entry in
                try self.clearFlags(of: entry.attributes)
                guard entry.attributes.kind != .directory else { return }
                try self.unlink(entry.place.parent, entry.place.name)
            }
            rounds.append(entries.filter { $0.attributes.kind == .directory }.map(\.place))
        }
        for directories in rounds.reversed() {
            try concurrently(directories) { try self.removeDirectory($0.parent, $0.name) }
        }
    }
}

extension Attributes {
    var usage: VolumeUsage { VolumeUsage(bytes: kind == .file ? size : 0, files: 1) }
    var hasHardLinks: Bool { kind != .directory && links > 1 }
}
