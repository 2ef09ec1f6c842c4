// Applies records and epoch starts to the store, both in normal operation and during a replay.

import Base

extension DiskStore {
    func ledgerPlace(_ set: SetID) -> Int { ledgers.place(of: set) }

    func ledgerIndex(_ set: SetID) -> Int? {
        let index = ledgerPlace(set)
        return index < ledgers.count && ledgers[index].set == set ? index : nil
    }

    func ledger(_ set: SetID) -> SetLedger? { ledgerIndex(set).map { ledgers[$0] } }

    mutating func makeLedger(_ set: SetID) -> Int {
        let index = ledgerPlace(set)
        if index == ledgers.count || ledgers[index].set != set {
            ledgers.insert(SetLedger(set: set), at: index)
        }
        return index
    }

    /// Applies an epoch start, and discards the records that it truncates.
    mutating func begin(_ start: EpochStart, _ index: Int) {
        if start.startsOver {
            empty(index)
        } else if start.configuration.epoch <= ledgers[index].recordEpoch {
            ledgers[index].history.append(start)
            return
        }
        let keep = start.startsOver ? .none : start.keepThrough
        let first =
            ledgers[index].prepared.firstIndex { $0.record.number > keep }
            ?? ledgers[index].prepared.count
        for entry in ledgers[index].prepared[first...] {
            if let place = entry.place { book.remove(place) }
        }
        ledgers[index].prepared.removeSubrange(first...)
        ledgers[index].last = min(ledgers[index].last, keep)
        ledgers[index].wanted = min(ledgers[index].wanted, keep)
        ledgers[index].forgetDuplicates(above: keep)
        ledgers[index].forgetDamage(above: keep)
        ledgers[index].isTailUnknown = false
        ledgers[index].history.append(start)
    }

    /// Discards all data of a set that starts over (C9).
    private mutating func empty(_ index: Int) {
        let set = ledgers[index].set
        for chunk in chunks.slots.ids(of: set) { remove(chunk, index) }
        for gone in ledgers[index].dropped { dropped[gone.chunk] = nil }
        ledgers[index].dropped = []
        ledgers[index].recent = []
        ledgers[index].history = []
        ledgers[index].committed = .none
        finders.removeAll { $0.set == set }
    }

    /// Moves the committed, durable records into the index.
    mutating func advance(_ index: Int) {
        let wanted = ledgers[index].wanted
        var count = 0
        for entry in ledgers[index].prepared {
            guard entry.record.number <= wanted, let place = entry.place else { break }
            apply(entry.record, place, index)
            book.remove(place)
            ledgers[index].recent.append(
                RecentRecord(
                    number: entry.record.number, epoch: entry.record.epoch, place: place))
            ledgers[index].committed = entry.record.number
            count += 1
        }
        ledgers[index].prepared.removeFirst(count)
        // Missing records at the end of the log commit too, without a change of the index.
        if ledgers[index].prepared.isEmpty {
            let through = min(wanted, ledgers[index].last)
            ledgers[index].committed = max(ledgers[index].committed, through)
        }
        let surplus = ledgers[index].recent.count - Limits.preparedRecords
        if surplus > Limits.preparedRecords { ledgers[index].recent.removeFirst(surplus) }
        for gone in ledgers[index].expireDrops() where dropped[gone.chunk] == gone.number {
            dropped[gone.chunk] = nil
        }
    }

    /// Applies a committed record to the index.
    private mutating func apply(_ record: Record, _ place: LogPlace, _ index: Int) {
        let set = record.set
        switch record.body {
        case .write(let extent):
            if dropped[extent.chunk] != nil { return }
            let entry = ExtentEntry(
                extent, number: record.number, epoch: record.epoch, place: place)
            change(extent.chunk, index) { $0.insert(entry, &$1, &$2) }
            notePile(set, extent)
        case .trim(let chunk, let truncation, let from):
            if truncation <= chunks[chunk]?.truncation ?? 0 { return }
            let trim = ChunkTrim(number: record.number, truncation: truncation, from: from)
            apply(trim, to: chunk, index)
        case .drop(let gone): for chunk in gone { drop(chunk, record.number, index) }
        case .nothing: break
        }
    }

