// The difference between two snapshots by paths, for people and scripts.

package import Base
import Client
package import MartletKit
package import Wire

package struct PathChange: Sendable {
    package enum Action: Sendable { case removed, renamed, added, modified }

    package let action: Action
    package let kind: FileKind
    /// The path in the cell; of a removed object, as of the first snapshot.
    package let path: [UInt8]
    /// The former path of a renamed object.
    package let oldPath: [UInt8]?

    /// The changes from `old` to `new`, or to the present state, sorted by path.
    package static func all(
        in volume: VolumeStatus, from old: BarrierNumber, to new: BarrierNumber?,
        _ service: VolumeService, _ progress: ToolProgress
    ) throws(MartletError) -> [PathChange] {
        func changes(_ new: BarrierNumber) throws -> [PathChange] {
            let reader = DifferenceReader(
                fileSystem: service.fileSystem, root: volume.volume.root,
                pair: SnapshotPair(old: old, new: new), progress: progress)
            return try all(reader, from: old, below: volume.path)
        }
        return try describing(volume.path.name) {
            try new.map(changes) ?? service.withTemporarySnapshot(of: volume, changes)
        }
    }

    private static func all(
        _ reader: DifferenceReader, from old: BarrierNumber, below top: [UInt8]
    ) throws -> [PathChange] {
        let difference = try reader.difference()
        let (names, entries) = (difference.names, difference.entries)
        let modified = entries.filter { $0.value.isModified }.map(\.key)
        let olds = try reader.places(
            of: names.filter { $0.old != nil }.map(\.place.parent), in: old,
            known: names.places(of: \.old))
        let news = try reader.places(
            of: names.filter { $0.new != nil }.map(\.place.parent) + modified,
            in: reader.pair.new, known: names.places(of: \.new))
        func path(_ place: NamePlace?, _ places: [InodeID: NamePlace]) -> [UInt8] {
            (place.map(places.way) ?? []).reduce(top) { $0.appending($1) }
        }
        var changes: [PathChange] = []
        func add(_ action: Action, _ inode: InodeID, _ path: [UInt8], from old: [UInt8]? = nil) {
            let kind = entries[inode]?.kind ?? .file
            changes.append(PathChange(action: action, kind: kind, path: path, oldPath: old))
        }
        var removed: [InodeID: [[UInt8]]] = [:]
        for name in names {
            if let inode = name.old { removed[inode, default: []].append(path(name.place, olds)) }
        }
        for name in names {
            guard let inode = name.new else { continue }
            let former = removed[inode]?.popLast()
            add(former == nil ? .added : .renamed, inode, path(name.place, news), from: former)
        }
        for (inode, paths) in removed { for path in paths { add(.removed, inode, path) } }
        for inode in modified { add(.modified, inode, path(news[inode], news)) }
        let order: [Action] = [.removed, .renamed, .added, .modified]
        return changes.sorted {
            $0.path != $1.path
                ? $0.path.lexicographicallyPrecedes($1.path)
                : order.firstIndex(of: $0.action) ?? 0 < order.firstIndex(of: $1.action) ?? 0
        }
    }
}

extension TreeDifference.Entry {
    /// A new name changes only the ctime. Moving data between layers does not even change that.
    fileprivate var isModified: Bool {
        guard let old, let new = new?.attributes else { return false }
        return (old.mode, old.user, old.group, old.size, old.modified)
            != (new.mode, new.user, new.group, new.size, new.modified)
            || old.flags.intersection(.settable) != new.flags.intersection(.settable)
            || hasNewExtendedAttributes || hasNewContent && old.changed != new.changed
    }
}
