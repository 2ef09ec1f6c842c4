// The read path of the store. Every record that is read is verified against the index (S5).
// Invariants:
//  1. Data is returned only if its checksum is right, and if its header matches the index in disk,
//     segment generation, position, set, epoch and number.
//  2. A mismatch counts as damage only if the index still lists the record at that position.
//     Otherwise the segment may have been recycled during a slow read, which is then planned again.

package import Base

/// A record that a read needs.
struct ReadItem: Hashable, Sendable {
    var number: RecordNumber
    var epoch: Epoch
    var place: LogPlace
    /// The visible content bytes of an extent.
    var visible: UInt32
    /// The record's block, relative to the first block of the read.
    var slot: Int
    /// The record's position among the extents of its block.
    var order: Int
}

/// A read in progress.
struct ReadJob: Sendable {
    enum Purpose: Hashable, Sendable {
        case blocks(ChunkID, Range<Int>, through: RecordNumber?)
        case record(RecordNumber)
    }
    var token: UInt64
    var set: SetID
    var purpose: Purpose
    /// Nil for the server's own reads.
    var tenant: Tenant?
    var waiting = 0
    var attempts = 0
    var isStale = false
    /// The pieces of each block.
    var pieces: [[Piece?]] = []
    var isDamaged: [Bool] = []
    var record: Record?
    /// Set while the job reads only some pages of its block.
    var pages: PageRead?

    /// The chunk and block of an item; nil if the job loads a record by its number.
    func place(of item: ReadItem) -> DamagedPlace? {
        guard case .blocks(let chunk, let blocks, _) = purpose else { return nil }
        return DamagedPlace(chunk: chunk, block: UInt16(blocks.lowerBound + item.slot))
    }
}

struct ReadTable: Sendable {
    /// Bytes between two records that are read rather than skipped.
    static let gap = 16 << 10
    /// How often a read is planned again because its segments were recycled.
    static let attempts = 8

    var jobs: [UInt64: ReadJob] = [:]
    var scheduler = ReadScheduler(.ssd)
    var lastJob: UInt64 = 0
}

extension DiskStore {
    package var medium: Medium { reads.scheduler.kind }

    /// Replaces the detected medium. Reads in progress are not affected.
    package mutating func tune(for medium: Medium) {
        reads.scheduler.kind = medium
        log.prewriting.isRotational = medium == .hdd
    }

    /// Reads blocks of a chunk. The answer is `.read` with the token, now or later. Prepared
    /// records up to `through` count as committed. If a record moves during the read, the read
    /// restarts; with `isExact`, it returns the block as damaged instead.
    package mutating func read(
        token: UInt64, set: SetID, chunk: ChunkID, blocks: Range<Int>,
        through: RecordNumber? = nil, isExact: Bool = false, for tenant: Tenant? = nil
    ) -> [StoreOutput] {
        start(
            ReadJob(
                token: token, set: set, purpose: .blocks(chunk, blocks, through: through),
                tenant: tenant, attempts: isExact ? ReadTable.attempts : 0))
    }

    /// Like `read` for one block, but the answer may be reduced to these pages of it.
    package mutating func read(
        token: UInt64, set: SetID, chunk: ChunkID, block: Int, pages: Range<Int>,
        through: RecordNumber? = nil, for tenant: Tenant? = nil
    ) -> [StoreOutput] {
        let blocks = block..<block + 1
        var job = ReadJob(
            token: token, set: set, purpose: .blocks(chunk, blocks, through: through),
            tenant: tenant)
        // A second read could cost a hard disk a whole rotation.
        guard reads.scheduler.kind == .ssd, let index = ledgerIndex(set),
            !ledgers[index].isTailUnknown, ledgers[index].holes.isEmpty,
            let read = PageRead(pages, of: piles(ledgers[index], chunk, blocks, through)[0])
        else { return start(job) }
        reads.lastJob += 1
        let parts = read.parts(job: reads.lastJob)
        if parts.isEmpty { return [.read(token: token, [.pieces([])])] }
        job.pages = read
        return schedule(parts, of: job)
    }

