// One file that is open here: everything the client knows of it and has not given back yet.
//
// Invariants:
//  1. All handles of a file share one, so that each sees the others' writes at once.
//  2. Calls that write bytes or truncate take turns, in which an appending write sees the end of
//     the file; reads, flushes and attributes never wait for a turn.
//  3. Attributes only go forward: an answer older than the newest one known changes nothing.
//  4. Nothing is read while a size could meet chunks of another content: attributes and layout
//     that came in different answers are torn until one answer has both.

package import Base
import Blocks
import Caching
import Logging
import Platform
import Synchronization
import Wire

/// A read on its way, for blocks of one file.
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
    /// 1 to 64.
    var count: Int
    let started: Instant
    /// Who was asked.
    var disk: DiskID?
    var outcome = Outcome.pending
    /// A bit for each block whose content here may be older than what was acknowledged since, so
    /// that no reader who comes later may use it.
    var poisoned: UInt64 = 0
    /// A bit for each block that a reader took.
    var taken: UInt64 = 0

    /// Whether readers took every block of it.
    var isTaken: Bool { taken.nonzeroBitCount == count }
    /// Whether a reader may use it for a block.
    func isUsable(for block: FileBlock) -> Bool {
        bit(of: block).map { poisoned & $0 == 0 } ?? false
    }
    func bit(of block: FileBlock) -> UInt64? {
        guard block >= first, block.rawValue - first.rawValue < UInt32(count) else { return nil }
        return 1 << UInt64(block.rawValue - first.rawValue)
    }
}

/// A file that is open; shared by its handles, the flusher and answers from the network.
final class OpenInode: Sendable {
    struct State {
        /// What its opens and writes belong to. When it ends, the file goes on in another one.
        var session: ClientSession
        var attributes: Attributes
        var map: FileMap
        var tag: CacheTag
        var buffer = WriteBuffer()
        var probe = CompressionProbe()
        var fetches: [Fetch] = []
        var lastFetch: UInt64 = 0
        /// Blocks worth asking for at once, by how much came back the last times.
        var blocksPerRead = 2
        /// Handles, and calls that use it without one.
        var users = 0
        var scatter = Scatter()
        /// Handles that may write.
        var writers = 0
        /// Parts that the kernel is about to get, and how many it is getting now.
        var planned: [Range<UInt64>] = []
        var loans = 0
        /// Opens that the leader counts.
        var opens = 0
        /// Handles through which the kernel can map the file and dirty its pages.
        var mappers = 0
        /// It lost its last name here, so nobody misses its content after the last close.
        var isRemoved = false
        /// When the file was last known to have no stale data beyond its end (K21).
        var tailCheckedAt: Instant?
        var tail = FileTail()
        /// Zeros were written where something was.
        var isPunched = false
        /// Somebody set its mtime since the last write.
        var isDated = false
        /// It was emptied here: new content is not to be lost with the old, and goes out as soon as
        /// all of it was written.
        var isEmptied = false
        var isWriting = false
        var isExtending = false
        /// What the masters were last told of; explains what they say next.
        var told: FileEnd?
        var isListed = false
        /// The time that somebody had set, and that a write has replaced.
        var future: Timestamp?
        /// Attributes and map came in different answers.
        var isInconsistent = false
        /// How often somebody else changed the file, and when that was seen last.
        var changes = 0
        var changedAt = Instant.zero
        /// The last news of the file came no later: who answers for it has to know as much.
        var heardAt = BootClock.now()
        /// An answer to a question of then proved the map.
        var provenAt = BootClock.now()
        /// The cached size and content were current at this time (K2).
        var validatedAt = BootClock.now()
        /// The caches reflect all writes of other clients up to this change time.
        var validatedChange: Timestamp
        /// When the cell last had nothing of a block that has a place.
        var missedAt = Instant.zero
        /// It has no capabilities.
        var isPlain = false
        /// A kernel may keep what was read.
        var isKept = false
        /// It must not, and does not know since then.
        var newsSince: Instant?
        /// The size in the last attributes that a caller got, and when it first got that size.
        var reportedSize = (bytes: UInt64.max, at: Instant.zero)
        /// Reads of a kernel that has not had the answer.
        var kernelReads = 0
        /// Errors of which some handle was told; a new one hears of the others (K6).
        var heard: UInt64 = 0
        /// Who tells the kernel.
        let news: InvalidationQueue

        init(
            _ attributes: Attributes, _ layout: Layout, _ session: ClientSession,
            _ news: InvalidationQueue
        ) {
            self.session = session
            self.attributes = attributes
            validatedChange = attributes.changed
            // Create and open answer with the first chunk.
            map = FileMap(layout, first: 0, count: 1)
            tag = CacheTag(truncation: layout.truncation, attributes: attributes)
            self.news = news
        }

