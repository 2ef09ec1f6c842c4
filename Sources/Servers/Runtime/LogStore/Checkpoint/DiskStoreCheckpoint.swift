// Schedules and writes the checkpoints of a store, and loads one at startup.
//
//   start:  read both heads -> load the newer -> (bad: load the older) -> replay from its position
//   later:  create the file if needed -> write the blocks -> sync -> confirm it in the superblock
//           -> recycle segments
//
// Invariants:
//  1. The newest durable checkpoint is never overwritten, because two files alternate.
//  2. A segment is recycled only if it has no live records, the new checkpoint is durable, and the
//     previous checkpoint does not replay it. That one is the fallback if the new one is damaged.
//  3. No segment that the confirmed checkpoint lists is recycled. A start from any other checkpoint
//     may free such a segment, so it withdraws the confirmation first. So does a start that finds a
//     listed file missing.

import Base

struct CheckpointState: Sendable {
    enum Purpose: Hashable, Sendable {
        case readHead(UInt8)
        case readBlock(UInt8, offset: Int)
        case create, write, sync
    }
    /// The header of a checkpoint that was found at startup.
    struct Head: Hashable, Sendable {
        var file: UInt8
        var sequence: UInt64
    }
    var operations: [DiskOperation: Purpose] = [:]
    /// Files that exist.
    var files: [UInt8] = []
    /// Whether this run started from a checkpoint.
    var isLoaded = false
    var sequence: UInt64 = 0
    var nextFile: UInt8 = 0
    /// The log position of the newest durable checkpoint.
    var position: LogPosition?
    /// The bytes logged since the last checkpoint began.
    var bytes = 0
    /// The size of the newest durable checkpoint.
    var size = 0
    /// The last time at which a checkpoint was in progress.
    var seen = Instant.zero
    /// A checkpoint is needed to record new damage, or because the last startup was slow.
    var isNews = false
    /// When a checkpoint is due for `isNews` or to free segments.
    var tidyTime = Instant(nanoseconds: .max)
    var isStopping = false
    var writer: CheckpointWriter?
    /// The last checkpoint failed for lack of space. The next one waits until `wake`.
    var isRefused = false
    /// No checkpoint has succeeded since one lacked space, so no segment can be recycled.
    var lacksSpace = false
    var wake = Instant(nanoseconds: .max)
    // Startup
    var waiting = 0
    /// The checkpoints that have not been tried, oldest first.
    var heads: [Head] = []
    var loading: Head?
    var content: CheckpointContent?
    /// The replay position and the segments of the loaded checkpoint, until the replay begins.
    var start: LogStart?
    /// Whether the superblock confirms the loaded checkpoint.
    var isConfirmed = false
    /// The offsets of the next block to decode, and of the next block to read.
    var offset = 0
    var readOffset = 0
    /// Blocks that were read, by offset.
    var arrived: [Int: [UInt8]] = [:]
}

extension DiskStore {
    /// The most checkpoint blocks that are read or written concurrently.
    static var blocksInFlight: Int { 2 }
    private static var refusedPause: Interval { .seconds(1) }
    /// The pause between checkpoints that only free space. Two pauses and the retention of free
    /// segments total less than a minute. A large index lengthens the pause, so that checkpoints
    /// write at most `tidyRate` bytes per second.
    private static var tidyPause: Interval { .seconds(15) }
    private static var tidyRate: Int64 { 8 << 20 }
    /// The pause before a checkpoint that records new damage.
    private static var newsPause: Interval { .seconds(1) }
    /// Blocks between syncs. The log's groups wait for one such step, not for the whole checkpoint.
    private static var blocksPerSync: Int { 8 }
    /// Bytes of log for each byte of a large checkpoint: checkpoints take 4 % of the writes.
    private static var logRatio: UInt64 { 25 }
    /// A start is slow if it visits so many segments, or replays the log of so many runs. The last
    /// segment of each run has no footer.
    private static var slowStart: (segments: Int, runs: Int) { (256, 4) }

    private var checkpointIdentity: SegmentIdentity {
        guard let superblock = log.superblock else { preconditionFailure("no superblock") }
        return SegmentIdentity(cell: superblock.cell, disk: superblock.disk, generation: 0)
    }

    private mutating func issue(_ purpose: CheckpointState.Purpose) -> DiskOperation {
        let operation = log.newOperation()
        checkpoints.operations[operation] = purpose
        return operation
    }

