// The tree after a metadata restore, and the queries for its audit (decision 0014).

package import Base

/// A file that still refers to chunks from before the last restore.
package struct RestoredFile: Sendable {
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
}

extension FileTree {
    /// Moves deletion order numbers, truncation numbers and cookies beyond all that the cell can
    /// have issued since the dump (S8). Returns false if a truncation number would overflow.
    package mutating func skipIdentifiers() -> Bool {
        chunks.skipOrders(Limits.loadedIDs)
        for slot in 1...inodes.lastSlot {
            switch inodes[slot].kind {
            case .file:
                // The cell may have merged or dropped the overlays since the dump.
                let file = inodes.id(slot)
                if layers.isLayered(file), chunks.cuts[file] == nil { freeze(slot) }
                let (next, overflow) = inodes[slot].truncation.addingReportingOverflow(
                    Limits.loadedTruncations)
                if overflow { return false }
                inodes[slot].truncation = next
            case .directory: directories[inodes[slot].auxiliary].skipCookies(Limits.loadedIDs)
            default: break
            }
        }
        return skipVolumeIdentifiers()
    }

    /// Also gives every snapshot a new identity, so that none is the base of a stream.
    private mutating func skipVolumeIdentifiers() -> Bool {
        guard hasVolumes else { return true }
        let (barrier, skipped) = (volumes.counters.barrier.rawValue, UInt32(1 << 20))
        guard barrier < .max - 2 * skipped else { return false }
        volumes.counters.barrier = BarrierNumber(rawValue: barrier + skipped)
        for entry in snapshots.entries {
            snapshots.update(entry.key) {
                $0.identity = ($0.identity ^ UInt64(barrier)) &* 0x9E37_79B9_7F4A_7C15 | 1
            }
        }
        return layers.raiseTruncations(by: Limits.loadedTruncations)
    }

    /// Sets the lowest generation and truncation number of new inodes after `count` restores.
    package mutating func setRestoreCount(_ count: UInt32) {
        inodes.setLeastGeneration(count * Limits.loadedGenerations)
        firstTruncation = count * Limits.loadedTruncations
    }

    package var inodeSlots: Range<Int> { 1..<inodes.lastSlot + 1 }

    package func restoredFile(at slot: Int) -> RestoredFile? {
        let record = inodes[slot]
        guard record.kind == .file, record.links > 0, record.size > 0 else { return nil }
        let count = UInt32((record.size - 1) / UInt64(Limits.chunk) + 1)
        let bound = firstTruncation
        let chunks = layout(slot, first: 0, count: count).chunks.filter { $0.chunk.version < bound }
        let layers = layers.references(of: inodes.id(slot))
            .flatMap { frozenLayers(from: $0.target) }.filter { $0.bounds.mustExist }
        guard !chunks.isEmpty || !layers.isEmpty else { return nil }
        return RestoredFile(
            inode: inodes.id(slot), size: record.size, changed: record.changed,
            truncation: record.truncation, isSparse: record.flags.contains(.sparse),
            tracksHoles: record.born != .zero, chunks: chunks, layers: layers)
    }

}
