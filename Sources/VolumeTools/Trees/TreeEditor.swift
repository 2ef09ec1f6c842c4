// Applies the name changes of a difference to the live tree, which must be in its old state.
//
// All old names go first, and objects that get a new name wait in a staging directory. What remains
// is a part of the new tree, so the new names can be added in any order without a conflict or a
// cycle. Objects that exist in both states keep their inodes.

import Base
import Client

struct TreeEditor {
    /// A live inode, and the volume that contains it.
    struct Object: Sendable {
        var inode: InodeID
        var volume: VolumeID
    }

    private let service: VolumeService
    private let difference: TreeDifference
    private let progress: ToolProgress
    /// The live object for each entry of the difference, once it has one.
    private(set) var live: [InodeID: Object]
    /// The objects in a staging directory, with their places there.
    private var staged: [InodeID: NamePlace] = [:]

    init(_ difference: TreeDifference, _ service: VolumeService, _ progress: ToolProgress) {
        (self.difference, self.service, self.progress) = (difference, service, progress)
        live = difference.entries.compactMapValues { entry in
            entry.old.map { Object(inode: $0.inode, volume: $0.volume) }
        }
    }

    /// Registers a new object that the caller has made in a staging directory.
    mutating func adopt(_ object: Object, as id: InodeID, at place: NamePlace) {
        live[id] = object
        staged[id] = place
    }

    func object(_ id: InodeID) throws(FileError) -> Object {
        guard let object = live[id] else { throw .stale }
        return object
    }

    private func livePlace(_ place: NamePlace) throws(FileError) -> NamePlace {
        NamePlace(parent: try object(place.parent).inode, name: place.name)
    }

    /// Removes the old names, after clearing the flags that would forbid it. `staging` returns the
    /// staging directory of a volume, since no name can move between volumes.
    mutating func detach(staging: (VolumeID) throws -> InodeID) throws {
        progress.begin("removing names")
        let (fileSystem, progress) = (service.fileSystem, progress)
        try concurrently(difference.entries.values.compactMap(\.old).filter(\.isFlagged)) {
            try fileSystem.clearFlags(of: $0)
        }
        let renamed = Set(difference.names.compactMap(\.new))
        var moves: [(from: NamePlace, to: NamePlace?)] = []
        var directories: [(place: NamePlace, depth: Int)] = []
        let oldPlaces = difference.names.places(of: \.old)
        for name in difference.names {
            guard let id = name.old else { continue }
            let place = try livePlace(name.place)
            if renamed.contains(id), staged[id] == nil {
                let parent = try staging(try object(name.place.parent).volume)
                staged[id] = NamePlace(parent: parent, name: Array("moved-\(id)".utf8))
                moves.append((place, staged[id]))
            } else if difference.entries[id]?.kind == .directory {
                directories.append((place, oldPlaces.way(to: name.place).count))
            } else {
                moves.append((place, nil))
            }
        }
        try concurrently(moves) { from, to in
            if let to {
                try fileSystem.rename(from.parent, from.name, to.parent, to.name, flags: .noReplace)
            } else {
                try fileSystem.unlink(from.parent, from.name)
            }
            progress.add(objects: 1)
        }
        for level in directories.grouped(by: \.depth).reversed() {
            try concurrently(level) { place, _ in
                try fileSystem.removeDirectory(place.parent, place.name)
                progress.add(objects: 1)
            }
        }
    }

    /// Adds the new names. New objects that were not adopted are cloned from `source`.
    mutating func attach(cloningFrom source: BarrierNumber?) throws {
        progress.begin("adding names")
        var children = Dictionary(grouping: difference.names.filter { $0.new != nil }) {
            $0.place.parent
        }
        var parents = children.keys.filter { live[$0] != nil }.sorted()
        var links: [(id: InodeID, place: NamePlace)] = []
        while !parents.isEmpty {
            var moves: [(from: NamePlace, to: NamePlace)] = []
            var clones: [(id: InodeID, place: NamePlace, volume: VolumeID)] = []
            var cloned = Set<InodeID>()
            for name in parents.flatMap({ children.removeValue(forKey: $0) ?? [] }) {
                guard let id = name.new else { continue }
                let place = try livePlace(name.place)
                if let from = staged.removeValue(forKey: id) {
                    moves.append((from, place))
                } else if live[id] == nil, cloned.insert(id).inserted {
                    clones.append((id, place, try object(name.place.parent).volume))
                } else {
                    links.append((id, place))
                }
            }
            try concurrently(moves) { [service, progress] from, to in
                try service.fileSystem.rename(
                    from.parent, from.name, to.parent, to.name, flags: .noReplace)
                progress.add(objects: 1)
            }
            for group in clones.grouped(by: \.volume) {
                guard let source else { throw FileError.stale }
                let items = group.map {
                    CloneItem(
                        $0.id.inSnapshot(source), .create, $0.place.parent, name: $0.place.name)
                }
                for (clone, inode) in zip(group, try service.clone(items, progress)) {
                    live[clone.id] = Object(inode: inode, volume: clone.volume)
                }
            }
            parents = clones.map(\.id).filter { children[$0] != nil }
        }
        guard children.isEmpty else { throw FileError.stale }
        try concurrently(try links.map { (try object($0.id).inode, $0.place) }) {
            [service, progress] inode, place in
            _ = try service.fileSystem.link(inode, place.parent, place.name)
            progress.add(objects: 1)
        }
    }
}