        /// Whether the file has buffered writes or can get some.
        var isWritable: Bool { writers > 0 || !buffer.isClean }
        /// The size with what was written here.
        var size: UInt64 { max(attributes.size, buffer.end ?? 0) }

        /// Whether the masters' size covers everything that is acknowledged.
        var isSizeKnown: Bool {
            let settlement = buffer.settlement(of: attributes.size)
            return !buffer.isStranded && settlement.map { $0.end <= attributes.size } ?? true
        }

        /// The attributes with what was written here.
        var shown: Attributes {
            var shown = attributes
            shown.size = size
            if tail.isSparse || isPunched { shown.flags.insert(.sparse) }
            if let modified = buffer.modified {
                shown.modified =
                    attributes.modified == future ? modified : max(shown.modified, modified)
                shown.changed = max(shown.changed, modified)
            }
            return shown
        }

        /// The time of a write that begins now. Times never go back, but a write replaces one that
        /// somebody set into the future.
        mutating func date(_ now: Timestamp) -> Timestamp {
            let last = shown.modified
            if last - now > .seconds(1) {
                future = attributes.modified
                return now
            }
            return max(now, last + Interval(nanoseconds: 1))
        }
    }

    let inode: InodeID
    let state: Monitor<State>
    private let budget: WriteBudget
    private let flusher: FlushList
    private let losses: LossLog

    init(
        _ attributes: Attributes, _ layout: Layout, session: ClientSession, data: DataPath
    ) {
        inode = attributes.inode
        budget = data.budget
        flusher = data.flushList
        losses = data.losses
        state = Monitor(State(attributes, layout, session, data.invalidations), rank: .inode)
    }

    var session: ClientSession { state.withLock { $0.session } }
    var flags: InodeFlags { state.withLock { $0.attributes.flags } }

    /// Changes the write buffer, wakes who waits for it, keeps the accounts and tells of losses.
    func change<Result>(_ body: (inout State) -> Result) -> Result {
        var (delta, mustList) = (0, false)
        let result = state.update { state -> Result in
            let (before, wasDeferred) = (state.buffer.accounts, state.buffer.isDeferred)
            let result = body(&state)
            mustList = !state.isListed && !state.buffer.isClean
            if mustList { state.isListed = true }
            let after = state.buffer.accounts
            delta = after.bytes - before.bytes
            // Record a loss under the lock, before a waiting sync can see the buffer clean.
            if after.failures > before.failures {
                (state.tail, state.tailCheckedAt) = (FileTail(), nil)
                budget.noteLoss()
                report(lostBytes: after.lost - before.lost, state, wasDeferred: wasDeferred)
            }
            if wasDeferred != state.buffer.isDeferred {
                flusher.countDeferred(wasDeferred ? -1 : 1)
            }
            return result
        }
        if delta != 0 { budget.adjust(inode, by: delta) }
        if mustList { flusher.add(self) }
        return result
    }

    private func report(lostBytes count: Int, _ state: State, wasDeferred: Bool) {
        guard count > 0, let error = state.buffer.lastFailure, error != .stale, !state.isRemoved
        else { return }
        let description = "\(count) written bytes are lost: \(error)"
        if wasDeferred || state.writers == 0 {
            losses.record(inode, error, description)
        } else {
            losses.log(inode, description)
        }
    }

    /// The cell answered one extent.
    func answer(_ block: FileBlock, _ outcome: ExtentOutcome) {
        let wantsFlusher = change { state -> Bool in
            state.buffer.answer(block, outcome)
            return state.buffer.hasReady || state.buffer.isStranded
                || state.buffer.unsettledBytes >= budget.settleBytes
        }
        if wantsFlusher { flusher.wake() }
    }

    /// Its last name went: what nobody can read any more need not be written.
    func discardIfUnused() {
        change { state in
            if state.users == 0 { state.buffer.abandon(nil) }
        }
    }
    /// The masters do not have the file. Only its open handles can miss the buffered data.
    func abandonMissing() {
        change { state in
            state.isRemoved = true
            state.buffer.abandon(state.users > 0 ? .io : nil)
        }
    }

    /// Takes the turn to write or truncate. Errors: interrupted, timedOut.
    func beginWrite(_ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { state -> Void? in
            guard !state.isWriting, state.loans == 0 else { return nil }
            state.isWriting = true
            return ()
        }
    }
    func endWrite() { state.update { $0.isWriting = false } }

    /// Nobody else tells the masters where the file ends, until `endExtend`. Errors: interrupted,
    /// timedOut.
    func beginExtend(_ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { state -> Void? in
            guard !state.isExtending else { return nil }
            state.isExtending = true
            return ()
        }
    }
    func endExtend() { state.update { $0.isExtending = false } }
}

