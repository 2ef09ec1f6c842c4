// Reads a directory tree in rounds of parallel requests, and measures or removes it.

package import Base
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
    private let waiting: SpillList<InodeValue<UInt64>>

    init(below top: InodeID, _ service: VolumeService) throws {
        (fileSystem, waiting) = (service.fileSystem, SpillList(service.spill))
        try waiting.append(InodeValue(top, 0))
    }

    /// The next entries, or nil at the end. A directory comes in an earlier round than its entries.
    func next() throws -> [Entry]? {
        let cursors = try waiting.takeLast(Self.width).map { ($0.id, $0.value) }
        guard !cursors.isEmpty else { return nil }
        let pages = try concurrently(cursors, threads: 8) { [fileSystem] directory, cookie in
            try fileSystem.readDirectory(
                directory, after: cookie, limit: Limits.directoryPage, withAttributes: true)
        }
        var entries: [Entry] = []
        for ((directory, _), page) in zip(cursors, pages) {
            if !page.atEnd, let last = page.entries.last {
                try waiting.append(InodeValue(directory, last.cookie))
            }
            for entry in page.entries {
                let place = NamePlace(parent: directory, name: entry.name)
                let attributes = try entry.attributes ?? fileSystem.attributes(entry.inode)
                entries.append(Entry(place: place, attributes: attributes))
                if entry.kind == .directory { try waiting.append(InodeValue(entry.inode, 0)) }
            }
        }
        return entries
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
            try concurrently(entries) { entry in
                try fileSystem.clearFlags(of: entry.attributes)
                guard entry.attributes.kind != .directory else { return }
                try fileSystem.unlink(entry.place.parent, entry.place.name)
            }
            progress.add(objects: entries.count)
            round += 1
            for entry in entries where entry.attributes.kind == .directory {
                try directories.append(AtDepth(round, entry.place))
            }
        }
        try directories.scanLevels(deepestFirst: true) { (level: [NamePlace]) in
            try concurrently(level) { try fileSystem.removeDirectory($0.parent, $0.name) }
        }
    }
}

extension Attributes {
    var hasHardLinks: Bool { kind != .directory && links > 1 }
}
