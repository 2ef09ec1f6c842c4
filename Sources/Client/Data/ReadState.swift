// The read requests of one open file that are in flight, or answered but not yet consumed.

import Base
import Caching
import Platform
import Wire

/// One read request for consecutive blocks of a file.
struct Fetch {
    enum Outcome {
        case pending
        /// The pieces of all its blocks.
        case answered([Piece])
        case failed
    }
    let id: UInt64
    let place: LayoutChunk
    let first: FileBlock
    /// The number of blocks, 1 to 64.
    var count: Int
    let started: Instant
    /// The disk to which the request was sent.
    var disk: DiskID?
    var outcome = Outcome.pending
    /// One bit for each block that was written after the fetch began. Later readers must not use
    /// these blocks.
    var poisoned: UInt64 = 0
    /// One bit for each consumed block.
    var taken: UInt64 = 0

    /// Whether all blocks are consumed.
    var isTaken: Bool { taken.nonzeroBitCount == count }
    /// Whether a reader may take the block from this fetch.
    func isUsable(for block: FileBlock) -> Bool {
        bit(of: block).map { poisoned & $0 == 0 } ?? false
    }
    func bit(of block: FileBlock) -> UInt64? {
        guard block >= first, block.rawValue - first.rawValue < UInt32(count) else { return nil }
        return 1 << UInt64(block.rawValue - first.rawValue)
    }
}

/// The fetches of one file.
struct ReadState {
    /// How a wait for a fetch ends.
    enum End {
        case pieces([Piece])
        case failed
        /// The replica on this disk was too slow.
        case late(DiskID?)
    }
    /// After this time a fetch is abandoned in favour of another replica.
    private static let fetchTimeout = Interval.milliseconds(500)
    private static let maxFetches = 64
    /// The largest request, used for blocks that compress well.
    private static let maxBlocksPerRead = 16

    private var fetches: [Fetch] = []
    private var lastID: UInt64 = 0
    /// The size of the next request, adapted to the previous replies.
    private(set) var blocksPerRead = 2

    private func index(of id: UInt64) -> Int? { fetches.firstIndex { $0.id == id } }
    subscript(id: UInt64) -> Fetch? { index(of: id).map { fetches[$0] } }

    /// The newest fetch from which a reader may take the block.
    func usableFetch(for block: FileBlock) -> UInt64? {
        fetches.last { $0.isUsable(for: block) }?.id
    }

    mutating func add(_ place: LayoutChunk, _ first: FileBlock, _ count: Int, poisoned: UInt64 = 0)
        -> Fetch
    {
        lastID += 1
        let fetch = Fetch(
            id: lastID, place: place, first: first, count: count, started: BootClock.now(),
            poisoned: poisoned)
        fetches.append(fetch)
        return fetch
    }
    /// Evicts the oldest fetches that no reader has consumed.
    mutating func trim() { fetches.removeFirst(max(0, fetches.count - Self.maxFetches)) }

    mutating func sent(_ id: UInt64, to disk: DiskID) {
        if let index = index(of: id) { fetches[index].disk = disk }
    }
    mutating func fail(_ id: UInt64) {
        if let index = index(of: id) { fetches[index].outcome = .failed }
    }

    /// Stores a reply for the first `answered` blocks. Returns a new fetch for any that remain.
    mutating func complete(_ id: UInt64, _ pieces: [Piece], blocks answered: Int, bytes: Int)
        -> Fetch?
    {
        guard let index = index(of: id) else { return nil }
        let asked = fetches[index].count
        fetches[index].outcome = .answered(pieces)
        if answered == asked {
            if asked == blocksPerRead, bytes * 2 <= Limits.frameData {
                blocksPerRead = min(asked * 2, Self.maxBlocksPerRead)
            }
            return nil
        }
        blocksPerRead = answered
        fetches[index].count = answered
        fetches[index].taken &= (1 << UInt64(answered)) - 1
        let fetch = fetches[index]
        let first = FileBlock(rawValue: fetch.first.rawValue + UInt32(answered))
        return add(
            fetch.place, first, asked - answered, poisoned: fetch.poisoned >> UInt64(answered))
    }

    /// Returns nil while the reader should keep waiting. Removes a failed or late fetch.
    mutating func poll(_ id: UInt64, for block: FileBlock) -> End? {
        guard let index = index(of: id), fetches[index].bit(of: block) != nil else {
            return .failed
        }
        switch fetches[index].outcome {
        case .answered(let pieces): return .pieces(pieces)
        case .failed:
            fetches.remove(at: index)
            return .failed
        case .pending:
            guard BootClock.now() - fetches[index].started > Self.fetchTimeout else { return nil }
            return .late(fetches.remove(at: index).disk)
        }
    }

    /// Marks a block as consumed. The fetch is removed with its last block.
    mutating func consume(_ block: FileBlock, of id: UInt64) {
        guard let index = index(of: id) else { return }
        fetches[index].taken |= fetches[index].bit(of: block) ?? 0
        if fetches[index].isTaken { fetches.remove(at: index) }
    }

    /// Makes the fetches of a block unusable, because the block is about to change.
    mutating func poison(_ block: FileBlock) {
        for index in fetches.indices {
            if let bit = fetches[index].bit(of: block) { fetches[index].poisoned |= bit }
        }
    }

    mutating func poisonAll() { for index in fetches.indices { fetches[index].poisoned = .max } }
}