    /// The stored bytes of each block, from the records that `read` would use; nil if records are
    /// missing. Only a block without extents has 0, so that an abandoned block still hides the
    /// layers below it (V4).
    package func stored(
        set: SetID, chunk: ChunkID, blocks: Range<Int>, through: RecordNumber? = nil
    ) -> [UInt32]? {
        guard let ledger = ledger(set) else { return blocks.map { _ in 0 } }
        guard !ledger.isTailUnknown, ledger.holes.isEmpty else { return nil }
        return piles(ledger, chunk, blocks, through).map { pile in
            UInt32(clamping: pile.reduce(0) { $0 + max(1, Int($1.place.payloadLength)) })
        }
    }

    /// The blocks of a chunk that have an extent that is prepared and not committed.
    package func preparedBlocks(_ set: SetID, _ chunk: ChunkID) -> Set<UInt16> {
        var blocks: Set<UInt16> = []
        for entry in ledger(set)?.prepared ?? [] {
            guard case .write(let extent) = entry.record.body, extent.chunk == chunk else {
                continue
            }
            blocks.insert(extent.block)
        }
        return blocks
    }

    /// Reads a whole record, prepared or committed; the answer is `.record` with the token.
    package mutating func loadRecord(
        token: UInt64, set: SetID, number: RecordNumber
    ) -> [StoreOutput] {
        let ledger = ledger(set)
        if let entry = ledger?.prepared(number), entry.place == nil {
            return [.record(token: token, entry.record)]
        }
        if ledger?.isDamaged(number) == true,
            let known = awaited[awaitedHead...].last(where: {
                $0.set == set && $0.number == number && $0.moved == 0
            }), let record = known.again
        {
            // A pending repair replaces the damaged record as soon as it is durable.
            return [.record(token: token, record)]
        }
        return start(ReadJob(token: token, set: set, purpose: .record(number)))
    }

    private mutating func start(_ new: ReadJob) -> [StoreOutput] {
        var job = new
        let items = plan(&job)
        if items.isEmpty { return [finish(job)] }
        reads.lastJob += 1
        return schedule(Self.parts(of: items, job: reads.lastJob), of: job)
    }

    private mutating func schedule(
        _ parts: [ReadScheduler.Part], of new: ReadJob
    ) -> [StoreOutput] {
        var job = new
        job.waiting = parts.count
        for part in parts { reads.scheduler.add(part, of: job.tenant) }
        reads.jobs[parts[0].job] = job
        // Otherwise the parts wait for the end of the turn, so that later requests can join them.
        return reads.scheduler.isIdle ? issueReads() : []
    }

    /// Issues waiting reads up to the disk's queue depth.
    mutating func issueReads() -> [StoreOutput] {
        var outputs: [StoreOutput] = []
        while let read = reads.scheduler.next(numberedBy: &log) {
            outputs.append(.disk(read))
        }
        return outputs
    }

    /// The records that the job must read, according to the current index.
    private mutating func plan(_ job: inout ReadJob) -> [ReadItem] {
        job.isStale = false
        job.waiting = 0
        switch job.purpose {
        case .record(let number):
            return recordItem(job.set, number).map { [$0] } ?? []
        case .blocks(let chunk, let blocks, let through):
            job.isDamaged = Array(repeating: false, count: blocks.count)
            job.pieces = Array(repeating: [], count: blocks.count)
            guard let ledger = ledger(job.set) else { return [] }
            let isLost = ledger.isTailUnknown || !ledger.holes.isEmpty
            if isLost {
                job.isDamaged = Array(repeating: true, count: blocks.count)
                return []
            }
            var items: [ReadItem] = []
            let piles = self.piles(ledger, chunk, blocks, through)
            for (slot, pile) in piles.enumerated() {
                job.pieces[slot] = Array(repeating: nil, count: pile.count)
                for (order, entry) in pile.enumerated() {
                    items.append(
                        ReadItem(
                            number: entry.number, epoch: entry.epoch, place: entry.place,
                            visible: entry.visible, slot: slot, order: order))
                }
            }
            return items
        }
    }

