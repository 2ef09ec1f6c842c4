// The scrub of a store reads every live record, segment by segment, and verifies it as a read does
// (C18). It detects bit rot, lost and misdirected writes, and the records that those overwrote.
//
// Invariants:
//  1. Damage is handled as after a read: the ledger lists it, and a peer repairs it (C17).
//  2. The progress is saved in the log and in every checkpoint.

package import Base

extension DiskStore {
    static let scrubKind = LogRecordKind(rawValue: 3)

    /// The progress, with counters adjusted so that `found` + `met` = `damaged` + `repaired`. A
    /// startup or an epoch start can find or clear damage without counting it.
    package var scrubProgress: ScrubProgress {
        var progress = scrubber.progress
        let (known, now) = (progress.found + progress.met, damaged)
        if now > known { progress.found += now - known }
        progress.repaired = max(known, now) - now
        return progress
    }

    /// The bytes per second that a running scrub reads.
    package var scrubRate: UInt64 { scrubber.rate(scrubbedBytes) }
    /// The most bytes that a pass reads: all data once to verify it, and once to compare replicas.
    var scrubbedBytes: UInt64 { usage.stored * 2 }
    /// The number of records that are currently damaged.
    package var damaged: UInt64 {
        damagedSets.reduce(0) { $0 + (ledger($1)?.damagedRecords ?? 0) }
    }

    /// The chunk and block of a damaged record, if known.
    package func damagedPlace(_ set: SetID, _ number: RecordNumber) -> DamagedPlace? {
        damage.first { $0.set == set && $0.number == number }?.place
    }
    /// A bounded sample of the blocks that are currently damaged.
    package var damagedPlaces: [DamagedPlace] {
        presentDamage.map(\.place)
    }
    /// The entries of `damage` that are not repaired yet.
    private var presentDamage: [(set: SetID, number: RecordNumber, place: DamagedPlace)] {
        damage.filter { ledger($0.set)?.rotten.contains($0.number) ?? false }
    }

    /// The time at which `scrub` must be called, even without other events.
    package func scrubTime(_ now: Instant) -> Instant {
        phase == .ready ? scrubber.wakeTime(now) : Instant(nanoseconds: .max)
    }

    /// Applies an operator's order.
    package mutating func scrub(_ order: ScrubOrder, now: Instant) {
        if phase == .ready { scrubber.obey(order, now) }
    }

    /// Issues the next read if it is due. Call it in each turn, before `flush`.
    package mutating func scrub(now: Instant, wall: Timestamp) -> [StoreOutput] {
        guard phase == .ready else { return [] }
        if scrubber.due == nil { scrubber.plan(now, wall) }
        defer { saveScrub(now) }
        guard !scrubber.progress.isComparing,
            scrubber.isDue(now, isBusy: !reads.jobs.isEmpty || log.isWriting)
        else { return [] }
        if !scrubber.progress.isRunning {
            scrubber.begin(wall, through: log.position.generation)
        }
        while true {
            if case (let segments, var scan)? = scrubber.scan {
                // The only reference, so that the scan appends in place.
                scrubber.scan = nil
                guard advance(&scan) else {
                    scrubber.scan = (segments, scan)
                    return []
                }
                scrubber.queue = zip(segments, scan.found).map { (segment: $0, items: $1) }
                    .reversed()
            }
            while let item = scrubber.items.first, !isListed(item) { scrubber.items.removeFirst() }
            if !scrubber.items.isEmpty { return [readScrubbed(now)] }
            guard beginSegment() else {
                scrubber.progress.isComparing = true
                scrubber.isUnsaved = true
                return []
            }
        }
    }

    /// Advances to the next segment with live records. Returns false at the end of the pass.
    private mutating func beginSegment() -> Bool {
        if let done = scrubber.segment {
            scrubber.progress.cursor = done.generation
            scrubber.isUnsaved = true
        }
        scrubber.segment = nil
        if let next = scrubber.queue.popLast() {
            scrubber.segment = next.segment
            scrubber.items = next.items[...]
            return true
        }
        var segments: [LogSegment] = []
        var records = 0
        for segment in log.files.live(from: min(scrubber.progress.cursor, .max - 1) + 1) {
            guard segment.generation <= scrubber.progress.through,
                segments.count < Scrubber.scannedSegments, records < Scrubber.scannedRecords
            else { break }
            if book.isIdle(segment.number) { continue }
            segments.append(segment)
            records += book.records(segment.number)
        }
        guard !segments.isEmpty else { return false }
        scrubber.scan = (segments, scan(segments.map(\.number)))
        return true
    }

    /// Whether the record is live at this position, and not known to be damaged.
    private func isListed(_ item: ScrubItem) -> Bool {
        guard let ledger = ledger(item.set), !ledger.rotten.contains(item.item.number) else {
            return false
        }
        if ledger.prepared(item.item.number)?.place == item.item.place { return true }
        guard let chunk = item.chunk.flatMap({ chunks[$0] }) else { return false }
        return chunk.entries(item.block).contains {
            $0.number == item.item.number && $0.place == item.item.place
        }
    }

