// The state of the comparison of replicas (C18): its position, the comparison that is in progress,
// and the work that waits for other members. ChunkServerCoreScrub.swift describes the protocol.

import Base
import Replication

/// A comparison in progress.
struct Comparison: Sendable {
    let request: CompareRequest
    let set: Int
    let epoch: Epoch
    /// The chunk's truncation number when the comparison began.
    let truncation: UInt32
    let deadline: Instant
    fileprivate(set) var answers: [(disk: DiskID, digests: [BlockDigest?])] = []
}

/// A block that the primary rewrites.
struct Rewrite: Sendable {
    /// The request for this block alone.
    let request: CompareRequest
    let set: Int
    let epoch: Epoch
    let truncation: UInt32
    /// The last record that contributes to the block on this disk.
    let newest: RecordNumber
    /// The checksum of the correct content.
    let content: Checksum
}

/// The progress of the comparison of replicas on one disk.
struct ReplicaScrub: Sendable {
    /// A primary's request that waits until its record is committed on this disk.
    struct HeldRequest: Sendable {
        let request: CompareRequest
        let primary: DiskID
        let epoch: Epoch
    }
    /// Blocks are skipped after this many inconclusive comparisons, and a set after this many
    /// unanswered ones in a row.
    private static let mostAttempts = 5

    /// The set that is being compared, and its remaining chunks.
    private(set) var set: SetID?
    private var chunks: ArraySlice<ChunkID> = []
    /// The next block of the first chunk, and the largest block count of any of its replicas.
    private var block = 0
    private var blockCount = 0
    private var attempts = 0
    private var silences = 0
    private(set) var open: Comparison?
    /// Rewrites that wait for their content from a backup, oldest first.
    private var rewrites: [Rewrite] = []
    private var held: [Int: HeldRequest] = [:]

    // MARK: position

    /// Moves to the start of a set. Nil ends the pass.
    mutating func move(to set: SetID?, chunks: [ChunkID] = []) {
        self.set = set
        self.chunks = chunks[...]
        (block, blockCount, attempts, silences, open) = (0, 0, 0, 0, nil)
    }

    var chunk: ChunkID? { chunks.first }

    /// The next blocks of `chunk`, which has `count` blocks on this disk. At the end of the chunk,
    /// moves to the next one and returns nil.
    mutating func nextBlocks(count: Int) -> Range<Int>? {
        blockCount = max(blockCount, count)
        if block < blockCount { return block..<min(blockCount, block + CompareRequest.blocks) }
        chunks.removeFirst()
        (block, blockCount, attempts) = (0, 0, 0)
        return nil
    }

    // MARK: the open comparison

    mutating func begin(_ comparison: Comparison) { open = comparison }

    /// Adds the answer of a member, and returns the comparison with all answers so far.
    mutating func add(_ answer: CompareAnswer, from disk: DiskID) -> Comparison? {
        open?.answers.append((disk, answer.digests))
        blockCount = max(blockCount, Int(answer.blocks))
        return open
    }

    /// Ends the comparison and moves to the next blocks.
    mutating func finish() {
        block += CompareRequest.blocks
        (attempts, silences, open) = (0, 0, nil)
    }

    /// Ends an inconclusive comparison. The same blocks are tried a few more times.
    mutating func retry() {
        (silences, open) = (0, nil)
        attempts += 1
        if attempts >= Self.mostAttempts { finish() }
    }

    /// Ends a comparison that a member has not answered in time.
    mutating func noteSilence() {
        open = nil
        silences += 1
        if silences >= Self.mostAttempts { move(to: set) }
    }

    // MARK: waiting work

    mutating func awaitContent(of rewrite: Rewrite) {
        rewrites = rewrites.suffix(CompareRequest.blocks - 1) + [rewrite]
    }
    mutating func takeRewrite(_ request: CompareRequest, _ set: Int, _ epoch: Epoch) -> Rewrite? {
        rewrites.firstIndex { $0.request == request && $0.set == set && $0.epoch == epoch }
            .map { rewrites.remove(at: $0) }
    }

    mutating func hold(_ request: HeldRequest, _ set: Int) { held[set] = request }
    /// The held request of a set, if a commit up to this record releases it.
    mutating func release(_ set: Int, through number: RecordNumber) -> HeldRequest? {
        guard let waiting = held[set], waiting.request.number <= number else { return nil }
        return held.removeValue(forKey: set)
    }
}