    private mutating func recordItem(_ set: SetID, _ number: RecordNumber) -> ReadItem? {
        guard let ledger = ledger(set) else { return nil }
        func item(_ epoch: Epoch, _ place: LogPlace) -> ReadItem {
            ReadItem(
                number: number, epoch: epoch, place: place, visible: 0, slot: 0, order: 0)
        }
        if let entry = ledger.prepared(number) {
            return entry.place.map { item(entry.record.epoch, $0) }
        }
        let recent = ledger.recent.sortedIndex(notBelow: { $0.number < number })
        if recent < ledger.recent.count, ledger.recent[recent].number == number {
            return item(ledger.recent[recent].epoch, ledger.recent[recent].place)
        }
        return findExtent(number, set).map { item($0.entry.epoch, $0.entry.place) }
    }

    /// The extents of each block, overlaid with the prepared records up to `through`.
    private func piles(
        _ ledger: SetLedger, _ chunk: ChunkID, _ blocks: Range<Int>, _ through: RecordNumber?
    ) -> [[ExtentEntry]] {
        let state = chunks[chunk].flatMap { $0.set == ledger.set ? $0 : nil }
        var piles = blocks.map { Array(state?.entries($0) ?? []) }
        guard let through, through > ledger.committed, dropped[chunk] == nil else { return piles }
        var known = state?.truncation ?? 0
        for entry in ledger.prepared where entry.record.number <= through {
            switch entry.record.body {
            case .write(let extent):
                guard extent.chunk == chunk, blocks.contains(Int(extent.block)),
                    let place = entry.place
                else { continue }
                let over = ExtentEntry(
                    extent, number: entry.record.number, epoch: entry.record.epoch, place: place)
                let slot = Int(extent.block) - blocks.lowerBound
                piles[slot].removeAll { over.covers($0) }
                piles[slot].append(over)
            case .trim(chunk, let truncation, let from):
                if truncation <= known { continue }
                known = truncation
                for slot in piles.indices {
                    piles[slot] = piles[slot].compactMap { extent in
                        var clipped = extent
                        return clipped.clip(to: Int(from)) ? clipped : nil
                    }
                }
            case .drop(let gone):
                // Writes after a drop have no effect.
                if gone.contains(chunk) { return blocks.map { _ in [] } }
            case .trim, .nothing: continue
            }
        }
        return piles
    }

    /// Joins neighbours on the disk into reads of up to 1 MiB.
    private static func parts(of items: [ReadItem], job: UInt64) -> [ReadScheduler.Part] {
        let sorted = items.sorted {
            ($0.place.segment, $0.place.offset) < ($1.place.segment, $1.place.offset)
        }
        var parts: [ReadScheduler.Part] = []
        for item in sorted {
            let offset = Int(item.place.offset)
            let itemEnd = offset + item.place.length
            if let last = parts.last, last.segment == item.place.segment,
                offset <= last.range.upperBound + ReadTable.gap,
                itemEnd - last.range.lowerBound <= Limits.diskWrite
            {
                let end = max(last.range.upperBound, itemEnd)
                parts[parts.count - 1].range = last.range.lowerBound..<end
                parts[parts.count - 1].items.append(item)
            } else {
                parts.append(
                    ReadScheduler.Part(
                        job: job, segment: item.place.segment, range: offset..<itemEnd,
                        items: [item]))
            }
        }
        return parts
    }

    mutating func readCompleted(
        _ operation: DiskOperation, _ result: DiskResult
    ) -> [StoreOutput] {
        var outputs: [StoreOutput] = []
        if let read = reads.scheduler.completed(operation, result) {
            for part in read.parts {
                outputs += completed(part, in: result, from: read.range.lowerBound)
            }
        }
        outputs += issueReads()
        return outputs
    }

    /// `result` has the bytes of the part's segment from `offset` on.
    private mutating func completed(
        _ part: ReadScheduler.Part, in result: DiskResult, from offset: Int
    ) -> [StoreOutput] {
        guard var job = reads.jobs.removeValue(forKey: part.job) else { return [] }
        var outputs: [StoreOutput] = []
        job.pages?.receive(part, result.content, from: offset)
        for item in part.items {
            let stored = result.part(item.place, of: offset)
            if let record = verify(item, of: job.set, stored) {
                if case .blocks = job.purpose {
                    guard case .write(let extent) = record.body else { continue }
                    job.pieces[item.slot][item.order] = Piece(
                        extent: extent, visible: item.visible)
                } else {
                    job.record = record
                }
            } else if isListed(item, of: job) {
                job.mark(item)
                outputs.append(damaged(job.set, item, job.place(of: item), \.met))
            } else if !isGone(job) {
                job.isStale = true
            }
        }
        job.waiting -= 1
        if job.waiting > 0 {
            reads.jobs[part.job] = job
            return outputs
        }
        if let pages = exchange(&job.pages, with: nil) {
            guard let pieces = pages.pieces(of: job.set, in: log) else { return start(job) }
            return [.read(token: job.token, [.pieces(pieces)])]
        }
        if job.isStale, job.attempts < ReadTable.attempts {
            if case .blocks = job.purpose { job.attempts += 1 }
            return outputs + start(job)
        }
        return outputs + [finish(job)]
    }

