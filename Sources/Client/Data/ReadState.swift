// The read requests of one open file that are in flight, or answered but not yet consumed.

import Base
import ClientPure
import Platform

/// One read request for consecutive blocks of a file.
struct Fetch {
    enum Outcome {
        case pending
        /// The pieces of all its blocks.
        case answered([Piece])
        case failed
    }
    enum Origin: Equatable {
        case read
        /// The extended read-ahead of a stream, which the `ReadAheadBudget` pays for.
        case stream(UInt64)
        /// It replaces a fetch that failed, and is not replaced itself.
        case retry
        /// These pages of one block. Only the reader that started the fetch may use it.
        case pages(Range<Int>)
    }
    let id: UInt64
    let place: BlockPlace
    let first: FileBlock
    /// The number of blocks, 1 to 64.
    var count: Int
    let started: Instant
    var origin: Origin
    /// Set when the fetch is no longer pending. A reply thus wakes only the readers that need it.
    let hasEnded = Monitor(false)
    /// The disk to which the request was sent.
    var disk: DiskID?
    var outcome = Outcome.pending
    /// One bit for each block that was written after the fetch began. Later readers must not use
    /// these blocks.
    var poisoned: UInt64 = 0
    /// One bit for each consumed block.
    var taken: UInt64 = 0

    var isPending: Bool { if case .pending = outcome { true } else { false } }
    var hasFailed: Bool { if case .failed = outcome { true } else { false } }
    var pages: Range<Int>? { if case .pages(let pages) = origin { pages } else { nil } }
    /// The blocks that are neither consumed nor poisoned.
    var remaining: [FileBlock] {
        (0..<UInt32(count)).filter { (taken | poisoned) >> UInt64($0) & 1 == 0 }
            .map { FileBlock(rawValue: first.rawValue + $0) }
    }
    /// Whether all blocks are consumed.
    var isTaken: Bool { taken.nonzeroBitCount == count }
    /// Whether a reader may take the block from this fetch.
    func isUsable(for block: FileBlock) -> Bool {
        bit(of: block).map { poisoned & $0 == 0 && pages == nil } ?? false
    }
    func bit(of block: FileBlock) -> UInt64? {
        guard block.rawValue >= first.rawValue, block.rawValue - first.rawValue < UInt32(count)
        else { return nil }
        return 1 << UInt64(block.rawValue - first.rawValue)
    }
}

/// The fetches of one file.
struct ReadState {
    /// Unconsumed replies are evicted if there are more than this many, and they also exceed
    /// `keptBytes` plus the windows of the file's extended streams.
    private static let keptFetches = 64
    private static let keptBytes: UInt64 = 16 << 20
    /// The largest request, used for blocks that compress well.
    private static let maxBlocksPerRead = 16

    private var fetches: [Fetch] = []
    private var lastID: UInt64 = 0
    /// The size of the next request, adapted to the previous replies.
    private(set) var blocksPerRead = 2
    /// The window of each stream that has a share of the `ReadAheadBudget`.
    private var windows: [UInt64: UInt64] = [:]
    /// It changes only through its own methods.
    var replicas = ReplicaChoice()

    private func index(of id: UInt64) -> Int? {
        fetches.indices.first { fetches[$0].id == id }
    }
    subscript(id: UInt64) -> Fetch? { index(of: id).map { fetches[$0] } }

    /// The newest fetch from which a reader may take the block.
    func usableFetch(for block: FileBlock) -> Fetch? {
        fetches.indices.last { fetches[$0].isUsable(for: block) }.map { fetches[$0] }
    }

    mutating func add(
        _ place: BlockPlace, _ first: FileBlock, _ count: Int, _ origin: Fetch.Origin,
        poisoned: UInt64 = 0
    ) -> Fetch {
        lastID += 1
        let fetch = Fetch(
            id: lastID, place: place, first: first, count: count, started: BootClock.now(),
            origin: origin, poisoned: poisoned)
        fetches.append(fetch)
        return fetch
    }

