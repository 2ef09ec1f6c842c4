// The tree after a metadata restore, and the queries for its audit (decision 0014).

package import Base

/// An inode slot that refers to chunks from before the last restore, or in a set with a loss.
package struct RestoredFile: Sendable {
    /// For a file without a name, its number in a snapshot that shares its content.
    package var inode: InodeID
    package var size: UInt64
    package var changed: Timestamp
    package var truncation: UInt32
    package var isSparse: Bool
    /// False for files of release 7078c47, which may have holes without being marked sparse.
    package var tracksHoles: Bool
    /// The writable chunks that begin within the file.
    package var chunks: [LayoutChunk]
    /// The frozen layers that had content in the dump.
    package var layers: [ChunkLayer]
    /// The same for the layers that only snapshots see, each with a file in such a snapshot.
    package var historical: [(layer: ChunkLayer, file: InodeID)]
    /// The number of chunks and layers that count only once the file has a name again.
    package var hiddenCount = 0

    package var isHidden: Bool { hiddenCount > 0 }
}

extension FileTree {
    /// Moves deletion order numbers, truncation numbers and cookies beyond all that the cell can
    /// have issued since the dump (S8). Returns false if a truncation number would overflow.
    package mutating func skipIdentifiers(rules: Rules) -> Bool {
        chunks.skipOrders(Limits.loadedIDs)
        for slot in 1...inodes.lastSlot {
            switch inodes[slot].kind {
            case .file:
                // The cell may have dropped overlays and deleted files since the dump.
                let file = inodes.id(slot)
                if layers.isLayered(file) || inodes[slot].isHidden, chunks.cuts[file] == nil {
                    freeze(slot)
                }
                let (next, overflow) = inodes[slot].truncation.addingReportingOverflow(
                    Limits.loadedTruncations)
                if overflow { return false }
                self[slot].truncation = next
            case .directory: directories[inodes[slot].auxiliary].skipCookies(Limits.loadedIDs)
            default: break
            }
        }
        return skipVolumeIdentifiers(rules)
    }

    private mutating func skipVolumeIdentifiers(_ rules: Rules) -> Bool {
        guard hasVolumes else { return true }
        let (barrier, skipped) = (volumes.counters.barrier.rawValue, UInt32(1 << 20))
        guard barrier < .max - 2 * skipped else { return false }
        volumes.counters.barrier = BarrierNumber(rawValue: barrier + skipped)
        if !rules.has(.keptIdentities) { snapshots.renewIdentities(salt: barrier) }
        return layers.raiseTruncations(by: Limits.loadedTruncations)
    }

    /// Sets the lowest generation and truncation number of new inodes after `count` restores.
    package mutating func setRestoreCount(_ count: UInt32) {
        inodes.leastGeneration = count * Limits.loadedGenerations
        firstTruncation = count * Limits.loadedTruncations
    }

    /// Whether a chunk predates the last restore, and neither a file nor a snapshot refers to it.
    /// A shard that nothing needs is never needed again, so its age does not matter.
    package func isOrphaned(_ place: LayoutChunk) -> Bool {
        let chunk = place.chunk
        guard !chunk.isShard else { return !stripes.needs(place) }
        guard !chunk.isArchive, chunk.version < firstTruncation, !layers.frozen.contains(chunk)
        else { return false }
        guard let slot = inodes.find(chunk.inode), inodes[slot].kind == .file else { return true }
        return chunks.chunk(chunk.index, of: chunk.inode, inodes[slot])?.chunk != chunk
    }

    package var inodeSlots: Range<Int> { 1..<inodes.lastSlot + 1 }

    package func restoredFile(at slot: Int, loss: (SetID) -> SetLoss?) -> RestoredFile? {
        func isAudited(_ layer: ChunkLayer) -> Bool {
            if let stripe = layer.stripe {
                return layer.chunk.version < firstTruncation
                    || stripe.columns.contains { loss($0) != nil }
            }
            return switch loss(layer.set) {
            case .replicas: true
            case .writes: layers.frozen[layer.chunk]?.isWritten == true
            case nil: layer.bounds.mustExist
            }
        }
        let (record, inode) = (inodes[slot], inodes.id(slot))
        var file = RestoredFile(
            inode: inode, size: record.size, changed: record.changed,
            truncation: record.truncation, isSparse: record.flags.contains(.sparse),
            tracksHoles: record.born != .zero, chunks: [], layers: [], historical: [])
        if record.kind == .file, record.size > 0 {
            let count = UInt32((record.size - 1) / UInt64(Limits.chunk) + 1)
            file.chunks = layout(slot, first: 0, count: count).chunks.filter {
                $0.chunk.version < firstTruncation || loss($0.set) != nil
            }
            file.layers = layers.references(of: inode).flatMap { frozenLayers(from: $0.target) }
                .filter(isAudited)
            if record.links == 0, let snapshot = snapshot(sharingContentOf: slot) {
                file.inode = inode.inSnapshot(snapshot)
            } else if record.links == 0 {
                file.hiddenCount = file.chunks.count + file.layers.count
                (file.chunks, file.layers) = ([], [])
            }
        }
        if history.count > 0 {
            file.historical = historicalLayers(at: slot, besides: Set(file.layers.map { $0.chunk }))
                .filter { isAudited($0.layer) }
        }
        let isEmpty = file.chunks.isEmpty && file.layers.isEmpty && file.historical.isEmpty
        return isEmpty && !file.isHidden ? nil : file
    }

    /// A removed file that is still open has no content row, so snapshots read its live chunks.
    private func snapshot(sharingContentOf slot: Int) -> BarrierNumber? {
        let inode = inodes.id(slot)
        return history.versions(at: slot).filter { $0.version.inode == inode }
            .compactMap { newestSnapshot(seeing: $0.head) }
            .first { history.content(of: inode, in: $0) == nil }
    }

    private func newestSnapshot(seeing row: RowHead) -> BarrierNumber? {
        let next = BarrierNumber(rawValue: row.owner.rawValue + 1)
        let snapshot = snapshots.newest(covering: row.volume, before: next, volumes)
        return snapshot > row.from ? snapshot : nil
    }

    private func historicalLayers(at slot: Int, besides live: Set<ChunkID>)
        -> [(layer: ChunkLayer, file: InodeID)]
    {
        var (seen, found) = (live, [(layer: ChunkLayer, file: InodeID)]())
        for row in history.contents(at: slot) {
            guard let snapshot = newestSnapshot(seeing: row) else { continue }
            for reference in layers.references(of: row.key.subject, through: row.key.through) {
                for (chunk, length) in layers.chain(from: reference.target) {
                    guard seen.insert(chunk.key).inserted else { break }
                    found.append(
                        (layer(chunk, length: length), row.key.subject.inSnapshot(snapshot)))
                }
            }
        }
        return found
    }

    /// As `paths`, but also for files in snapshots.
    package func restoredPaths(of files: [InodeID], limit: Int) -> [[UInt8]] {
        var result = paths(of: files, limit: limit)
        for handle in Set(files.filter { $0.isHistorical }.map { $0.generation }).sorted() {
            guard let view = try? SnapshotView(snapshots.id(withHandle: handle) ?? .none, of: self)
            else { continue }
            let own = files.indices.filter {
                files[$0].isHistorical && files[$0].generation == handle
            }
            for (index, path) in zip(own, view.paths(of: own.map { files[$0] }, limit: limit)) {
                result[index] = path
            }
        }
        return result
    }
}