    private mutating func finish(_ job: ReadJob) -> StoreOutput {
        if case .record(let number) = job.purpose {
            return .record(token: job.token, job.record ?? remnant(number, job.set))
        }
        let blocks = job.pieces.indices.map { slot -> StoredBlock in
            let pieces = job.pieces[slot].compactMap { $0 }
            let isWhole = pieces.count == job.pieces[slot].count && !job.isDamaged[slot]
            guard isWhole else { return .damaged }
            guard pieces.contains(where: \.layer.isLost) else { return .pieces(pieces) }
            return pieces.map(\.layer).showLoss
                ? .lost : .pieces(pieces.filter { !$0.layer.isLost })
        }
        return .read(token: job.token, blocks)
    }

    /// The record in these bytes, if it is the wanted one and intact (S5).
    func verify(
        _ item: ReadItem, of set: SetID, _ bytes: ArraySlice<UInt8>
    ) -> Record? {
        guard bytes.count == item.place.length, let frame = log.frame(in: bytes, at: item.place)
        else { return nil }
        let stored = bytes.suffix(Int(frame.payloadLength))
        guard Checksum(of: stored) == frame.payloadChecksum else { return nil }
        var reader = ByteReader(bytes.dropFirst(RecordFrame.size).dropLast(stored.count))
        var payload = ByteReader(stored)
        guard (try? reader.read(RecordNumber.self)) != nil,
            let record = try? Record(from: &reader, payload: &payload), record.set == set,
            record.epoch == item.epoch, record.number == item.number
        else { return nil }
        return record
    }

    /// Whether the job loads a superseded record, whose segment may have been recycled.
    private mutating func isGone(_ job: ReadJob) -> Bool {
        guard case .record(let number) = job.purpose else { return false }
        return findExtent(number, job.set) == nil && ledger(job.set)?.prepared(number) == nil
    }

    /// Whether the index or the ledger still lists the record at this position.
    private mutating func isListed(_ item: ReadItem, of job: ReadJob) -> Bool {
        var probe = job
        if case .record(let number) = job.purpose {
            // An entry in `recent` does not keep its segment from being recycled.
            let isPinned =
                ledger(job.set)?.prepared(number) != nil || findExtent(number, job.set) != nil
            return isPinned && recordItem(job.set, number)?.place == item.place
        }
        return plan(&probe).contains { $0.number == item.number && $0.place == item.place }
    }
}

extension ReadJob {
    mutating func mark(_ item: ReadItem) {
        if case .blocks = purpose { isDamaged[item.slot] = true }
    }
}

extension DiskResult {
    /// A record's bytes within a read that began at `offset`. A short read returns fewer.
    func part(_ place: LogPlace, of offset: Int) -> ArraySlice<UInt8> {
        content.dropFirst(Int(place.offset) - offset).prefix(place.length)
    }
}

extension SegmentLog {
    /// The fixed header at the start of `bytes`. Returns nil unless it and the body header are
    /// intact, and were written at this place in the segment's current generation.
    func frame(in bytes: ArraySlice<UInt8>, at place: LogPlace) -> RecordFrame? {
        guard let superblock, let frame = RecordFrame(decoding: bytes),
            let generation = files.generation(of: place.segment)
        else { return nil }
        let identity = SegmentIdentity(
            cell: superblock.cell, disk: superblock.disk, generation: generation)
        guard frame.identity == identity, frame.offset == place.offset,
            frame.headerLength == place.headerLength,
            frame.payloadLength == place.payloadLength, frame.isIntact(bytes)
        else { return nil }
        return frame
    }
}
