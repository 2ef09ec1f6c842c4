// The chunk data of one disk: a log, and an index into it. The replication record is also the
// stored data. The store appends a record once, lists it as prepared, and adds its position to the
// index when it commits.
//
//   new -> identifying -> loading (a checkpoint) -> replaying -> ready        (any) -> failed
//
// Invariants:
//  1. A record is durable only when its log number is (S2). Reads see only durable records.
//  2. A record (e, n) is dead iff a later epoch has keepThrough < n; dead records never come back.
//  3. A record's space is freed only when its replacement is committed and two checkpoints without
//     the record are durable. A replay can therefore start from either checkpoint.
//  4. A set's ledger lists a damaged record until the record is repaired or dead (C17).

package import Base

/// The store of one disk of a chunk server, as a state machine over disk effects.
package struct DiskStore: Sendable {
    enum Phase: Hashable, Sendable { case new, identifying, loading, replaying, ready, failed }

    /// An appended record that is not durable yet.
    struct Awaited: Sendable {
        var log: LogNumber
        var set: SetID
        var number: RecordNumber
        /// Set if this is a new copy of a record, from a repair or from the cleaner. The index
        /// takes the new position when the copy is durable.
        var again: Record?
        /// Bytes that the cleaner moved.
        var moved = 0
    }

    static let recordKind = LogRecordKind(rawValue: 1)
    static let epochKind = LogRecordKind(rawValue: 2)

    let configuration: StoreConfiguration
    var log: SegmentLog
    /// The capacity that the operator has configured, regardless of the free space.
    private var limit = UInt64.max
    var phase = Phase.new
    /// Ascending by set.
    var ledgers: [SetLedger] = []
    /// The sum over all sets.
    package internal(set) var usage = StoreUsage()
    /// Includes every set with a hole or a rotten record.
    var damagedSets: Set<SetID> = []
    /// Bytes of memory that the index may take.
    package private(set) var indexLimit: Int
    var chunks: ChunkTable
    var archive = ArchiveIndex()
    var book = SegmentBook()
    /// Chunks in the ledgers' `dropped`.
    var dropped: [ChunkID: RecordNumber] = [:]
    /// In the order of the log.
    var awaited: [Awaited] = []
    var awaitedHead = 0
    var reads = ReadTable()
    var checkpoints = CheckpointState()
    var scrubber: Scrubber
    var cleaner = Cleaner()
    var folds = FoldQueue()
    package var merges = MergeReserve()
    /// The finders of the sets whose records are being loaded, most recently used last.
    var finders: [RecordFinder] = []
    var hasUnknownDamage = false
    /// The chunk and block of damaged records. Limited to `Limits.damagedPlaces` entries.
    var damage: [(set: SetID, number: RecordNumber, place: DamagedPlace)] = []
    /// The checkpoints were lost, and so was a part of the log that they had replaced. No data of
    /// this disk can be trusted until its sets have reconciled.
    package internal(set) var wasRebuilt = false

    package init(_ configuration: StoreConfiguration) {
        self.configuration = configuration
        log = SegmentLog(configuration.log)
        scrubber = Scrubber(configuration.scrub)
        chunks = ChunkTable(configuration.index)
        indexLimit = configuration.index.memory
    }

    // State

    /// Identity and incarnation; nil before `.identified`.
    package var superblock: Superblock? { log.superblock }
    /// Whether records may be prepared and read.
    package var isReady: Bool { phase == .ready }
    /// Whether the store has stopped permanently (S4).
    package var hasFailed: Bool { phase == .failed }
    /// The time at which `flush` must be called, even without other events.
    package var wakeTime: Instant {
        min(
            log.wakeTime, cleaner.wake, checkpoints.wake, checkpoints.tidyTime, folds.wake,
            folds.hopeEnds)
    }
    /// Every set with an epoch or a record here, ascending.
    package var sets: [SetID] { ledgers.map(\.set) }
    /// Bytes that Martlet may use on the disk.
    package var capacity: UInt64 { log.totalBytes }
    /// The bytes that the segment files take in the file system.
    package var taken: UInt64 { log.madeBytes }

    package func usage(_ set: SetID) -> StoreUsage { ledger(set)?.usage ?? StoreUsage() }
    /// The highest adopted epoch. It is durable once its log number is.
    package func epoch(_ set: SetID) -> Epoch { ledger(set)?.epoch ?? .none }
    /// Every epoch start that was adopted, ascending.
    package func history(_ set: SetID) -> [EpochStart] { ledger(set)?.history ?? [] }
    /// See `SetLedger.recordEpoch`.
    package func recordEpoch(_ set: SetID) -> Epoch { ledger(set)?.recordEpoch ?? .none }
    /// The last record in the index.
    package func committed(_ set: SetID) -> RecordNumber { ledger(set)?.committed ?? .none }
    /// The last record that is not dead, even if it is damaged or not durable yet.
    package func lastPrepared(_ set: SetID) -> RecordNumber { ledger(set)?.last ?? .none }
    /// The numbers of damaged and missing records, ascending.
    package func rot(_ set: SetID) -> [ClosedRange<RecordNumber>] {
        guard let ledger = ledger(set) else { return [] }
        return (ledger.holes + ledger.rotten.map { $0...$0 }).sorted {
            $0.lowerBound < $1.lowerBound
        }
    }
    /// Whether this replica must not become primary, because it has damaged records or may have
    /// lost the tail of its log. The next epoch start resolves an unknown tail.
    package func hasRot(_ set: SetID) -> Bool {
        ledger(set).map { !$0.holes.isEmpty || !$0.rotten.isEmpty || $0.isTailUnknown } ?? false
    }
    /// The sessions whose requests a set remembers, ascending.
    package func sessions(of set: SetID) -> [SessionID] {
        ledgerIndex(set).map { ledgers[$0].windows.map(\.session) } ?? []
    }
    /// The session of each uncommitted record that changes a chunk.
    package func uncommittedWriters(of set: SetID) -> [SessionID] {
        ledger(set)?.prepared.compactMap { $0.record.body == .nothing ? nil : $0.record.session }
            ?? []
    }
    /// Looks up a client's request for duplicate detection (C15).
    package func duplicate(
        _ set: SetID, _ session: SessionID, _ sequence: RequestNumber
    ) -> Duplicate {
        // Accesses the ledger in place. Copying it for each extent would cost more than the lookup.
        ledgerIndex(set).map { ledgers[$0].duplicate(session, sequence) } ?? .new
    }
    /// The highest truncation number whose trim of the chunk is logged here; 0 if none is.
    package func truncation(_ set: SetID, _ chunk: ChunkID) -> UInt32 {
        var highest = chunks[chunk]?.truncation ?? 0
        for entry in ledger(set)?.prepared ?? [] {
            if case .trim(chunk, let truncation, _) = entry.record.body {
                highest = max(highest, truncation)
            }
        }
        return highest
    }
    /// Whether another set has a chunk with this identifier, which violates S8.
    package func isForeign(_ chunk: ChunkID, to set: SetID) -> Bool {
        chunks[chunk].map { $0.set != set } ?? false
    }
    /// Whether the chunk was dropped recently.
    package func isDropped(_ chunk: ChunkID) -> Bool { dropped[chunk] != nil }
    /// Whether every drop from this record on is remembered until the next request is committed.
    package func remembersDrops(_ set: SetID, from number: RecordNumber) -> Bool {
        // A request adds records for its extents and its truncations.
        let reach = lastPrepared(set).rawValue + UInt64(Limits.preparedRecords)
        return number != .none && number.rawValue >= reach - min(reach, SetLedger.dropMemory)
    }
    /// The highest truncation number whose committed trim of the chunk was applied; 0 if none was.
    package func appliedTruncation(_ chunk: ChunkID) -> UInt32 { chunks[chunk]?.truncation ?? 0 }
    /// Whether records are missing, even their headers. Any block of the set may then be outdated.
    package func hasHoles(_ set: SetID) -> Bool { ledger(set)?.holes.isEmpty == false }
    /// Whether records are missing, or the tail of the log may be lost.
    package func lacksRecords(_ set: SetID) -> Bool {
        ledger(set).map { !$0.holes.isEmpty || $0.isTailUnknown } ?? false
    }

    // Changes

    /// Logs an epoch start, and discards the records that it truncates. A known start is not logged
    /// again. Throws `committed` if it would truncate committed records without starting over (C9).
    /// Throws `wrongEpoch` if an old epoch has a start that is not in the history.
    package mutating func adopt(_ start: EpochStart) throws(StoreError) -> LogNumber {
        let index = makeLedger(start.configuration.set)
        if start.configuration.epoch <= ledgers[index].epoch {
            guard ledgers[index].history.contains(start) else {
                throw .wrongEpoch(current: ledgers[index].epoch)
            }
            return LogNumber(rawValue: log.nextNumber.rawValue - 1)
        }
        let isNew = start.configuration.epoch > ledgers[index].recordEpoch
        if isNew, !start.startsOver, start.keepThrough < ledgers[index].committed {
            throw .committed(through: ledgers[index].committed)
        }
        begin(start, index)
        var writer = ByteWriter(capacity: 96)
        start.encode(into: &writer)
        return append(Self.epochKind, writer.bytes, [], nil)
    }

    /// Logs the next record of a set, or a missing one. A known record is not logged again. The
    /// payload's checksum was computed on arrival. The caller must check for room before the record
    /// is numbered (C20).
    package mutating func prepare(_ record: Record) throws(StoreError) -> LogNumber {
        let index = try check(record)
        let last = ledgers[index].last
        if record.number <= last, !ledgers[index].isHole(record.number) {
            return try known(record, index)
        }
        if record.number <= last { return try repair(record.set, record) }
        guard record.number == last.next else { throw .outOfOrder(expected: last.next) }
        let before = log.queued
        let number = append(record, committed: ledgers[index].committed)
        cleaner.report.appended += UInt64(log.queued - before)
        awaited.append(Awaited(log: number, set: record.set, number: record.number))
        ledgers[index].prepared.append(PreparedRecord(record: record, log: number, place: nil))
        ledgers[index].last = record.number
        ledgers[index].note(record)
        return number
    }

    /// Logs a peer's copy of a damaged record. The body `nothing` means that later records have
    /// superseded it. The damage is cleared when the copy is durable (C17).
    package mutating func repair(_ set: SetID, _ record: Record) throws(StoreError) -> LogNumber {
        let index = try check(record)
        precondition(record.set == set, "a repair of another set")
        guard record.number <= ledgers[index].last else {
            throw .outOfOrder(expected: ledgers[index].last.next)
        }
        let number = append(record, committed: ledgers[index].committed)
        awaited.append(
            Awaited(log: number, set: record.set, number: record.number, again: record))
        return number
    }

    /// Commits the records up to `number`. Each moves into the index once it is durable here.
    package mutating func commit(_ set: SetID, through number: RecordNumber) {
        guard let index = ledgerIndex(set) else { return }
        ledgers[index].wanted = max(ledgers[index].wanted, number)
        advance(index)
    }

    private func check(_ record: Record) throws(StoreError) -> Int {
        guard let index = ledgerIndex(record.set) else { throw .unknownSet }
        let current = ledgers[index].epoch
        guard record.epoch <= current else { throw .wrongEpoch(current: current) }
        if ledgers[index].isDead(record.epoch, record.number) { throw .dead }
        return index
    }

    /// The log number of a record that is already logged.
    private func known(_ record: Record, _ index: Int) throws(StoreError) -> LogNumber {
        if let entry = ledgers[index].prepared(record.number) {
            guard entry.record.epoch == record.epoch else { throw .conflict }
            return entry.log
        }
        return log.durable
    }

    mutating func append(_ record: Record, committed: RecordNumber) -> LogNumber {
        var writer = ByteWriter(capacity: 256)
        writer.write(committed)
        record.encodeHeader(into: &writer)
        if record.payload.count >= Limits.largePayload { writer.pad(to: Limits.recordAlignment) }
        var checksum: Checksum?
        if case .write(let extent) = record.body { checksum = extent.stored }
        return append(Self.recordKind, writer.bytes, record.payload, checksum)
    }

    mutating func append(
        _ kind: LogRecordKind, _ header: [UInt8], _ payload: ArraySlice<UInt8>,
        _ checksum: Checksum?
    ) -> LogNumber {
        checkpoints.bytes += RecordFrame.size + header.count + payload.count
        return log.append(kind: kind, header: header, payload: payload, checksum: checksum)
    }

    // The disk

    /// Starts the store of a disk with these files.
    package mutating func start(_ inventory: DiskInventory) -> [StoreOutput] {
        precondition(phase == .new, "a store starts once")
        phase = .identifying
        checkpoints.files = inventory.files.compactMap { file in
            if case .checkpoint(let number) = file.file { return number }
            return nil
        }
        let segment = configuration.log.segmentSize(on: inventory.capacity)
        let least = UInt64(segment * Limits.leastSegments) / 97 * 100 + 100
        // Only a new disk is refused. A disk in use starts with whatever space is left.
        if inventory.files.isEmpty, inventory.capacity < least {
            return fail(.tooSmall(capacity: inventory.capacity, least: least))
        }
        // The segments get only a part of the capacity, because two checkpoints need space too.
        let share = DiskInventory(
            files: inventory.files, capacity: inventory.capacity / 100 * Self.percent,
            kind: inventory.kind, isReadOnly: inventory.isReadOnly, seal: inventory.seal)
        limit = inventory.limit
        indexLimit = configuration.index.limit(for: inventory)
        reads.scheduler = ReadScheduler(inventory.kind)
        return take(log.start(share))
    }

    package var isReadOnly: Bool { log.isReadOnly }

    /// The share of the disk that the segments may take.
    private static let percent: UInt64 = 97

    /// Raises the capacity when others have freed space on the file system.
    package mutating func learn(free: UInt64) {
        guard phase == .ready else { return }
        log.learn(free: free, limit: limit, percent: Self.percent)
    }

    /// Handles the result of a disk operation. Call `flush` at the end of the turn.
    package mutating func completed(
        _ operation: DiskOperation, _ result: DiskResult, now: Instant
    ) -> [StoreOutput] {
        if log.owns(operation) { return take(log.completed(operation, result, now: now)) }
        if phase == .failed { return [] }
        if reads.scheduler.owns(operation) { return readCompleted(operation, result) }
        if scrubber.part?.operation == operation { return scrubbed(result) }
        if cleaner.part?.operation == operation { return cleaned(result) }
        return checkpointCompleted(operation, result)
    }

    /// Writes the appended records. Call it at the end of each turn.
    package mutating func flush(now: Instant) -> [StoreOutput] {
        guard !isReadOnly else { return issueReads() }
        log.wanted = wantedSegments
        let outputs = take(log.flush(now: now)) + issueReads() + clean(now) + checkpointIfDue(now)
        watchSpace(now)
        folds.wake = findFolds(now)
        return outputs
    }

    mutating func take(_ outputs: [LogOutput]) -> [StoreOutput] {
        var taken: [StoreOutput] = []
        taken.reserveCapacity(outputs.count)
        for output in outputs {
            switch output {
            case .disk(let effect): taken.append(.disk(effect))
            case .identified(let superblock):
                taken.append(.identified(superblock))
                taken += loadCheckpoint()
            case .replayed(let record): replay(record, isIntact: true)
            case .damaged(let damage): replay(damage)
            case .superblockWritten: taken += confirmationWritten()
            case .ready:
                endReplay()
                taken.append(.ready)
            case .placed(let places, let first): placed(places, first)
            case .durable(let through): taken.append(.durable(through: through))
            case .failed(let why): taken += fail(why)
            }
        }
        return taken
    }

    mutating func fail(_ failure: LogFailure) -> [StoreOutput] {
        if phase == .failed { return [] }
        phase = .failed
        return [.failed(failure)]
    }

    /// Stores the positions of the records of a group that has become durable.
    private mutating func placed(_ places: [LogPlace], _ first: LogNumber) {
        let end = first.rawValue + UInt64(places.count)
        while awaitedHead < awaited.count, awaited[awaitedHead].log.rawValue < end {
            let entry = awaited[awaitedHead]
            awaitedHead += 1
            let place = places[Int(entry.log.rawValue - first.rawValue)]
            guard let index = ledgerIndex(entry.set) else { continue }
            if let record = entry.again {
                cleaner.moving -= entry.moved
                applyRepair(record, entry.log, place, index)
                continue
            }
            // An epoch start may have truncated the record, and its number may have been reused.
            let position = ledgers[index].place(entry.number)
            guard position < ledgers[index].prepared.count,
                ledgers[index].prepared[position].log == entry.log
            else { continue }
            ledgers[index].prepared[position].place = place
            ledgers[index].prepared[position].record.dropPayload()
            book.add(place)
            if ledgers[index].wanted >= entry.number { advance(index) }
        }
        if awaitedHead == awaited.count {
            awaited.removeAll(keepingCapacity: true)
            awaitedHead = 0
        } else if awaitedHead > 4_096 {
            awaited.removeFirst(awaitedHead)
            awaitedHead = 0
        }
    }
}

extension Record {
    /// Releases the memory of a payload that is on the disk.
    mutating func dropPayload() {
        guard case .write(var extent) = body else { return }
        extent.payload = []
        body = .write(extent)
    }
}
