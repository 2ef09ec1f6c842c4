// Clones a file or a directory tree from a snapshot. The clone shares all data with its source.
//
// A tree is built under a temporary name and then renamed, so the target is complete or absent.
// The memory is proportional to the number of directories and of files with hard links.

import Base
import Client
package import MartletKit
import Platform
import Wire

package struct TreeClone {
    package struct Summary: Sendable {
        package fileprivate(set) var files = 0
        package fileprivate(set) var directories = 0
        package fileprivate(set) var bytes: UInt64 = 0
    }
    /// A directory whose entries after `cookie` are still to be cloned.
    private struct Cursor: Sendable {
        var source: InodeID
        var target: InodeID
        var cookie: UInt64 = 0
    }
    /// The directories that are read in one round.
    private static let width = 128

    private let service: VolumeService
    private let progress: ToolProgress
    private var summary = Summary()
    private var waiting: [Cursor] = []
    /// Parents precede their children.
    private var directories: [CloneItem] = []
    /// The objects that are immutable or append-only.
    private var flagged: [CloneItem] = []
    /// The clones of files with several names.
    private var linked: [InodeID: InodeID] = [:]

    private init(_ service: VolumeService, _ progress: ToolProgress) {
        (self.service, self.progress) = (service, progress)
    }

    /// A live source is cloned from a temporary snapshot of its volume.
    package static func clone(
        _ source: RemotePath, to target: RemotePath, _ service: VolumeService,
        _ progress: ToolProgress
    ) throws(MartletError) -> Summary {
        let found = try service.resolve(source)
        let place = try freePlace(target, service)
        var clone = TreeClone(service, progress)
        let what = "cannot clone \(source.text) to \(target.text)"
        if found.inode.isSnapshotList {
            throw MartletError(.usage, "\(what): name one of the snapshots in it")
        }
        if found.inode.isHistorical {
            return try describing(what) { try clone.run(found.inode, to: place) }
        }
        guard service.fileSystem.ownKey == nil else {
            throw MartletError(
                .denied, "\(what): a client key can clone only from a path in a snapshot")
        }
        guard let volume = try service.status(of: found.volume) else {
            throw MartletError(
                .failed, "\(what): the source must be in a volume (martlet volume create)")
        }
        return try describing(what) {
            try service.withTemporarySnapshot(of: volume) {
                try clone.run(found.inode.inSnapshot($0), to: place)
            }
        }
    }

    private static func freePlace(_ target: RemotePath, _ service: VolumeService)
        throws(MartletError) -> NamePlace
    {
        let parent = try service.resolve(RemotePath(names: target.names.dropLast()))
        try attempt(target.text) { () throws(FileError) in
            guard parent.kind == .directory else { throw .notDirectory }
            if parent.inode.isHistorical { throw .readOnly }
            guard !target.names.isEmpty,
                try service.fileSystem.find(target.name, in: parent.inode) == nil
            else { throw .exists }
        }
        return NamePlace(parent: parent.inode, name: target.name)
    }

    private mutating func run(_ source: InodeID, to place: NamePlace) throws -> Summary {
        progress.begin("cloning")
        let fileSystem = service.fileSystem
        let top = try fileSystem.attributes(source)
        guard top.kind == .directory else {
            try create([(top, place)])
            try service.clone(flagged, progress)
            return summary
        }
        let name = Array(".martlet-clone-\(String(Host.random(), radix: 16))".utf8)
        try create([(top, NamePlace(parent: place.parent, name: name))])
        do {
            while !waiting.isEmpty { try cloneRound() }
            // Their mtimes changed when their entries were created.
            let skipped = Set(flagged.map(\.target))
            try service.clone(directories.filter { !skipped.contains($0.target) }, ToolProgress())
            try fileSystem.rename(place.parent, name, place.parent, place.name, flags: .noReplace)
        } catch {
            discard(NamePlace(parent: place.parent, name: name))
            throw error
        }
        // The flags would have prevented the rename and the cleanup.
        try service.clone(flagged, ToolProgress())
        return summary
    }

    /// Clones the next page of several directories.
    private mutating func cloneRound() throws {
        try progress.check()
        let fileSystem = service.fileSystem
        let cursors = Array(waiting.suffix(Self.width))
        waiting.removeLast(cursors.count)
        let pages = try concurrently(cursors, threads: 8) { cursor in
            try fileSystem.readDirectory(
                cursor.source, after: cursor.cookie, limit: Limits.directoryPage,
                withAttributes: true)
        }
        var objects: [(source: Attributes, place: NamePlace)] = []
        var links: [(source: InodeID, place: NamePlace)] = []
        var fresh = Set<InodeID>()
        for (var cursor, page) in zip(cursors, pages) {
            for entry in page.entries {
                let source = try entry.attributes ?? fileSystem.attributes(entry.inode)
                let place = NamePlace(parent: cursor.target, name: entry.name)
                if source.kind != .directory, source.links > 1,
                    linked[source.inode] != nil || !fresh.insert(source.inode).inserted
                {
                    links.append((source.inode, place))
                } else {
                    objects.append((source, place))
                }
            }
            guard !page.atEnd, let last = page.entries.last else { continue }
            cursor.cookie = last.cookie
            waiting.append(cursor)
        }
        try create(objects)
        try concurrently(links) { [linked] source, place in
            guard let inode = linked[source] else { throw FileError.stale }
            _ = try fileSystem.link(inode, place.parent, place.name)
        }
    }

    private mutating func create(_ objects: [(source: Attributes, place: NamePlace)]) throws {
        let items = objects.map {
            CloneItem($0.source.inode, .create, $0.place.parent, name: $0.place.name)
        }
        for ((source, _), inode) in zip(objects, try service.clone(items, progress)) {
            let attributes = CloneItem(source.inode, .copyAttributes, inode)
            if source.isFlagged { flagged.append(attributes) }
            if source.kind == .directory {
                directories.append(attributes)
                waiting.append(Cursor(source: source.inode, target: inode))
                summary.directories += 1
            } else {
                if source.links > 1 { linked[source.inode] = inode }
                summary.files += 1
                if source.kind == .file { summary.bytes += source.size }
            }
        }
    }

    /// Removes an unfinished tree. Directories of a failed round are not listed, but are empty.
    private func discard(_ top: NamePlace) {
        progress.begin("removing the unfinished clone")
        do {
            for directory in directories.reversed() {
                try service.fileSystem.removeEntries(of: directory.target)
                progress.add(objects: 1)
            }
            try service.fileSystem.removeDirectory(top.parent, top.name)
        } catch {
            Warnings.report("the unfinished clone remains as \(top.name.name): \(error)")
        }
    }
}