    /// Evicts the oldest replies that no reader has consumed. A pending fetch holds no data yet,
    /// and evicting it would repeat its disk read.
    mutating func trim() {
        guard fetches.count > Self.keptFetches else { return }
        let limit = Int(windows.values.reduce(Self.keptBytes, +)) / Limits.block
        var (count, blocks) = (0, 0)
        for fetch in fetches where !fetch.isPending {
            count += 1
            blocks += fetch.count
        }
        while count > Self.keptFetches, blocks > limit,
            let oldest = fetches.firstIndex(where: { !$0.isPending })
        {
            count -= 1
            blocks -= fetches.remove(at: oldest).count
        }
    }

    /// Sets the window of an extended stream; nil if the stream has ended.
    mutating func setWindow(_ bytes: UInt64?, of stream: UInt64) { windows[stream] = bytes }
    /// Frees the replies of a stream that has lost its share.
    mutating func discard(_ stream: UInt64) {
        windows[stream] = nil
        fetches.removeAll { $0.origin == .stream(stream) && !$0.isPending }
    }

    mutating func sent(_ id: UInt64, to disk: DiskID) {
        if let index = index(of: id) { fetches[index].disk = disk }
    }
    /// Returns the fetch, whose readers the caller must wake.
    mutating func fail(_ id: UInt64) -> [Fetch] {
        guard let index = index(of: id) else { return [] }
        fetches[index].outcome = .failed
        if let disk = fetches[index].disk {
            replicas.reject(disk, of: fetches[index].place.set, at: BootClock.now())
        }
        return [fetches[index]]
    }
    /// Fails a fetch whose server is silent or gone, and with it all that wait for the same disk.
    /// Their own errors would arrive one by one, and a reader would repeat each separately.
    mutating func abandonDisk(of id: UInt64) -> [Fetch] {
        guard let fetch = self[id], fetch.isPending else { return [] }
        return fetches.filter { $0.isPending && $0.disk == fetch.disk }.flatMap { fail($0.id) }
    }
    /// Removes all failed fetches. Returns the blocks to fetch again, in ascending order.
    mutating func removeFailed() -> [FileBlock] {
        defer { fetches.removeAll(where: \.hasFailed) }
        let failed = fetches.filter { $0.hasFailed && $0.origin != .retry && $0.pages == nil }
        return Set(failed.flatMap(\.remaining)).sorted()
    }

    /// Stores a reply for the first `answered` blocks, or for the requested pages if that is 0.
    /// Returns a new fetch for any blocks that remain.
    mutating func complete(_ id: UInt64, _ pieces: [Piece], blocks answered: Int, bytes: Int)
        -> Fetch?
    {
        guard let index = index(of: id) else { return nil }
        let asked = fetches[index].count
        fetches[index].outcome = .answered(pieces)
        if fetches[index].pages != nil {
            if answered > 0 { fetches[index].origin = .read }
            return nil
        }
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
            fetch.place, first, asked - answered, fetch.origin,
            poisoned: fetch.poisoned >> UInt64(answered))
    }

    /// The reply of a fetch that has ended. Nil if the fetch has failed or lacks the block.
    func pieces(of id: UInt64, for block: FileBlock) -> [Piece]? {
        guard let fetch = self[id], fetch.bit(of: block) != nil,
            case .answered(let pieces) = fetch.outcome
        else { return nil }
        return pieces
    }

    /// Marks a block as consumed. The fetch is removed with its last block.
    mutating func consume(_ block: FileBlock, of id: UInt64) {
        guard let index = index(of: id) else { return }
        fetches[index].taken |= fetches[index].bit(of: block) ?? 0
        if fetches[index].isTaken { fetches.remove(at: index) }
    }

    /// Makes the fetches of a block unusable, because the block is about to change.
    mutating func poison(_ block: FileBlock) {
        replicas.invalidate()
        for index in fetches.indices {
            if let bit = fetches[index].bit(of: block) { fetches[index].poisoned |= bit }
        }
    }

    mutating func poisonAll() {
        replicas.invalidate()
        for index in fetches.indices { fetches[index].poisoned = .max }
    }
}
