// The chunks of the metadata archive on one disk. The index is derived from the chunk table, so
// that neither a listing nor a report has to search that table.

package import Base

struct ArchiveIndex: Sendable {
    /// In ascending order of chunks.
    fileprivate var entries: [(place: LayoutChunk, usage: StoreUsage)] = []

    /// Updates the entry of a chunk. `state` is nil if the chunk was removed.
    mutating func update(_ chunk: ChunkID, to state: ChunkState?) {
        entries.removeAll { $0.place.chunk == chunk }
        guard let state else { return }
        var usage = StoreUsage(chunks: 1)
        state.visit {
            usage.stored += UInt64($0.stored)
            usage.logical += UInt64($0.visible)
        }
        entries.insert(
            (LayoutChunk(chunk: chunk, set: state.set), usage),
            at: entries.sortedIndex(notBelow: { $0.place.chunk < chunk }))
    }
}

extension DiskStore {
    /// The usage of one set, or of the disk, without the archive.
    package func fileUsage(in set: SetID? = nil) -> StoreUsage {
        var total = usage
        if let set { total = usage(set) }
        for entry in archive.entries where set == nil || entry.place.set == set {
            total.replace(entry.usage, with: StoreUsage())
        }
        return total
    }

    /// The committed chunks in one range of slots. A chunk keeps its slot while the process runs.
    package func chunkPage(from cursor: UInt32) -> (chunks: [LayoutChunk], next: UInt32?) {
        let count = chunks.slots.count
        let slots = (Int(cursor)..<Int(cursor) + Leftovers.limit).clamped(to: 0..<count)
        var found: [LayoutChunk] = []
        for slot in slots {
            if let state = chunks.slots[slot] {
                found.append(LayoutChunk(chunk: state.id, set: state.set))
            }
        }
        return (found, slots.upperBound < count ? UInt32(slots.upperBound) : nil)
    }

    /// The archive's chunks, including those with only prepared records. After a restart, the last
    /// acknowledged records are prepared until the set reconciles, which needs the masters (A2).
    package func archiveChunks() -> [LayoutChunk] {
        var found = archive.entries.map(\.place)
        for ledger in ledgers {
            for entry in ledger.prepared {
                guard case .write(let extent) = entry.record.body, extent.chunk.isArchive else {
                    continue
                }
                let place = LayoutChunk(chunk: extent.chunk, set: ledger.set)
                if !found.contains(place) { found.append(place) }
            }
        }
        return found
    }
}