    mutating func checkpointCompleted(
        _ operation: DiskOperation, _ result: DiskResult
    ) -> [StoreOutput] {
        guard let purpose = checkpoints.operations.removeValue(forKey: operation) else {
            return []
        }
        let bytes = Array(result.content)
        switch purpose {
        case .readHead(let file): return headRead(file, bytes)
        case .readBlock(let file, let offset):
            guard file == checkpoints.loading?.file else { return [] }
            checkpoints.arrived[offset] = bytes
            return loadBlocks()
        case .create, .write, .sync:
            if case .failed(let why) = result {
                guard why == .noSpace else {
                    return fail(.disk(.checkpoint(checkpoints.writer?.file ?? 0), why))
                }
                (checkpoints.isRefused, checkpoints.lacksSpace) = (true, true)
                if purpose == .create { checkpoints.files.removeLast() }
            }
            if purpose == .sync, !checkpoints.isRefused {
                return take([log.confirm(checkpoint: checkpoints.sequence)])
            }
            if purpose != .sync { checkpoints.writer?.inFlight -= 1 }
            return checkpoints.isRefused ? giveUp() : writeBlocks()
        }
    }

    /// Abandons the checkpoint because the file system is full. The previous one stays valid (C20).
    private mutating func giveUp() -> [StoreOutput] {
        guard let writer = checkpoints.writer, writer.inFlight == 0 else { return [] }
        checkpoints.writer = nil
        checkpoints.bytes = max(configuration.checkpointInterval, Int(payback))
        if !writer.isFinal { return [] }
        checkpoints.isStopping = false
        return [.stopped]
    }

    // Startup

    mutating func loadCheckpoint() -> [StoreOutput] {
        phase = .loading
        // The head of the confirmed checkpoint may be damaged. Its sequence is not used again.
        checkpoints.sequence = log.superblock?.checkpoint ?? 0
        checkpoints.waiting = checkpoints.files.count
        if checkpoints.files.isEmpty { return loadNext() }
        return checkpoints.files.map {
            .disk(
                .read(
                    issue(.readHead($0)), .checkpoint($0), offset: 0,
                    length: CheckpointBlock.headerSize))
        }
    }

    private mutating func headRead(_ file: UInt8, _ bytes: [UInt8]) -> [StoreOutput] {
        do throws(DecodeError) {
            let header = try CheckpointBlock(decoding: bytes[...])
            if header.identity == checkpointIdentity {
                checkpoints.heads.append(.init(file: file, sequence: header.sequence))
                checkpoints.sequence = max(checkpoints.sequence, header.sequence)
            }
        } catch .version(let format, let found) {
            return fail(.version(format, found: found))
        } catch {}
        checkpoints.waiting -= 1
        guard checkpoints.waiting == 0 else { return [] }
        checkpoints.heads.sort { $0.sequence < $1.sequence }
        return loadNext()
    }

    /// Loads the newest untried checkpoint. If none is left, the whole log is replayed.
    private mutating func loadNext() -> [StoreOutput] {
        checkpoints.content = CheckpointContent(configuration.index)
        checkpoints.arrived = [:]
        checkpoints.offset = 0
        checkpoints.readOffset = 0
        checkpoints.loading = checkpoints.heads.popLast()
        guard checkpoints.loading != nil else { return beginReplay() }
        return loadBlocks()
    }

    /// Decodes the blocks that have arrived, in order, and reads ahead.
    private mutating func loadBlocks() -> [StoreOutput] {
        guard let head = checkpoints.loading else { return [] }
        var outputs: [StoreOutput] = []
        let identity = checkpointIdentity
        repeat {
            let window = Self.blocksInFlight * CheckpointBlock.stride
            while checkpoints.readOffset < checkpoints.offset + window {
                let offset = checkpoints.readOffset
                outputs.append(
                    .disk(
                        .read(
                            issue(.readBlock(head.file, offset: offset)), .checkpoint(head.file),
                            offset: offset, length: CheckpointBlock.stride)))
                checkpoints.readOffset += CheckpointBlock.stride
            }
            guard let bytes = checkpoints.arrived.removeValue(forKey: checkpoints.offset) else {
                return outputs
            }
            do throws(DecodeError) {
                let isLast = try checkpoints.content?.add(
                    block: bytes, identity: identity, sequence: head.sequence)
                if isLast == true { return outputs + install(head) }
            } catch { return outputs + loadNext() }
            checkpoints.offset += CheckpointBlock.stride
        } while true
    }