    /// Reads the next run of adjacent records.
    private mutating func readScrubbed(_ now: Instant) -> StoreOutput {
        let (run, range) = Self.nextRun(of: scrubber.items)
        let segment = run[run.startIndex].item.place.segment
        scrubber.items = scrubber.items.dropFirst(run.count)
        let operation = log.newOperation()
        scrubber.part = Scrubber.Part(operation: operation, offset: range.lowerBound, items: run)
        let stored = run.reduce(0) { $0 + Int($1.item.place.payloadLength) }
        scrubber.progress.verified += UInt64(stored)
        scrubber.pace(read: range.count, stored: stored, of: scrubbedBytes, now)
        return .disk(
            .read(operation, .segment(segment), offset: range.lowerBound, length: range.count))
    }

    /// The leading items that one disk read can cover, and the range of that read.
    static func nextRun(
        of items: ArraySlice<ScrubItem>
    ) -> (run: ArraySlice<ScrubItem>, range: Range<Int>) {
        let offset = Int(items[items.startIndex].item.place.offset)
        var end = offset
        let run = items.prefix { item in
            let start = Int(item.item.place.offset)
            let itemEnd = start + item.item.place.length
            let isNear =
                start <= end + ReadTable.gap && itemEnd <= offset + Limits.diskWrite
            guard isNear || start == offset else { return false }
            end = max(end, itemEnd)
            return true
        }
        return (run, offset..<end)
    }

    mutating func scrubbed(_ result: DiskResult) -> [StoreOutput] {
        guard let part = scrubber.part else { return [] }
        scrubber.part = nil
        var outputs: [StoreOutput] = []
        for item in part.items where isListed(item) {
            let stored = result.part(item.item.place, of: part.offset)
            if verify(item.item, of: item.set, stored) != nil { continue }
            outputs.append(damaged(item.set, item.item, item.damagedPlace, \.found))
        }
        return outputs
    }

    /// Marks a record as damaged. It counts once, as `found` by a scan or `met` by a read.
    mutating func damaged(
        _ set: SetID, _ item: ReadItem, _ place: DamagedPlace?,
        _ count: WritableKeyPath<ScrubProgress, UInt64>
    ) -> StoreOutput {
        if let place, damagedPlace(set, item.number) == nil {
            damage = presentDamage
            if damage.count < Limits.damagedPlaces { damage.append((set, item.number, place)) }
        }
        if let index = ledgerIndex(set), !ledgers[index].rotten.contains(item.number) {
            ledgers[index].addRotten(item.number)
            damagedSets.insert(set)
            checkpoints.isNews = true
            scrubber.progress[keyPath: count] += 1
            scrubber.isUnsaved = true
        }
        return .damaged(set, item.epoch, item.number)
    }

    /// Marks the records of missing segment files as damaged. This happens at startup, because a
    /// pass reads only existing files.
    mutating func markLostSegments() {
        var lost = book.used.filter { log.files.generation(of: $0) == nil }[...]
        while !lost.isEmpty {
            var scan = scan(Array(lost.prefix(Scrubber.scannedSegments)))
            lost = lost.dropFirst(Scrubber.scannedSegments)
            while !advance(&scan) {}
            for found in scan.found.joined() {
                guard let index = ledgerIndex(found.set) else { continue }
                ledgers[index].addRotten(found.item.number)
            }
            checkpoints.isNews = true
        }
    }

    /// Finds the chunks and blocks of the damaged records from the replay or the checkpoint.
    mutating func locateDamage() {
        for ledger in ledgers {
            for number in ledger.rotten where damage.count < Limits.damagedPlaces {
                var place: DamagedPlace?
                if case .write(let extent)? = ledger.prepared(number)?.record.body {
                    place = DamagedPlace(chunk: extent.chunk, block: extent.block)
                } else if let (chunk, entry) = findExtent(number, ledger.set) {
                    place = DamagedPlace(chunk: chunk, block: entry.block)
                }
                if let place { damage.append((ledger.set, number, place)) }
            }
        }
        finders = []
    }

    /// Logs the progress, unless the disk is short of space or room.
    private mutating func saveScrub(_ now: Instant) {
        guard scrubber.isUnsaved, scrubber.savedAt.map({ now - $0 >= Scrubber.savePause }) ?? true
        else { return }
        scrubber.savedAt = now
        guard hasSpace(Limits.groupAlignment), !isShort else { return }
        scrubber.isUnsaved = false
        var writer = ByteWriter(capacity: 128)
        scrubber.progress.encode(into: &writer)
        _ = append(Self.scrubKind, writer.bytes, [], nil)
    }
}
