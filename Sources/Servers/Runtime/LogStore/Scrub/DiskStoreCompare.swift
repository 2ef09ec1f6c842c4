// The store's part in the comparison of replicas, the second phase of a scrub (C18). Replicas are
// compared by content, because their stored extents may differ.

package import Base
import Blocks

extension StoredBlock {
    /// The checksum of the content, or `lostDigest` for a lost block; nil if it is unreadable.
    package var digest: Checksum? {
        self == .lost ? Self.lostDigest : content.map { Checksum(of: $0) }
    }
    package static let lostDigest = Checksum(value: 0)
    /// The content of the whole block, with zeros for unwritten bytes; nil if it is unreadable.
    package var content: [UInt8]? {
        guard case .pieces(let pieces) = self else { return nil }
        var bytes = [UInt8](repeating: 0, count: Limits.block)
        for piece in pieces {
            let extent = piece.extent
            var layer = Array(extent.payload)
            if extent.codec != .raw {
                guard let plain = try? BlockCodec.decode(extent) else { return nil }
                layer = plain
            }
            let start = Int(extent.start)
            let visible = layer.prefix(Int(piece.visible))
            bytes.replaceSubrange(start..<start + visible.count, with: visible)
        }
        return bytes
    }
}

extension DiskStore {
    /// Whether the current pass has read all segments and is comparing replicas.
    package var isComparing: Bool {
        phase == .ready && scrubber.progress.isRunning && scrubber.progress.isComparing
    }
    /// The last set whose comparison is complete.
    package var comparedThrough: SetID { scrubber.progress.compared }

    /// Whether the next comparison is due.
    package func mayCompare(now: Instant) -> Bool {
        isComparing && scrubber.isDue(now, isBusy: !reads.jobs.isEmpty || log.isWriting)
    }
    /// Postpones the next comparison.
    package mutating func holdComparison(until due: Instant) { scrubber.due = due }
    /// Paces the scrub after a comparison of this many stored bytes.
    package mutating func noteCompared(bytes: Int, now: Instant) {
        scrubber.pace(read: bytes, stored: bytes, of: scrubbedBytes, now)
    }
    /// Notes that the comparison of a set is complete.
    package mutating func noteCompared(_ set: SetID) {
        scrubber.progress.compared = set
        scrubber.isUnsaved = true
    }
    /// Ends the pass after the last set.
    package mutating func endComparison(now: Instant, wall: Timestamp) {
        scrubber.end(now, wall)
    }
    /// Counts a block whose replicas differ. `isDisputed` means that the correct one is unknown.
    package mutating func noteDifference(isDisputed: Bool) {
        scrubber.progress.differed += 1
        if isDisputed { scrubber.progress.disputes += 1 }
        scrubber.isUnsaved = true
    }

    /// Marks the records of a block as damaged, so that they can be replaced.
    package mutating func distrust(_ set: SetID, _ chunk: ChunkID, block: UInt16) -> [StoreOutput] {
        guard let state = chunks[chunk], state.set == set else { return [] }
        return state.entries(Int(block)).map { entry in
            let item = ReadItem(
                number: entry.number, epoch: entry.epoch, place: entry.place,
                visible: entry.visible, slot: 0, order: 0)
            return damaged(set, item, DamagedPlace(chunk: chunk, block: block), \.found)
        }
    }

    /// The chunks of a set, ascending. Slow.
    package func chunks(of set: SetID) -> [ChunkID] {
        chunks.slots.ids(of: set).sorted()
    }
    /// The length of a chunk in blocks, up to its last extent.
    package func blockCount(_ chunk: ChunkID) -> Int {
        chunks[chunk]?.pages.last?.entries.last.map { Int($0.block) + 1 } ?? 0
    }
    /// The end of the contiguous committed content that begins at `start`.
    package func contentEnd(of chunk: ChunkID, from start: UInt32) -> UInt32 {
        guard let state = chunks[chunk] else { return start }
        var end = Int(start)
        for page in state.pages.dropFirst(end / Limits.block / IndexPage.blocks) {
            for entry in page.entries.sorted(by: { $0.position < $1.position }) {
                guard entry.position <= end else { return UInt32(end) }
                end = max(end, entry.position + Int(entry.visible))
            }
        }
        return UInt32(end)
    }
    /// Where the truncations with these numbers cut a chunk; nil if the disk does not have it.
    package func truncationOffsets(of chunk: ChunkID, in numbers: Range<UInt32>) -> [UInt32]? {
        chunks[chunk]?.trims.filter { numbers.contains($0.truncation) }.map(\.from)
    }
    /// The end of a chunk's content, and the oldest record that has some of it.
    package func span(of chunk: ChunkID) -> (end: Int, firstRecord: RecordNumber)? {
        var found: (end: Int, firstRecord: RecordNumber)?
        chunks[chunk]?.visit { entry in
            found = (
                max(found?.end ?? 0, entry.position + Int(entry.visible)),
                min(found?.firstRecord ?? entry.number, entry.number)
            )
        }
        return found
    }

    /// The blocks that a chunk has, and those whose read would fail here.
    package func blocks(of chunk: ChunkID, in set: SetID) -> (
        stored: BlockSet, unreadable: BlockSet
    ) {
        var (stored, unreadable, scarred) = (BlockSet(), BlockSet(), BlockSet())
        let (state, rotten) = (chunks[chunk], Set(ledger(set)?.rotten ?? []))
        state?.visit { entry in
            stored.insert(entry.block)
            if entry.isLost { scarred.insert(entry.block) }
            if rotten.contains(entry.number) { unreadable.insert(entry.block) }
        }
        // A restarted backup learns only later that its last records are committed.
        for entry in ledger(set)?.prepared ?? [] where rotten.contains(entry.record.number) {
            if case .write(let extent) = entry.record.body, extent.chunk == chunk {
                unreadable.insert(extent.block)
            }
        }
        for block in scarred.blocks where state?.entries(block).map(\.layer).showLoss == true {
            unreadable.insert(UInt16(block))
        }
        return (stored, lacksRecords(set) ? .all : unreadable)
    }

    /// Stored bytes of blocks of a chunk.
    package func storedBytes(_ chunk: ChunkID, _ blocks: Range<Int>) -> Int {
        guard let state = chunks[chunk] else { return 0 }
        return blocks.reduce(0) { sum, block in
            state.entries(block).reduce(sum) { $0 + Int($1.stored) }
        }
    }
    /// The newest committed record of a block; `.none` if the block is empty.
    package func newest(_ chunk: ChunkID, _ block: Int) -> RecordNumber {
        chunks[chunk]?.entries(block).last?.number ?? .none
    }
    /// Whether a record that is not committed changes the chunk.
    package func isChanging(_ set: SetID, _ chunk: ChunkID) -> Bool {
        ledger(set)?.prepared.contains { entry in
            switch entry.record.body {
            case .write(let extent): extent.chunk == chunk
            case .trim(let trimmed, _, _): trimmed == chunk
            case .drop(let gone): gone.contains(chunk)
            case .nothing: false
            }
        } ?? false
    }
}