/// A handle of an open file.
package final class OpenFile: Sendable {
    /// The file.
    package let inode: InodeID
    let node: OpenInode
    let options: OpenOptions
    /// How many errors of the file this handle was told at flush or sync (K6), and by write.
    let reported: Mutex<(flush: UInt64, write: UInt64)>
    let readAhead = Mutex(ReadAhead())
    /// The last close that its overwrites follow, and the file's directory at that time (K19).
    let ordered = Mutex<(close: UInt64, directory: InodeID)?>(nil)
    /// The client's core counts it, not the leader.
    let isLocal: Bool

    init(node: OpenInode, options: OpenOptions, isLocal: Bool) {
        self.isLocal = isLocal
        inode = node.inode
        self.node = node
        self.options = options
        let heard = node.state.withLock { $0.heard }
        reported = Mutex((heard, heard))
    }
}

/// Bounds what was written and is not safe yet (S10).
final class WriteBudget: Sendable {
    /// A file below this may always go on, however full the rest is.
    private static let fileMinimum = 1 << 20

    private struct State {
        var used = 0
        var files: [InodeID: Int] = [:]
    }
    let bound: Int
    private let state = Monitor(State())
    private let hasFailed = Atomic<Bool>(false)
    /// Something that was written is lost.
    var hasLosses: Bool { hasFailed.load(ordering: .relaxed) }
    func noteLoss() { hasFailed.store(true, ordering: .relaxed) }

    init(bound: Int) {
        self.bound = max(bound, 4 * Self.fileMinimum)
    }

    /// A file whose unsettled bytes reach this is settled in the background: sooner where many
    /// files share the room, as nobody else gives any back.
    var settleBytes: Int { isUnderPressure ? bound / 8 : bound / 8 * 3 }

    var used: Int { state.withLock { $0.used } }
    /// Whether old bytes should be sent to make room.
    var isUnderPressure: Bool { state.withLock { $0.used > bound / 2 } }

    func adjust(_ inode: InodeID, by delta: Int) {
        let body = { (state: inout State) in
            state.used += delta
            let held = (state.files[inode] ?? 0) + delta
            state.files[inode] = held == 0 ? nil : held
        }
        if delta > 0 { state.withLock(body) } else { state.update(body) }
    }

    /// Whether a file may hold more now.
    func hasRoom(_ inode: InodeID) -> Bool { state.withLock { Self.allows($0, inode, bound) } }
    /// Waits until a file may hold more: a share of the bound for each file, so that one file
    /// whose set is stalled leaves room for others. Errors: interrupted, timedOut.
    func waitForRoom(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { Self.allows($0, inode, bound) ? () : nil }
    }
    private static func allows(_ state: State, _ inode: InodeID, _ bound: Int) -> Bool {
        let held = state.files[inode] ?? 0
        return held < fileMinimum || (state.used < bound && held < bound / 4 * 3)
    }
}

/// The open files that have unsafe bytes, for the flusher.
final class FlushList: Sendable {
    private struct State {
        /// A file that was closed and opened again may be there twice.
        var nodes: [InodeID: [OpenInode]] = [:]
        var isWoken = false
        var isClosed = false
    }
    private let state = Monitor(State(), rank: .table)

    private let deferredFiles = Atomic<Int>(0)
    private let progress = Atomic<Int64>(0)

    /// Whether some closed file has writes that a crash would lose.
    var hasDeferred: Bool { deferredFiles.load(ordering: .acquiring) > 0 }
    func countDeferred(_ change: Int) { deferredFiles.add(change, ordering: .releasing) }

    /// All writes to closed files from before this time are settled.
    var settledThrough: Instant {
        get { Instant(nanoseconds: progress.load(ordering: .acquiring)) }
        set { progress.store(newValue.nanoseconds, ordering: .releasing) }
    }

    func add(_ node: OpenInode) {
        state.withLock { $0.nodes[node.inode, default: []].append(node) }
    }
    /// Something can go on now.
    func wake() { state.update { $0.isWoken = true } }
    func close() { state.update { $0.isClosed = true } }
    /// Waits for a poke or so long; nil when closed.
    func next(atMost interval: Interval) -> [OpenInode]? {
        state.wait(atMost: interval) { state -> Void? in
            state.isWoken || state.isClosed ? () : nil
        }
        return state.withLock { state in
            state.isWoken = false
            return state.isClosed ? nil : Self.sorted(state)
        }
    }
    /// The files now.
    var nodes: [OpenInode] { state.withLock { Self.sorted($0) } }
    private static func sorted(_ state: State) -> [OpenInode] {
        state.nodes.sorted { $0.key < $1.key }.flatMap(\.value)
    }
    /// Takes a file off if it is clean; true then.
    func removeClean(_ node: OpenInode) -> Bool {
        state.withLock { list -> Bool in
            let isClean = node.state.withLock { state -> Bool in
                if state.buffer.isClean { state.isListed = false }
                return state.buffer.isClean
            }
            if isClean {
                let others = list.nodes[node.inode]?.filter { $0 !== node } ?? []
                list.nodes[node.inode] = others.isEmpty ? nil : others
            }
            return isClean
        }
    }
}
