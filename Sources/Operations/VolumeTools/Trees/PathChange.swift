// The difference between two snapshots by paths, for people and scripts.

package import Base
import Glibc
package import MartletKit
package import Wire

package struct PathChange: Equatable, Sendable {
    /// In the order in which the changes of one path are listed.
    package enum Action: UInt8, Sendable { case removed, renamed, added, modified }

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
    ) throws(MartletError) -> SpillList<PathChange> {
        func changes(_ new: BarrierNumber) throws -> SpillList<PathChange> {
            let reader = DifferenceReader(
                service: service, root: volume.volume.root,
                pair: SnapshotPair(old: old, new: new), progress: progress)
            return try PathResolver(reader, from: old, below: volume.path).resolve()
        }
        return try describing(volume.path.name) {
            let all = try new.map(changes) ?? service.withTemporarySnapshot(of: volume, changes)
            progress.begin("sorting")
            progress.add(objects: all.count)
            return try all.sorted { $0.precedes($1) }
        }
    }

    private func precedes(_ other: PathChange) -> Bool {
        let order = memcmp(path, other.path, min(path.count, other.path.count))
        guard order == 0 else { return order < 0 }
        return (path.count, action.rawValue) < (other.path.count, other.action.rawValue)
    }
}

extension PathChange: Spillable {
    package var heapBytes: Int { path.heapBytes + (oldPath?.heapBytes ?? 0) }

    package func encode(into writer: inout ByteWriter) {
        writer.write(action.rawValue)
        writer.write(kind.rawValue)
        writer.writeBytes(path)
        writer.writeBytes(oldPath ?? [])
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        action = try reader.readCase("action")
        kind = try FileKind(from: &reader)
        path = Array(try reader.readBytes(bound: reader.remaining))
        let former = try reader.readBytes(bound: reader.remaining)
        oldPath = former.isEmpty ? nil : Array(former)
    }
}

/// Turns the changes of names and objects into unsorted changes of paths.
private final class PathResolver {
    private let difference: TreeDifference
    private let progress: ToolProgress
    private let top: [UInt8]
    /// The objects that lose a name, and those that gain one.
    private let detached: SpillTable<NamePlace>
    private let attached: SpillTable<NamePlace>
    private let modified: SpillList<InodeID>
    /// The names of the modified files that have several.
    private let links: SpillList<InodeValue<NamePlace>>
    private var olds: Ancestry
    private var news: Ancestry
    private let changes: SpillList<PathChange>

    init(_ reader: DifferenceReader, from old: BarrierNumber, below top: [UInt8]) throws {
        let (difference, space) = (try reader.difference(), reader.service.spill)
        reader.progress.begin("resolving paths")
        let (inOld, inNew) = (SpillTable<Bool>(space), SpillTable<Bool>(space))
        let (modified, linked) = (SpillList<InodeID>(space), SpillTable<Bool>(space))
        try difference.names.scan { name in
            if name.old != nil { try inOld.insert(name.place.parent, true) }
            if name.new != nil { try inNew.insert(name.place.parent, true) }
        }
        let listsAllNames = try reader.service.isUpgraded()
        try difference.entries.scan { row in
            guard row.value.isModified else { return }
            try modified.append(row.id)
            try inNew.insert(row.id, true)
            if row.value.hasHardLinks, listsAllNames { try linked.insert(row.id, true) }
        }
        let links = SpillList<InodeValue<NamePlace>>(space)
        try reader.scanNames(of: linked) { id, place in
            try links.append(InodeValue(id, place))
            try inNew.insert(place.parent, true)
        }
        self.links = links
        (self.difference, self.top, self.modified) = (difference, top, modified)
        (progress, changes) = (reader.progress, SpillList(space))
        detached = try difference.places(of: \.old)
        attached = try difference.places(of: \.new)
        olds = try reader.ancestry(of: inOld, in: old, known: detached)
        news = try reader.ancestry(of: inNew, in: reader.pair.new, known: attached)
    }

    func resolve() throws -> SpillList<PathChange> {
        let sources = SpillList<InodeValue<NamePlace>>(difference.space)
        let targets = SpillList<InodeValue<NamePlace>>(difference.space)
        try difference.names.scan { name in
            if let id = name.old, try attached.contains(id) {
                try sources.append(InodeValue(id, name.place))
            } else if let id = name.old {
                try add(.removed, id, path(name.place, &olds))
            }
            if let id = name.new, try detached.contains(id) {
                try targets.append(InodeValue(id, name.place))
            } else if let id = name.new {
                try add(.added, id, path(name.place, &news))
            }
        }
        try addRenames(from: sources, to: targets)
        try modified.scan { id in
            let place = try news.places[id]
            try add(.modified, id, place.map { try path($0, &news) } ?? top)
        }
        try links.scan { link in
            guard try news.places[link.id] != link.value else { return }
            try add(.modified, link.id, path(link.value, &news))
        }
        return changes
    }

    /// Pairs the first new name of each object with its last old one, and so on. Both lists have
    /// the same objects.
    private func addRenames(
        from sources: SpillList<InodeValue<NamePlace>>, to targets: SpillList<InodeValue<NamePlace>>
    ) throws {
        let nextSource = try sources.sorted { $0.id < $1.id }.reader()
        let nextTarget = try targets.sorted { $0.id < $1.id }.reader()
        var (source, target) = (try nextSource(), try nextTarget())
        while let id = source?.id {
            var places: [NamePlace] = []
            while let name = source, name.id == id {
                places.append(name.value)
                source = try nextSource()
            }
            while let name = target, name.id == id {
                let former = try places.popLast().map { try path($0, &olds) }
                try add(
                    former == nil ? .added : .renamed, id, path(name.value, &news), from: former)
                target = try nextTarget()
            }
            for place in places { try add(.removed, id, path(place, &olds)) }
        }
    }

    private func path(_ place: NamePlace, _ side: inout Ancestry) throws -> [UInt8] {
        try side.way(to: place.parent).reduce(top) { $0.appending($1) }.appending(place.name)
    }

    private func add(
        _ action: PathChange.Action, _ id: InodeID, _ path: [UInt8], from old: [UInt8]? = nil
    ) throws {
        try progress.check()
        progress.add(objects: 1)
        let kind = try difference.entries[id]?.kind ?? .file
        try changes.append(PathChange(action: action, kind: kind, path: path, oldPath: old))
    }
}

extension TreeDifference.Entry {
    fileprivate var hasHardLinks: Bool { kind != .directory && new?.attributes.links ?? 0 > 1 }

    /// A new name changes only the ctime. Moving data between layers does not even change that.
    fileprivate var isModified: Bool {
        guard let old, let new = new?.attributes else { return false }
        return (old.mode, old.user, old.group, old.size, old.modified)
            != (new.mode, new.user, new.group, new.size, new.modified)
            || old.flags.intersection(.settable) != new.flags.intersection(.settable)
            || hasNewExtendedAttributes || hasNewContent && old.changed != new.changed
    }
}
