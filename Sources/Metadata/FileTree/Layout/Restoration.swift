// The tree after a metadata restore (decision 0014).
package import Base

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
        return (chunk.isShard || !chunk.isArchive && chunk.version < firstTruncation)
            && !isInUse(place)
    }
}