    private mutating func apply(_ trim: ChunkTrim, to chunk: ChunkID, _ index: Int) {
        if dropped[chunk] != nil { return }
        change(chunk, index) { $0.apply(trim, &$1, &$2) }
    }

    /// Changes a chunk of the set at `index`, and the usage of the set and the disk with it.
    private mutating func change(
        _ chunk: ChunkID, _ index: Int,
        _ body: (inout ChunkState, inout StoreUsage, inout SegmentBook) -> Void
    ) {
        let before = ledgers[index].usage
        chunks.change(chunk, of: ledgers[index].set, &ledgers[index].usage, &book, body)
        usage.replace(before, with: ledgers[index].usage)
        if chunk.isArchive { archive.update(chunk, to: chunks[chunk]) }
    }

    private mutating func remove(_ chunk: ChunkID, _ index: Int) {
        let before = ledgers[index].usage
        chunks.remove(chunk, &ledgers[index].usage, &book)
        usage.replace(before, with: ledgers[index].usage)
        if chunk.isArchive { archive.update(chunk, to: nil) }
    }

    private mutating func drop(_ chunk: ChunkID, _ number: RecordNumber, _ index: Int) {
        if isForeign(chunk, to: ledgers[index].set) { return }
        remove(chunk, index)
        dropped[chunk] = number
        ledgers[index].add(DroppedChunk(chunk: chunk, number: number))
    }

    /// Applies a new durable copy of a record that was damaged, missing or moved.
    mutating func applyRepair(
        _ record: Record, _ log: LogNumber, _ place: LogPlace, _ index: Int
    ) {
        guard !ledgers[index].isDead(record.epoch, record.number),
            record.number <= ledgers[index].last
        else { return }
        let wasHole = ledgers[index].isHole(record.number)
        if phase == .ready, wasHole || ledgers[index].rotten.contains(record.number) {
            scrubber.progress.repaired += 1
            scrubber.isUnsaved = true
        }
        defer {
            ledgers[index].heal(record.number)
            if ledgers[index].damagedRecords == 0 { damagedSets.remove(record.set) }
        }
        var bare = record
        bare.dropPayload()
        ledgers[index].replaceRecent(bare, at: place)
        if record.number <= ledgers[index].committed {
            if wasHole {
                finders.removeAll { $0.set == record.set }
                applyLate(bare, place, index)
            } else {
                move(bare, place, index)
            }
            return
        }
        let position = ledgers[index].place(record.number)
        let entry = PreparedRecord(record: bare, log: log, place: place)
        book.add(place)
        let isThere =
            position < ledgers[index].prepared.count
            && ledgers[index].prepared[position].record.number == record.number
        if isThere {
            if let old = ledgers[index].prepared[position].place { book.remove(old) }
            ledgers[index].prepared[position] = entry
        } else {
            ledgers[index].prepared.insert(entry, at: position)
            ledgers[index].note(bare)
        }
        advance(index)
    }

    /// Updates the position of a record that is already in the index.
    private mutating func move(_ record: Record, _ place: LogPlace, _ index: Int) {
        guard case .write(let extent) = record.body else {
            if case .nothing = record.body { forgetExtent(record.number, index) }
            return
        }
        let entries = chunks[extent.chunk]?.entries(Int(extent.block)) ?? []
        guard entries.contains(where: { $0.number == record.number }) else { return }
        applyLate(record, place, index)
    }

