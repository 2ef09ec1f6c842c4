// A directory or a file that is restored by itself, from a snapshot of any volume around it.
//
// The masters compare only whole volumes, so both states of the part are listed and compared here.
// The work follows the size of the part.
//
// Invariant: the difference changes nothing outside the part. An object that has left the part
// returns as a clone, and so does a changed file with a hard link outside it.

package import Base
import Client
package import MartletKit
package import Wire

package struct TreePart {
    /// Where the restore takes place.
    enum Place {
        /// A directory keeps its inode, and takes the entries and attributes of the old one.
        case directory(InodeID)
        /// Any other object is replaced under its name.
        case name(NamePlace, present: InodeID?)
    }
    struct Comparison {
        let difference: TreeDifference
        /// What the restore adds to the usage of its volume, and what it removes.
        var added = VolumeUsage.zero
        var removed = VolumeUsage.zero
    }

    /// The innermost volume that contains the part.
    package let volume: VolumeStatus
    package let snapshot: VolumeSnapshot
    let place: Place
    /// The top of the part in the snapshot.
    private let old: InodeID

    /// The directory in which the restore begins.
    var directory: InodeID {
        switch place {
        case .directory(let inode): inode
        case .name(let place, _): place.parent
        }
    }
    /// Whether the part is a volume, and the snapshot one of its own.
    package var isWholeVolume: Bool {
        guard case .directory(volume.volume.root) = place else { return false }
        return snapshot.volume == volume.volume.id
    }

    /// Finds the part as its directory of snapshots shows it.
    package init(_ path: RemotePath, in name: String, _ service: VolumeService) throws {
        let trail = try service.trail(path, mayEndInLink: true)
        let directories = trail.prefix { $0.kind == .directory }
        let present = trail.dropFirst(path.names.count).first
        guard let home = directories.last, directories.count >= path.names.count else {
            let parent = RemotePath(names: path.names.dropLast())
            throw MartletError(
                .notFound, "the directory \(parent.text) does not exist; restore it instead")
        }
        place =
            present?.kind == .directory
            ? .directory(home.inode)
            : .name(.init(parent: home.inode, name: path.name), present: present?.inode)
        guard !home.inode.isHistorical else {
            throw MartletError(.usage, "\(path.text) is in a snapshot; name the path to restore")
        }
        let chain = try service.chain(of: home.volume)
        guard let innermost = chain.first else {
            throw MartletError(
                .notFound,
                "\(path.text) is not in a volume, so it has no snapshots (martlet volume create)")
        }
        volume = innermost
        snapshot = try service.snapshot(name, of: innermost, or: Array(chain.dropFirst()))
        guard let found = try Self.find(path, along: directories, in: snapshot, service) else {
            throw MartletError(.notFound, "\(path.text) did not exist in snapshot '\(name)'")
        }
        // Nothing would change, and the user may mean the link's target.
        if present?.kind == .symlink, present?.inode == found {
            throw MartletError(symbolicLink: path.text)
        }
        old = found
        if case .directory = place,
            try service.fileSystem.attributes(found.inSnapshot(snapshot.id)).kind != .directory
        {
            throw MartletError(
                .refusedAsUnsafe,
                "\(path.text) is a directory, but was none in snapshot '\(name)'; rename it first")
        }
    }

    /// Follows the path down from its last directory that the snapshot has.
    private static func find(
        _ path: RemotePath, along directories: some Sequence<Attributes>,
        in snapshot: VolumeSnapshot, _ service: VolumeService
    ) throws -> InodeID? {
        for (depth, live) in directories.enumerated().reversed()
        where try service.snapshot(snapshot, has: live.inode) {
            return try reader(of: live.inode, in: snapshot.id, service, ToolProgress())
                .inodes(at: [Array(path.names.dropFirst(depth))]).first
        }
        return nil
    }

    private static func reader(
        of top: InodeID, in snapshot: BarrierNumber, _ service: VolumeService,
        _ progress: ToolProgress
    ) -> DifferenceReader {
        DifferenceReader(
            service: service, root: top, pair: SnapshotPair(old: nil, new: snapshot),
            progress: progress)
    }

    // MARK: Comparing

    /// The number under which the difference names an object of the present state that is not the
    /// one with the same inode in the snapshot.
    static func distinct(_ inode: InodeID, in present: BarrierNumber) -> InodeID {
        inode.inSnapshot(present)
    }

    /// The changes from a snapshot of the present state to the part's own.
    func compare(with present: BarrierNumber, _ service: VolumeService, _ progress: ToolProgress)
        throws -> Comparison
    {
        func list(_ top: InodeID?, in snapshot: BarrierNumber) throws -> TreeDifference {
            guard let top else { return TreeDifference(root: old, names: SpillList(service.spill)) }
            return try Self.reader(of: top, in: snapshot, service, progress).difference()
        }
        let (then, now): (TreeDifference, TreeDifference)
        then = try list(old, in: snapshot.id)
        switch place {
        case .directory(let top): now = try list(top, in: present)
        case .name(let place, let top):
            now = try list(top, in: present)
            let anchor = NamePlace(
                parent: Self.distinct(place.parent, in: present), name: place.name)
            try then.names.append(NameChange(anchor, old: nil, new: old))
            if let top { try now.names.append(NameChange(anchor, old: nil, new: top)) }
        }
        var result = Comparison(
            difference: TreeDifference(root: old, names: SpillList(service.spill)))
        let keys = try match(now, with: then, in: present, into: &result)
        try compareNames(now, then, keys, into: result.difference)
        return result
    }

    /// Adds the entries of the objects that differ. Returns the numbers under which the difference
    /// names those present objects that do not keep their own.
    private func match(
        _ now: TreeDifference, with then: TreeDifference, in present: BarrierNumber,
        into result: inout Comparison
    ) throws -> SpillTable<InodeID> {
        let (links, keys) = (SpillTable<UInt64>(now.space), SpillTable<InodeID>(now.space))
        try now.names.scan { name in
            guard let id = name.new, try now.entries[id]?.new?.attributes.hasHardLinks == true
            else { return }
            try links.set(id, (links[id] ?? 0) + 1)
        }
        let kept = SpillTable<Bool>(now.space)
        try now.entries.scan { row in
            guard let image = row.value.new else { return }
            let isLinkedOutside = try links[row.id].map { $0 < image.attributes.links } ?? false
            var key = row.id
            if case .directory(row.id) = place {
                key = old
            } else if let was = try then.entries[row.id]?.new {
                let isChanged = was.attributes.changed != image.attributes.changed
                let isTop = if case .directory = place { row.id == old } else { row.id != old }
                if isTop || isLinkedOutside && isChanged { key = Self.distinct(key, in: present) }
            }
            if key != row.id { try keys.set(row.id, key) }
            let entry = TreeDifference.Entry(image, then: try then.entries[key]?.new)
            if entry.new != nil { try kept.set(key, true) }
            if !isLinkedOutside {
                result.removed = result.removed + image.attributes.usage
                result.added = result.added + (entry.new?.attributes.usage ?? .zero)
            }
            if key == old && entry.kind == .directory
                || entry.new?.attributes.changed != image.attributes.changed
            {
                try result.difference.entries.set(key, entry)
            }
        }
        try then.entries.scan { row in
            guard try !kept.contains(row.id) else { return }
            result.added = result.added + (row.value.new?.attributes.usage ?? .zero)
            try result.difference.entries.set(row.id, row.value)
        }
        return keys
    }

    /// Adds the names that differ, and the entries of the unchanged objects that they mention.
    private func compareNames(
        _ now: TreeDifference, _ then: TreeDifference, _ keys: SpillTable<InodeID>,
        into result: TreeDifference
    ) throws {
        let all = SpillList<NameChange>(now.space)
        try then.names.scan { try all.append($0) }
        try now.names.scan { name in
            let parent = try keys[name.place.parent] ?? name.place.parent
            let object = try name.new.map { try keys[$0] ?? $0 }
            try all.append(
                NameChange(.init(parent: parent, name: name.place.name), old: object, new: nil))
        }
        func add(_ name: NameChange?) throws {
            guard let name, name.old != name.new else { return }
            try result.names.append(name)
            for case let id? in [name.place.parent, name.old, name.new] {
                guard try !result.entries.contains(id), let image = try now.entries[id]?.new else {
                    continue
                }
                try result.entries.set(id, .init(image, then: then.entries[id]?.new))
            }
        }
        var last: NameChange?
        try all.sorted {
            $0.place.parent != $1.place.parent
                ? $0.place.parent < $1.place.parent
                : $0.place.name.lexicographicallyPrecedes($1.place.name)
        }.scan { name in
            guard let twin = last, twin.place == name.place else {
                return try add(exchange(&last, with: name))
            }
            last = NameChange(name.place, old: twin.old ?? name.old, new: twin.new ?? name.new)
        }
        try add(last)
    }
}

extension TreeDifference.Entry {
    /// Every change of a file raises its ctime (K38), whereas ransomware can keep its mtime.
    fileprivate init(_ present: InodeImage, then: InodeImage?) {
        let isChanged = then.map { $0.attributes.changed != present.attributes.changed } ?? false
        self.init(
            old: present.attributes, new: then,
            hasNewContent: isChanged && present.attributes.kind == .file,
            hasNewExtendedAttributes: Set(present.extended) != Set(then?.extended ?? []))
    }
}