    private mutating func install(_ head: CheckpointState.Head) -> [StoreOutput] {
        guard let content = checkpoints.content else { preconditionFailure("nothing was loaded") }
        checkpoints.content = nil
        checkpoints.loading = nil
        checkpoints.arrived = [:]
        ledgers = content.ledgers
        usage = ledgers.reduce(StoreUsage()) { $0 + $1.usage }
        chunks = content.chunks
        for chunk in content.archiveChunks { archive.update(chunk, to: chunks[chunk]) }
        book = content.book
        dropped = content.dropped
        scrubber.progress = content.scrub
        checkpoints.isLoaded = true
        checkpoints.nextFile = 1 - head.file
        checkpoints.position = content.position
        checkpoints.size = content.size
        checkpoints.start = LogStart(position: content.position, segments: content.segments)
        checkpoints.isConfirmed = head.sequence > 0 && head.sequence == log.superblock?.checkpoint
        // A new segment may take the number of a lost file, and the next start must visit it.
        let present = Set(log.files.unknown)
        if content.segments.contains(where: { !present.contains($0.number) }) {
            checkpoints.isConfirmed = false
        }
        return beginReplay()
    }

    private mutating func beginReplay() -> [StoreOutput] {
        phase = .replaying
        guard checkpoints.isConfirmed || log.superblock?.checkpoint == 0 || isReadOnly else {
            return take([log.confirm(checkpoint: 0)])
        }
        let start = checkpoints.start
        checkpoints.start = nil
        return take(log.replay(from: start, isConfirmed: checkpoints.isConfirmed))
    }

    /// Continues once the superblock's confirmation, or its withdrawal, is durable.
    mutating func confirmationWritten() -> [StoreOutput] {
        phase == .replaying ? beginReplay() : checkpointDone()
    }

    /// Makes the next start faster than this one, even if nothing is written in between.
    mutating func requestCheckpointAfterSlowStart() {
        let replayed = log.files.live(from: checkpoints.position?.generation ?? 0)
        let runs = Set(replayed.map { $0.generation >> 24 }).count
        checkpoints.isNews =
            !checkpoints.isConfirmed && log.files.count >= Self.slowStart.segments
            || payback > 0 && runs >= Self.slowStart.runs
    }

    // Writing

    package mutating func expediteMark() { log.expediteMark() }

    /// Writes a final checkpoint, so that the next startup is fast. `.stopped` follows.
    package mutating func stop() -> [StoreOutput] {
        checkpoints.isStopping = true
        return checkpointIfDue()
    }

    /// Begins a checkpoint if one is due. Only a call with `now` retries after a lack of space.
    mutating func checkpointIfDue(_ now: Instant? = nil) -> [StoreOutput] {
        checkpoints.tidyTime = Instant(nanoseconds: .max)
        guard phase == .ready else { return [] }
        guard checkpoints.writer == nil else {
            if let now { checkpoints.seen = now }
            return []
        }
        if checkpoints.isRefused, let now {
            if checkpoints.wake == Instant(nanoseconds: .max) {
                checkpoints.wake = now + Self.refusedPause
            } else if checkpoints.wake <= now {
                checkpoints.wake = Instant(nanoseconds: .max)
                checkpoints.isRefused = false
            }
        }
        if checkpoints.isRefused { return [] }
        let isDue =
            checkpoints.isStopping || UInt64(checkpoints.bytes) >= interval || givesRoom()
            || givesBack(now)
        return isDue ? beginCheckpoint() : []
    }

    /// The bytes of log between checkpoints. A disk with little data uses a shorter interval,
    /// because the cleaner can choose only segments before the newest checkpoint.
    private var interval: UInt64 {
        max(min(UInt64(configuration.checkpointInterval), 2 * idleLimit), payback)
    }

    /// Bytes that must be logged or freed to justify a checkpoint; 0 while checkpoints are small.
    private var payback: UInt64 {
        let size = checkpoints.size
        return size > configuration.largeCheckpoint ? UInt64(size) * Self.logRatio : 0
    }

    /// Whether the room lasts well beyond the next regular checkpoint.
    private var canPostpone: Bool { payback > 0 && log.room > shortRoom + 2 * payback }

