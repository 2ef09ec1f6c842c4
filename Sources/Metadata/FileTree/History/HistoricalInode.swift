// What a historical inode number stands for: an object in a snapshot, or the hidden directory that
// lists the snapshots of a live directory. The queries of the tree delegate to this type.

package import Base

enum HistoricalInode {
    case object(SnapshotView, InodeVersion)
    case list(SnapshotList)

    /// Throws stale.
    init(_ inode: InodeID, in tree: FileTree) throws(FileError) {
        if inode.isSnapshotList {
            guard let slot = try? tree.directorySlot(inode.listedDirectory) else { throw .stale }
            let list = SnapshotList(tree: tree, slot: slot, isByTime: inode.isListByTime)
            guard list.inode == inode else { throw .stale }
            self = .list(list)
            return
        }
        let view = try SnapshotView(
            tree.snapshots.id(withHandle: inode.generation) ?? .none, of: tree)
        guard let version = view.version(slot: inode.liveSlot) else { throw .stale }
        self = .object(view, version)
    }

    var attributes: Attributes {
        switch self {
        case .object(let view, let version): return view.attributes(version)
        case .list(let list): return list.attributes
        }
    }
    var extended: [ExtendedAttribute] {
        switch self {
        case .object(_, let version): version.extended
        case .list(let list): list.extended
        }
    }
    var version: InodeVersion? { if case .object(_, let version) = self { version } else { nil } }

    func parent() throws(FileError) -> InodeID {
        switch self {
        case .list(let list): return list.directory
        case .object(let view, let version):
            guard version.record.kind == .directory else { throw .notDirectory }
            return version.inode == view.root
                ? view.root.snapshotList
                : InodeID(rawValue: version.record.place).inSnapshot(view.id)
        }
    }

    func lookup(_ name: [UInt8]) throws(FileError) -> Attributes {
        switch self {
        case .object(let view, let version):
            guard version.record.kind == .directory else { throw .notDirectory }
            guard let child = view.entry(name, in: version).flatMap({ view.version($0.inode) })
            else { throw .notFound }
            return view.attributes(child)
        case .list(let list):
            guard let attributes = list.lookup(name) else { throw .notFound }
            return attributes
        }
    }

    /// At most `limit` entries after a cookie, with their attributes.
    func entries(after cookie: UInt64, limit: Int) throws(FileError) -> [DirectoryEntry] {
        switch self {
        case .object(let view, let version):
            guard version.record.kind == .directory else { throw .notDirectory }
            return view.entries(of: version, from: cookie + 1).prefix(limit).compactMap { entry in
                view.version(entry.inode).map {
                    DirectoryEntry(entry.cookie, entry.name, view.attributes($0))
                }
            }
        case .list(let list): return Array(list.entries.drop { $0.cookie <= cookie }.prefix(limit))
        }
    }

    /// Whether a searchable path led from the key's directory to the object in its snapshot (S12).
    func isReached(with key: ClientKey, by session: SessionID) -> Bool {
        switch self {
        case .list(let list):
            return list.tree.reaches(list.directory, with: key, by: session)
                && list.tree.rights(of: key, on: list.tree.attributes(list.slot)).contains(.search)
        case .object(let view, let version):
            if version.inode == key.root { return true }
            let isRootReached = view.tree.reaches(view.root, with: key, by: session)
            if version.inode == view.root { return isRootReached }
            return version.parents.contains { parent in
                var next = view.version(parent)
                for _ in 0..<Limits.symlinkTarget {
                    guard let directory = next,
                        key.rights(on: directory).contains(.search)
                    else { return false }
                    if directory.inode == key.root { return true }
                    if directory.inode == view.root { return isRootReached }
                    next = directory.parents.first.flatMap(view.version)
                }
                return false
            }
        }
    }
}

extension FileTree {
    /// The hidden directory with this name, if the directory has one.
    func snapshotList(_ name: [UInt8], in slot: Int) -> Attributes? {
        let (volume, directory) = (inodes[slot].volume, inodes.id(slot))
        guard hasVolumes, volume != .none else { return nil }
        let isByName = name == volumes.snapshotDirectory(in: volume)
        guard isByName || name == VolumeSnapshot.directoryByTime else { return nil }
        let list = SnapshotList(tree: self, slot: slot, isByTime: !isByName)
        return isVolumeRoot(directory) || list.hasEntries ? list.attributes : nil
    }

    /// The snapshot of a historical inode; nil for any other inode.
    package func snapshot(containing inode: InodeID) -> BarrierNumber? {
        guard inode.isInSnapshot else { return nil }
        return snapshots.id(withHandle: inode.generation)
    }

    func frozenLayers(from link: LayerReference?) -> [ChunkLayer] {
        layers.chain(from: link).map { layer($0.chunk, length: $0.length) }
    }
    func layer(_ chunk: FrozenChunk, length: UInt32) -> ChunkLayer {
        let bounds = LayerBounds(
            truncation: chunk.truncation, length: length, isFrozen: true)
        var layer = ChunkLayer(chunk: chunk.key, set: chunk.set, bounds: bounds)
        if chunk.stripe != .none {
            layer.stripe = stripe(chunk.stripe, length: chunk.length, in: chunk.set)
        }
        return layer
    }

    /// All layers of a chunk of a live or historical file (V5). Throws stale.
    package func chain(of file: InodeID, index: UInt32) throws(FileError) -> ChunkChain {
        let layout = try layout(file, first: index, count: 1)
        guard file.isHistorical else {
            return ChunkChain(
                layout: layout, frozen: frozenLayers(from: layers.reference(of: file, index)))
        }
        guard case .object(let view, let version) = try HistoricalInode(file, in: self) else {
            throw .isDirectory
        }
        return ChunkChain(layout: layout, frozen: view.layers(of: version, index))
    }
}
