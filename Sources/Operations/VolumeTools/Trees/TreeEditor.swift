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
        /// Its name in a staging directory, while it waits there.
        var staged: NamePlace?
    }

    private let service: VolumeService
    private let difference: TreeDifference
    private let progress: ToolProgress
    /// The objects that are new or have been staged. The difference describes all others.
    private let objects: SpillTable<Object>

    init(_ difference: TreeDifference, _ service: VolumeService, _ progress: ToolProgress) {
        (self.difference, self.service, self.progress) = (difference, service, progress)
        objects = SpillTable(service.spill)
    }

    /// Registers a new object that the caller has made in a staging directory.
    func adopt(_ object: Object, as id: InodeID) throws { try objects.set(id, object) }

    private func find(_ id: InodeID) throws -> Object? {
        if let object = try objects[id] { return object }
        guard let old = try difference.entries[id]?.old else { return nil }
        return Object(inode: old.inode, volume: old.volume)
    }

    func object(_ id: InodeID) throws -> Object {
        guard let object = try find(id) else { throw FileError.stale }
        return object
    }

    private func livePlace(_ place: NamePlace) throws -> NamePlace {
        NamePlace(parent: try object(place.parent).inode, name: place.name)
    }

    /// Applies the name changes. Each volume in which an object moves gets a temporary staging
    /// directory in its root. Returns those roots, whose attributes the caller must restore.
    func run(stagingAs name: [UInt8], in roots: [VolumeID: InodeID], cloningFrom source: Source?)
        throws -> [InodeID]
    {
        let fileSystem = service.fileSystem
        var stagings: [VolumeID: (root: InodeID, inode: InodeID)] = [:]
        try detach { volume in
            if let made = stagings[volume] { return made.inode }
            guard let root = roots[volume] else { throw FileError.stale }
            try service.clearFlags(of: [fileSystem.attributes(root)])
            let made = try fileSystem.makeNode(
                root, name, kind: .directory, mode: 0o700, user: 0, group: 0, device: 0)
            stagings[volume] = (root, made.inode)
            return made.inode
        }
        try attach(cloningFrom: source)
        let used = stagings.ordered.map(\.value.root)
        for root in used { try fileSystem.removeDirectory(root, name) }
        return used
    }

    /// Removes the old names, after clearing the flags that would forbid it. `staging` returns the
    /// staging directory of a volume, since no name can move between volumes.
    private func detach(staging: (VolumeID) throws -> InodeID) throws {
        progress.begin("removing names")
        let renamed = try difference.places(of: \.new)
        try difference.entries.scanBatches { rows in
            try service.clearFlags(of: rows.compactMap { $0.value.old })
        }
        let directories = SpillTable<NamePlace>(service.spill)
        try difference.names.scanBatches { names in
            var moves: [(from: NamePlace, to: NamePlace?)] = []
            for name in names {
                guard let id = name.old else { continue }
                if try renamed.contains(id), try !objects.contains(id) {
                    let parent = try staging(try object(name.place.parent).volume)
                    var moved = try object(id)
                    moved.staged = NamePlace(parent: parent, name: Array("moved-\(id)".utf8))
                    try objects.set(id, moved)
                    moves.append((try livePlace(name.place), moved.staged))
                } else if try difference.entries[id]?.kind == .directory {
                    try directories.set(id, name.place)
                } else {
                    moves.append((try livePlace(name.place), nil))
                }
            }
            try move(moves)
        }
        let levels = SpillList<AtDepth<NamePlace>>(service.spill)
        let ancestry = Ancestry(directories)
        try directories.scan {
            try levels.append(AtDepth(ancestry.depth(of: $0.value), livePlace($0.value)))
        }
        try levels.scanLevels(deepestFirst: true) { (level: [NamePlace]) in
            try service.apply(level.map { .removeDirectory(at: $0) }, progress)
        }
    }

    /// Renames each name, or unlinks it if it has no target.
    private func move(_ moves: [(from: NamePlace, to: NamePlace?)]) throws {
        let changes = moves.map { from, to -> Change in
            guard let to else { return .unlink(at: from) }
            return .rename(
                parent: from.parent, name: from.name, newParent: to.parent, newName: to.name,
                flags: .noReplace)
        }
        try service.apply(changes, progress)
    }

    /// Finds the object in a snapshot from which a new object is cloned.
    typealias Source = (InodeID) throws -> InodeID?

    /// Adds the new names. New objects that were not adopted are cloned from `source`.
    private func attach(cloningFrom source: Source?) throws {
        progress.begin("adding names")
        // A directory that has yet to be cloned must precede its entries.
        let missing = SpillTable<NamePlace>(service.spill)
        if source != nil {
            try difference.names.scan { name in
                guard let id = name.new, let entry = try difference.entries[id] else { return }
                if entry.old == nil, entry.kind == .directory { try missing.set(id, name.place) }
            }
        }
        guard missing.count > 0 else {
            return try difference.names.scanBatches { try attach($0, source) }
        }
        let levels = SpillList<AtDepth<NameChange>>(service.spill)
        let ancestry = Ancestry(missing)
        try difference.names.scan {
            if $0.new != nil { try levels.append(AtDepth(ancestry.depth(of: $0.place), $0)) }
        }
        try levels.scanLevels { (level: [NameChange]) in try attach(level, source) }
    }

    /// Adds names whose directories exist.
    private func attach(_ names: [NameChange], _ source: Source?) throws {
        var moves: [(from: NamePlace, to: NamePlace?)] = []
        var clones: [(id: InodeID, place: NamePlace, volume: VolumeID)] = []
        var links: [(id: InodeID, place: NamePlace)] = []
        var cloned = Set<InodeID>()
        for name in names {
            guard let id = name.new else { continue }
            let (parent, found) = (try object(name.place.parent), try find(id))
            let place = NamePlace(parent: parent.inode, name: name.place.name)
            if let found, let from = found.staged {
                try objects.set(id, Object(inode: found.inode, volume: found.volume))
                moves.append((from, place))
            } else if found == nil, cloned.insert(id).inserted {
                clones.append((id, place, parent.volume))
            } else {
                links.append((id, place))
            }
        }
        try move(moves)
        for group in clones.grouped(by: \.volume) {
            let items = try group.map {
                guard let original = try source?($0.id) else { throw FileError.stale }
                return CloneItem(original, .create, $0.place.parent, name: $0.place.name)
            }
            for (clone, inode) in zip(group, try service.clone(items, progress)) {
                try objects.set(clone.id, Object(inode: inode, volume: clone.volume))
            }
        }
        try service.apply(links.map { .link(try object($0.id).inode, at: $0.place) }, progress)
    }
}

extension TreeEditor.Object: Spillable {
    var heapBytes: Int { staged?.heapBytes ?? 0 }
    func encode(into writer: inout ByteWriter) { writer.put(inode, volume, staged) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            inode: reader.get(), volume: reader.get(),
            staged: reader.readOptional(NamePlace.init(from:)))
    }
}
