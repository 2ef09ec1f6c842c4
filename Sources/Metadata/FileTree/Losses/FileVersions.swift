// The live files, the deleted files and the files in snapshots that contain certain layers (L6).
package import Base

/// A file as one name sees it.
package struct FileVersion: Hashable, Sendable {
    /// A file in a snapshot has its historical number.
    package let inode: InodeID
    package let changed: Timestamp
    package let isDeleted: Bool
    /// The layers of each selected chunk, newest first, with their visible lengths.
    package let chains: [[ChunkLayer]]
}

extension FileTree {
    package var inodeSlots: Range<Int> { 1..<inodes.lastSlot + 1 }

    /// The versions of the files of an inode slot, with the chunks of which `isWanted` selects a
    /// layer. Nil if there is no such chunk. The list omits a file that is only open.
    package func versions(at slot: Int, where isWanted: (ChunkLayer) -> Bool) -> [FileVersion]? {
        let (record, file) = (inodes[slot], inodes.id(slot))
        var live: [[ChunkLayer]] = []
        if record.kind == .file, record.size > 0 {
            live = chains(ofLive: slot).filter { $0.contains(where: isWanted) }
        }
        var indexes = Set(live.map { $0[0].chunk.index })
        for row in history.count > 0 ? history.contents(at: slot) : [] {
            for reference in layers.references(of: row.key.subject, through: row.key.through)
            where frozenLayers(from: reference.target).contains(where: isWanted) {
                indexes.insert(reference.key.index)
            }
        }
        guard !indexes.isEmpty else { return nil }
        var found: [FileVersion] = []
        if !live.isEmpty, record.links > 0 || record.isHidden {
            found.append(
                FileVersion(
                    inode: file, changed: record.changed, isDeleted: record.isHidden, chains: live))
        }
        return found + historicalVersions(at: slot, chunks: indexes.sorted(), isWanted)
    }

    private func historicalVersions(
        at slot: Int, chunks indexes: [UInt32], _ isWanted: (ChunkLayer) -> Bool
    ) -> [FileVersion] {
        let labels = Set([inodes[slot].volume] + history.versions(at: slot).map(\.head.volume))
        let ids = Set(labels.flatMap(volumes.enclosing)).flatMap(snapshots.ids(of:)).sorted()
        return ids.compactMap { id in
            guard snapshots[id]?.kind != .temporary, let view = try? SnapshotView(id, of: self),
                let version = view.version(slot: UInt64(slot))
            else { return nil }
            let chains = indexes.map { view.layers(of: version, $0) }.filter {
                $0.contains(where: isWanted)
            }
            guard !chains.isEmpty else { return nil }
            return FileVersion(
                inode: version.inode.inSnapshot(id), changed: version.record.changed,
                isDeleted: false, chains: chains)
        }
    }

    private func chains(ofLive slot: Int) -> [[ChunkLayer]] {
        let (record, file) = (inodes[slot], inodes.id(slot))
        let tops = layout(slot, first: 0, count: .max).chunks.map(record.freezing)
        let written = tops.filter { $0.length > 0 }.map { top in
            [layer(top, length: top.length)]
                + frozenLayers(from: layers.reference(of: file, top.key.index))
        }
        guard layers.isLayered(file) else { return written }
        let unwritten = layers.references(of: file).filter { top(of: file, $0.key.index) == nil }
        return (written + unwritten.map { frozenLayers(from: $0.target) })
            .sorted { $0[0].chunk.index < $1[0].chunk.index }
    }

    /// All layers of a live or a historical file; empty if there is no such file.
    package func layers(of file: InodeID) -> [ChunkLayer] {
        guard file.isHistorical else {
            return (try? fileSlot(file)).map { Array(chains(ofLive: $0).joined()) } ?? []
        }
        guard case .object(let view, let version)? = try? HistoricalInode(file, in: self) else {
            return []
        }
        return view.tops(of: version, in: 0..<UInt32.max).keys.sorted().flatMap {
            view.layers(of: version, $0)
        }
    }

    /// As `paths`, but also for deleted files and files in snapshots.
    package func anyPaths(of files: [InodeID], limit: Int) -> [[UInt8]] {
        let rows = files.map { file in
            inodes.find(file).flatMap { inodes[$0].isHidden ? deleted.row(of: file) : nil }
        }
        let ancestries = rows.map { $0.map { deleted.ancestry(of: $0, self) } }
        var result = paths(of: zip(files, ancestries).map { $1?.live ?? $0 }, limit: limit)
        for index in files.indices {
            guard let row = rows[index], let above = ancestries[index]?.rows else { continue }
            result[index] += (above.reversed() + [row]).flatMap {
                [UInt8(ascii: "/")] + $0.place.name
            }
            if result[index].count > limit { result[index] = [] }
        }
        let historical = files.indices.filter { files[$0].isHistorical }
        for handle in Set(historical.map { files[$0].generation }).sorted() {
            guard let view = try? SnapshotView(snapshots.id(withHandle: handle) ?? .none, of: self)
            else { continue }
            let own = historical.filter { files[$0].generation == handle }
            for (index, path) in zip(own, view.paths(of: own.map { files[$0] }, limit: limit)) {
                result[index] = path
            }
        }
        return result
    }
}