    /// Applies a committed record out of order, beneath the later records.
    private mutating func applyLate(_ record: Record, _ place: LogPlace, _ index: Int) {
        let number = record.number
        switch record.body {
        case .write(let extent):
            if dropped[extent.chunk] != nil { return }
            var entry = ExtentEntry(
                extent, number: number, epoch: record.epoch, place: place)
            for trim in chunks[extent.chunk]?.trims ?? [] where trim.number > number {
                guard entry.clip(to: Int(trim.from)) else { return }
            }
            change(extent.chunk, index) { $0.insert(entry, &$1, &$2) }
        case .trim(let chunk, let truncation, let from):
            let before = (chunks[chunk]?.trims ?? []).prefix { $0.number < number }
            if before.contains(where: { $0.truncation >= truncation }) { return }
            let trim = ChunkTrim(number: number, truncation: truncation, from: from)
            apply(trim, to: chunk, index)
        case .drop(let gone):
            for chunk in gone where dropped[chunk] == nil { drop(chunk, number, index) }
        case .nothing: break
        }
    }

    /// Removes a record's extent from the index, because a peer reports it as superseded.
    private mutating func forgetExtent(_ number: RecordNumber, _ index: Int) {
        guard let (chunk, entry) = findExtent(number, ledgers[index].set) else { return }
        change(chunk, index) { $0.remove(number, of: entry.block, &$1, &$2) }
    }

    // Replay

    /// Replays the next record of the log. If `isIntact` is false, only its header is valid.
    mutating func replay(_ record: LogRecord, isIntact: Bool) {
        checkpoints.bytes += record.place.length
        var reader = ByteReader(record.header)
        do throws(DecodeError) {
            switch record.kind {
            case Self.epochKind:
                let start = try EpochStart(from: &reader)
                let index = makeLedger(start.configuration.set)
                if start.configuration.epoch > ledgers[index].epoch { begin(start, index) }
            case Self.recordKind:
                let committed = try reader.read(RecordNumber.self)
                var length = 0
                let found = try Record(headerFrom: &reader, storedLength: &length)
                guard found.number.rawValue < Limits.logNumbers else {
                    throw .invalid(field: "record number", value: found.number.rawValue)
                }
                replay(found, record, committed: committed, isIntact: isIntact)
            case Self.scrubKind: scrubber.progress = try ScrubProgress(from: &reader)
            default: break
            }
        } catch { hasUnknownDamage = true }
    }

    private mutating func replay(
        _ record: Record, _ entry: LogRecord, committed: RecordNumber, isIntact: Bool
    ) {
        let index = makeLedger(record.set)
        if ledgers[index].isDead(record.epoch, record.number) { return }
        ledgers[index].recordEpoch = max(ledgers[index].recordEpoch, record.epoch)
        if record.number <= ledgers[index].last {
            // A second copy, written by a repair or the cleaner, or resent by a primary.
            if isIntact { applyRepair(record, entry.number, entry.place, index) }
        } else {
            let next = ledgers[index].last.next
            if record.number > next {
                let before = RecordNumber(rawValue: record.number.rawValue - 1)
                ledgers[index].addHole(next...before)
            }
            ledgers[index].prepared.append(
                PreparedRecord(record: record, log: entry.number, place: entry.place))
            book.add(entry.place)
            ledgers[index].last = record.number
            ledgers[index].note(record)
            if case .write = record.body, !isIntact { ledgers[index].addRotten(record.number) }
        }
        ledgers[index].wanted = max(
            ledgers[index].wanted, min(committed, ledgers[index].last))
        advance(index)
    }

    mutating func replay(_ damage: LogDamage) {
        for record in damage.records { replay(record, isIntact: false) }
        let lost = damage.numbers.upperBound.rawValue - damage.numbers.lowerBound.rawValue
        if lost + 1 > UInt64(damage.records.count) { hasUnknownDamage = true }
        if !checkpoints.isLoaded, damage.numbers.lowerBound.rawValue == 1 { wasRebuilt = true }
    }

    mutating func endReplay() {
        phase = .ready
        requestCheckpointAfterSlowStart()
        markLostSegments()
        damagedSets = Set(ledgers.filter { $0.damagedRecords > 0 }.map(\.set))
        locateDamage()
        beginLook()
        if hasUnknownDamage {
            for index in ledgers.indices { ledgers[index].isTailUnknown = true }
        }
    }
}
