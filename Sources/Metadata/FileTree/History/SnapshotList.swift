// The hidden directories that list the snapshots of a live directory, by name and by time.
//
// A snapshot that contains the directory's inode shows that inode, wherever it was. Any other
// snapshot shows the directory that had the same path below their nearest common ancestor. A
// directory that was removed and created again therefore keeps its history.

import Base

struct SnapshotList {
    let tree: FileTree
    let slot: Int
    let isByTime: Bool

    var directory: InodeID { tree.inodes.id(slot) }
    var inode: InodeID { isByTime ? directory.listByTime : directory.snapshotList }

    /// The permissions are those of the live directory. The size is at least the number of entries.
    var attributes: Attributes {
        var list = tree.inodes[slot].attributes(of: inode)
        let listed = snapshots.filter { $0.kind != .temporary }
        (list.links, list.size) = (1, UInt64(listed.count))
        list.flags.formIntersection(.accessList)
        list.mode &= 0o555
        // NFS and SMB clients compare times to detect a change. The tree does not record when a
        // snapshot was removed, so each removal adds a microsecond to the time of the newest one.
        let shift = Interval(nanoseconds: Int64(Limits.snapshots - listed.count) * 1_000)
        let time = listed.max { $0.id < $1.id }.map { $0.time + shift } ?? list.born
        (list.accessed, list.modified, list.changed) = (time, time, time)
        return list
    }
    var extended: [ExtendedAttribute] { tree.version(slot).accessList }

    /// Whether some snapshot shows the directory.
    var hasEntries: Bool {
        var names: [[UInt8]] = []
        return snapshots.reversed().contains { entry(of: $0, &names) != nil }
    }

    func lookup(_ name: [UInt8]) -> Attributes? {
        var names: [[UInt8]] = []
        let wanted =
            isByTime
            ? snapshot(atTime: name) : snapshots.first { $0.name.utf8.elementsEqual(name) }
        return wanted.flatMap { entry(of: $0, &names)?.attributes }
    }

    /// All entries, in cookie order.
    var entries: [DirectoryEntry] {
        var (seen, names) = (Set<[UInt8]>(), [[UInt8]]())
        return (isByTime ? timeline.map(\.renamed) : snapshots).filter {
            $0.kind != .temporary && seen.insert(Array($0.name.utf8)).inserted
        }.sorted { $0.id < $1.id }.compactMap { entry(of: $0, &names) }
    }

    /// The snapshots of the enclosing volumes. Inner names hide outer ones.
    private var snapshots: [VolumeSnapshot] {
        tree.volumes.chain(tree.inodes[slot].volume).flatMap { tree.snapshots.all(of: $0.key) }
    }

    private struct Moment {
        let second: Int64
        let snapshot: VolumeSnapshot

        var renamed: VolumeSnapshot {
            var renamed = snapshot
            renamed.name = VolumeSnapshot.name(ofSecond: second)
            return renamed
        }
    }

    /// Gives each snapshot the first free second from its time on. Outer volumes choose first, so
    /// that a snapshot has the same name in every directory.
    private var timeline: [Moment] {
        var (moments, taken) = ([Moment](), Set<Int64>())
        for volume in tree.volumes.chain(tree.inodes[slot].volume).reversed() {
            let own = tree.snapshots.all(of: volume.key).filter { $0.kind != .temporary }
            var second: Int64 = 0
            for snapshot in own.sorted(by: { ($0.taken, $0.id) < ($1.taken, $1.id) }) {
                second = max(second, snapshot.taken.nanoseconds / Interval.seconds(1).nanoseconds)
                while !taken.insert(second).inserted { second += 1 }
                moments.append(Moment(second: second, snapshot: snapshot))
            }
        }
        return moments.sorted { $0.second < $1.second }
    }

    /// The names ascend with the times, so a bisection formats only a few of them.
    private func snapshot(atTime name: [UInt8]) -> VolumeSnapshot? {
        var rest = timeline[...]
        while !rest.isEmpty {
            let middle = rest.startIndex + rest.count / 2
            let found = rest[middle].renamed
            if found.name.utf8.elementsEqual(name) { return found }
            let isEarlier = name.lexicographicallyPrecedes(found.name.utf8)
            rest = isEarlier ? rest[..<middle] : rest[(middle + 1)...]
        }
        return nil
    }

    private func entry(of snapshot: VolumeSnapshot, _ names: inout [[UInt8]]) -> DirectoryEntry? {
        guard let view = try? SnapshotView(snapshot.id, of: tree),
            let version = version(in: view, &names)
        else { return nil }
        return DirectoryEntry(
            UInt64(snapshot.id.rawValue) + 2, Array(snapshot.name.utf8), view.attributes(version))
    }

    /// `names` caches the live names of the directory and its ancestors, because finding one scans
    /// its parent.
    private func version(in view: SnapshotView, _ names: inout [[UInt8]]) -> InodeVersion? {
        var (ancestors, top) = ([Int](), slot)
        var found = view.version(directory)
        while found == nil {
            let inode = tree.inodes.id(top)
            guard inode != view.root, inode != .root,
                let parent = tree.inodes.find(InodeID(rawValue: tree.inodes[top].place))
            else { return nil }
            if names.count == ancestors.count {
                names.append(tree.directory(parent).entries.entries(of: [inode]).first?.name ?? [])
            }
            ancestors.append(parent)
            (top, found) = (parent, view.version(tree.inodes.id(parent)))
        }
        for (live, name) in zip(ancestors, names).reversed() {
            // Creating a path again must not bypass the permissions of its old directories.
            guard let old = found, old.admitsAll(of: tree.version(live)),
                let child = view.entry(name, in: old).flatMap({ view.version($0.inode) }),
                child.record.kind == .directory
            else { return nil }
            found = child
        }
        return found
    }
}

extension InodeVersion {
    var accessList: [ExtendedAttribute] {
        extended.filter { $0.name == AccessList.access }
    }
    /// Whether every user who can search `other` can also search this directory.
    fileprivate func admitsAll(of other: InodeVersion) -> Bool {
        if accessList.isEmpty, record.mode & 0o111 == 0o111 { return true }
        return record.user == other.record.user && record.group == other.record.group
            && other.record.mode & ~record.mode & 0o111 == 0
            && accessList.map(\.value) == other.accessList.map(\.value)
    }
}

extension DirectoryEntry {
    init(_ cookie: UInt64, _ name: [UInt8], _ attributes: Attributes) {
        self.init(
            cookie: cookie, name: name, inode: attributes.inode, kind: attributes.kind,
            attributes: attributes)
    }
}
