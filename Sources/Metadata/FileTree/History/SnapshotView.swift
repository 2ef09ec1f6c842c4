// The tree as one snapshot sees it. Inodes have their live numbers here.

package import Base

/// Holds a copy of the tree, so it must not outlive the query that made it.
package struct SnapshotView: Sendable {
    let tree: FileTree
    let id: BarrierNumber
    let volume: VolumeID
    let root: InodeID

    /// Throws stale if the snapshot was removed.
    package init(_ id: BarrierNumber, of tree: FileTree) throws(FileError) {
        guard let volume = tree.snapshots[id].flatMap({ tree.volumes[$0.volume] }) else {
            throw .stale
        }
        (self.tree, self.id, self.volume, root) = (tree, id, volume.id, volume.root)
    }

    func covers(_ label: VolumeID) -> Bool { tree.volumes.covers(volume, label) }

    // MARK: Inodes

    func version(slot: UInt64) -> InodeVersion? {
        if let row = tree.history.inode(slot: slot, in: id) {
            return row.head.from < id && covers(row.head.volume) ? row.version : nil
        }
        guard slot <= tree.inodes.lastSlot else { return nil }
        let record = tree.inodes[Int(slot)]
        guard record.links > 0, tree.history[Int(slot)].inode < id, covers(record.volume) else {
            return nil
        }
        return tree.version(Int(slot))
    }
    func version(_ inode: InodeID) -> InodeVersion? {
        version(slot: inode.slot).flatMap { $0.inode == inode ? $0 : nil }
    }

    /// Snapshots keep no access times, and show the modification time instead.
    func attributes(_ version: InodeVersion) -> Attributes {
        var attributes = version.record.attributes(of: version.inode.inSnapshot(id))
        attributes.accessed = attributes.modified
        return attributes
    }

    /// The images of a prefix of the inodes that fits into a reply.
    package func images(of inodes: [InodeID]) -> [InodeImage?] {
        var (images, bytes) = ([InodeImage?](), 0)
        for inode in inodes where bytes < Limits.frameHead / 2 {
            let image = version(inode).map { version in
                var attributes = attributes(version)
                attributes.inode = inode
                return InodeImage(
                    attributes: attributes, extended: version.extended, target: version.target)
            }
            bytes += 128 + (image?.target.count ?? 0)
            for item in image?.extended ?? [] { bytes += 8 + item.name.count + item.value.count }
            images.append(image)
        }
        return images
    }

    // MARK: Names

    private func liveNames(of directory: InodeVersion) -> Directory? {
        tree.inodes.find(directory.inode).map(tree.directory)
    }

    func entry(_ name: [UInt8], in directory: InodeVersion) -> Dentry? {
        for cookie in tree.history.cookies(of: name, in: directory.inode)
        where cookie < directory.nextCookie {
            let row = tree.history.name(cookie, of: directory.inode, in: id)
            if let row, row.name == name { return row.entry }
        }
        guard let live = liveNames(of: directory)?.find(name) else { return nil }
        return live.cookie < directory.nextCookie ? live : nil
    }

    /// The entries from a cookie on: the live ones, unless a row replaces them. Rows are read only
    /// up to the returned entry, or each page would skip the same rows of older snapshots again.
    struct Entries: Sequence, IteratorProtocol {
        fileprivate let snapshot: BarrierNumber
        fileprivate let directory: InodeID
        fileprivate let end: UInt64
        fileprivate var rows: OrderedTable<NameRow>.Elements
        fileprivate var live: DentryTable.Elements?
        fileprivate var nextRow: NameRow?
        fileprivate var nextLive: Dentry?

        fileprivate mutating func advanceRows() {
            nextRow = rows.next().flatMap {
                $0.key.subject == directory && $0.key.position < end ? $0 : nil
            }
        }
        fileprivate mutating func advanceLive() {
            nextLive = live?.next().flatMap { $0.cookie < end ? $0 : nil }
        }
        mutating func next() -> Dentry? {
            while let row = nextRow, row.key.position <= nextLive?.cookie ?? .max {
                advanceRows()
                guard row.key.through >= snapshot else { continue }
                while nextRow?.key.position == row.key.position { advanceRows() }
                if nextLive?.cookie == row.key.position { advanceLive() }
                return row.entry
            }
            defer { if nextLive != nil { advanceLive() } }
            return nextLive
        }
    }
    func entries(of directory: InodeVersion, from cookie: UInt64) -> Entries {
        var entries = Entries(
            snapshot: id, directory: directory.inode, end: directory.nextCookie,
            rows: tree.history.names.elements(from: RowKey(directory.inode, cookie, .none)),
            live: liveNames(of: directory)?.entries.elements(from: cookie))
        entries.advanceRows()
        entries.advanceLive()
        return entries
    }

    /// The directories that have a name of any of the inodes.
    package func parents(of inodes: [InodeID]) -> Set<InodeID> {
        Set(inodes.flatMap { version($0)?.parents ?? [] })
    }

    /// One name of each inode; nil for the root. Scans each directory concerned once.
    package func places(of inodes: [InodeID]) -> [NamePlace?] {
        var children: [InodeID: Set<InodeID>] = [:]
        for inode in inodes where inode != root {
            if let parent = version(inode)?.parents.first {
                children[parent, default: []].insert(inode)
            }
        }
        var places: [InodeID: NamePlace] = [:]
        for (parent, wanted) in children {
            guard let directory = version(parent) else { continue }
            var missing = wanted
            func consider(_ found: Dentry) {
                guard missing.contains(found.inode),
                    entry(found.name, in: directory)?.inode == found.inode
                else { return }
                missing.remove(found.inode)
                places[found.inode] = NamePlace(parent: parent, name: found.name)
            }
            for found in liveNames(of: directory)?.entries.entries(of: wanted) ?? [] {
                consider(found)
            }
            for row in tree.history.names.elements(from: RowKey(parent, 0, .none)) {
                guard row.key.subject == parent, !missing.isEmpty else { break }
                consider(row.entry)
            }
        }
        return inodes.map { places[$0] }
    }

    /// The absolute paths of historical inodes. A path that exceeds the limit is empty.
    func paths(of files: [InodeID], limit: Int) -> [[UInt8]] {
        let slash = [UInt8(ascii: "/")]
        let top =
            tree.paths(of: [root], limit: limit)[0] + slash
            + tree.volumes.snapshotDirectory(in: volume) + slash
            + Array((tree.snapshots[id]?.name ?? "").utf8)
        var inodes = files.map { version(slot: $0.liveSlot)?.inode ?? root }
        var paths = files.map { _ in [UInt8]() }
        while inodes.contains(where: { $0 != root }) {
            for (index, place) in places(of: inodes).enumerated() {
                if let place { paths[index] = slash + place.name + paths[index] }
                inodes[index] = paths[index].count > limit ? root : place?.parent ?? root
            }
        }
        return paths.map { top.count + $0.count > limit ? [] : top + $0 }
    }

    // MARK: Content

    /// The layers of a chunk, newest first. A file that has not been thawed since the snapshot
    /// still has the snapshot's top layer as its writable chunk.
    func layers(of file: InodeVersion, _ index: UInt32) -> [ChunkLayer] {
        let length = chunkLength(index, size: file.record.size)
        guard length > 0, file.record.kind == .file else { return [] }
        let row = tree.history.content(of: file.inode, in: id)
        var link = tree.layers.reference(
            of: file.inode, index, through: row?.key.through ?? FileReference.live)
        link = link.map { LayerReference(chunk: $0.chunk, length: min($0.length, length)) }
        var layers = tree.frozenLayers(from: link)
        if row == nil, let slot = tree.inodes.find(file.inode),
            let top = tree.chunks.chunk(index, of: file.inode, tree.inodes[slot])
        {
            layers.insert(tree.layer(tree.inodes[slot].freezing(top), length: length), at: 0)
        }
        return layers
    }

    /// The topmost layer of each chunk in a range that has one.
    func tops(of file: InodeVersion, in range: Range<UInt32>) -> [UInt32: LayerReference] {
        guard file.record.kind == .file else { return [:] }
        let row = tree.history.content(of: file.inode, in: id)
        var tops: [UInt32: LayerReference] = [:]
        func add(_ chunk: ChunkID, _ index: UInt32, _ length: UInt32) {
            let visible = min(length, chunkLength(index, size: file.record.size))
            if visible > 0 { tops[index] = LayerReference(chunk: chunk, length: visible) }
        }
        for reference in tree.layers.references(
            of: file.inode, through: row?.key.through ?? FileReference.live, from: range.lowerBound)
        {
            guard range.contains(reference.key.index) else { break }
            add(reference.target.chunk, reference.key.index, reference.target.length)
        }
        if row == nil, let slot = tree.inodes.find(file.inode) {
            let own = tree.layout(slot, first: range.lowerBound, count: UInt32(range.count)).chunks
            for top in own { add(top.chunk, top.chunk.index, .max) }
        }
        return tops
    }
}