    /// Whether a checkpoint is due to free segments, to give the cleaner candidates, or to record
    /// damage for a restart.
    private mutating func givesBack(_ now: Instant?) -> Bool {
        let idle = idleBytes()
        if idle >= idleLimit { return true }
        let isAhead = log.position.generation > checkpoints.position?.generation ?? 0
        let feedsCleaner = cleaner.isHungry && isAhead && (!canPostpone || isWasteful())
        let frees = idle > 0 && (idle >= payback || !canPostpone)
        let isWanted = frees || feedsCleaner || checkpoints.isNews
        guard isWanted, let now else { return false }
        let cost = Interval(
            nanoseconds: Int64(indexMemory) * 1_000 / Self.tidyRate * 1_000_000)
        let pause = checkpoints.isNews ? Self.newsPause : Self.tidyPause
        let due = checkpoints.seen + max(pause, cost)
        if due <= now { return true }
        checkpoints.tidyTime = due
        return false
    }

    /// Whether low room requires a checkpoint. It must free many segments or, if room is urgently
    /// needed, free any segment or give the cleaner more candidates.
    private mutating func givesRoom() -> Bool {
        guard log.room < cleaningStart else { return false }
        let idle = idleBytes()
        if canPostpone, idle < payback { return false }
        let segment = UInt64(log.superblock?.segmentSize ?? 0)
        let isUrgent = log.room < urgentRoom
        if idle >= max(segment, min(segment * 64, log.totalBytes / 64)) { return true }
        let isAhead = log.position.generation > checkpoints.position?.generation ?? 0
        return isUrgent && (idle > 0 || (isAhead && cleaner.victim == nil))
    }

    private mutating func beginCheckpoint() -> [StoreOutput] {
        let position = log.position
        let before = min(position.generation, checkpoints.position?.generation ?? 0)
        let segments = log.segments
        let released = segments.filter {
            $0.generation > 0 && $0.generation < before && book.isIdle($0.number)
        }
        let isReleased = Set(released)
        trimRecentRecords(before: before)
        checkpoints.sequence += 1
        checkpoints.bytes = 0
        checkpoints.isNews = false
        let file = checkpoints.nextFile
        checkpoints.writer = CheckpointWriter(
            identity: checkpointIdentity, sequence: checkpoints.sequence, file: file,
            position: position, segments: segments.filter { !isReleased.contains($0) },
            released: released.map(\.number), ledgers: ledgers, chunks: chunks,
            scrub: scrubber.progress)
        checkpoints.writer?.isFinal = checkpoints.isStopping
        if checkpoints.files.contains(file) { return writeBlocks() }
        checkpoints.files.append(file)
        checkpoints.writer?.inFlight = 1
        return [
            .disk(.create(issue(.create), .checkpoint(file), size: Limits.groupAlignment))
        ]
    }

    /// Sets that have been idle since the generation `before` keep only their last recent record.
    /// The list saves a search of the index during a backfill, but takes up to 64 KiB for each set.
    private mutating func trimRecentRecords(before: UInt64) {
        guard payback > 0 else { return }
        for index in ledgers.indices where ledgers[index].recent.count > 1 {
            guard let last = ledgers[index].recent.last,
                log.files.generation(of: last.place.segment) ?? 0 < before
            else { continue }
            ledgers[index].recent = [last]
        }
    }

    private mutating func writeBlocks() -> [StoreOutput] {
        var outputs: [StoreOutput] = []
        guard var writer = checkpoints.writer else { return [] }
        checkpoints.writer = nil
        while writer.inFlight < Self.blocksInFlight, let block = writer.next() {
            writer.inFlight += 1
            let endsStep = (block.offset / CheckpointBlock.stride + 1) % Self.blocksPerSync == 0
            outputs.append(
                .disk(
                    .write(
                        issue(.write), .checkpoint(writer.file), offset: block.offset,
                        pieces: block.pieces, durable: endsStep)))
        }
        if writer.inFlight == 0, !writer.isSyncing {
            writer.isSyncing = true
            outputs.append(.disk(.sync(issue(.sync), .checkpoint(writer.file))))
        }
        checkpoints.writer = writer
        return outputs
    }

    private mutating func checkpointDone() -> [StoreOutput] {
        guard let writer = checkpoints.writer else { return [] }
        checkpoints.writer = nil
        checkpoints.lacksSpace = false
        checkpoints.position = writer.position
        checkpoints.size = writer.size
        checkpoints.nextFile = 1 - writer.file
        cleaner.passed = []
        finders = []
        cleaner.idle.forget(writer.released)
        cleaner.nextSearch = .zero
        if folds.isIncomplete { beginLook() }
        log.release(writer.released)
        var outputs: [StoreOutput] = []
        if writer.isFinal {
            checkpoints.isStopping = false
            outputs.append(.stopped)
        }
        return outputs + checkpointIfDue()
    }
}
