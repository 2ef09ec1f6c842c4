// Maps the record numbers of a set to entries of the index, which is keyed by chunk. It is built on
// demand for callers that load records one by one, such as the primary of a learner (C9).
//
// Invariants:
//  1. A result is a hint that the caller verifies against the index. The chunk and block of a
//     record never change. A finder is discarded when its set is emptied or a missing record
//     arrives.
//  2. A fully superseded record has no effect on a replica. Its session and sequence are still
//     returned as long as the ledger remembers them (C15, C16).

package import Base

struct RecordFinder: Sendable {
    enum Trace: Hashable, Sendable {
        case extent(ChunkID, block: UInt16)
        case trim(ChunkID)
        case request(SessionID, RequestNumber)
    }
    private struct Entry {
        var number: RecordNumber
        var trace: Trace
    }
    let set: SetID
    /// The finder covers the records up to this one.
    let through: RecordNumber
    /// Ascending by number.
    private var entries: [Entry] = []

    init(_ ledger: SetLedger, _ chunks: ChunkTable) {
        set = ledger.set
        through = ledger.committed
        var found: [Entry] = []
        chunks.slots.visit(ledger.set) { chunk in
            for trim in chunk.trims {
                found.append(Entry(number: trim.number, trace: .trim(chunk.id)))
            }
            chunk.visit { extent in
                found.append(
                    Entry(number: extent.number, trace: .extent(chunk.id, block: extent.block)))
            }
        }
        entries = found
        for window in ledger.windows {
            for entry in window.entries where entry.number <= through {
                entries.append(
                    Entry(number: entry.number, trace: .request(window.session, entry.sequence)))
            }
        }
        entries.sort { $0.number < $1.number }
    }

    func traces(_ number: RecordNumber) -> [Trace] {
        let first = entries.sortedIndex(notBelow: { $0.number < number })
        return entries[first...].prefix { $0.number == number }.map(\.trace)
    }
}

extension DiskStore {
    /// The most sets that have a finder at one time.
    private static var finders: Int { 8 }

    /// The traces of a committed record at the time when the set's finder was built.
    private mutating func traces(
        _ number: RecordNumber, _ ledger: SetLedger
    ) -> [RecordFinder.Trace] {
        let known = finders.firstIndex { $0.set == ledger.set }.map { finders.remove(at: $0) }
        let valid = known.flatMap { $0.through < number ? nil : $0 }
        let finder = valid ?? RecordFinder(ledger, chunks)
        if finders.count == Self.finders { finders.removeFirst() }
        finders.append(finder)
        return finder.traces(number)
    }

    /// The extent of a committed record, if it is listed.
    mutating func findExtent(
        _ number: RecordNumber, _ set: SetID
    ) -> (chunk: ChunkID, entry: ExtentEntry)? {
        guard let ledger = ledger(set), number <= ledger.committed else { return nil }
        for case .extent(let chunk, let block) in traces(number, ledger) {
            let pile = chunks[chunk]?.entries(Int(block)) ?? []
            if let entry = pile.first(where: { $0.number == number }) { return (chunk, entry) }
        }
        return nil
    }

    /// Rebuilds a committed record whose bytes were reclaimed: its trim or drop, and its session
    /// and sequence. Returns nil if none of these is known.
    mutating func remnant(_ number: RecordNumber, _ set: SetID) -> Record? {
        guard let ledger = ledger(set), number <= ledger.committed, !isDamaged(number, ledger)
        else { return nil }
        let record = rest(of: number, ledger)
        return record.body == .nothing && record.session == .none ? nil : record
    }

    /// Whether a record is damaged and still needed. Damage to a superseded record does not count.
    package mutating func isDamaged(_ set: SetID, _ number: RecordNumber) -> Bool {
        ledger(set).map { isDamaged(number, $0) } ?? true
    }
    private mutating func isDamaged(_ number: RecordNumber, _ ledger: SetLedger) -> Bool {
        guard ledger.isDamaged(number) else { return false }
        return ledger.isHole(number) || number > ledger.committed
            || findExtent(number, ledger.set) != nil
    }

    /// The substitute for a damaged record that no replica has (decision 0020). It marks the
    /// record's range as lost, if the range is known and not superseded. It keeps the session and
    /// sequence.
    package mutating func lostRecord(_ number: RecordNumber, _ set: SetID) -> Record? {
        guard let ledger = ledger(set) else { return nil }
        if var record = ledger.prepared(number)?.record {
            if case .write(let extent) = record.body {
                record.body = .write(
                    Extent(
                        lost: extent.chunk, block: extent.block, start: extent.start,
                        length: extent.length, fileEnd: extent.fileEnd,
                        modified: extent.modified))
            }
            return record
        }
        var record = rest(of: number, ledger)
        if let (chunk, entry) = findExtent(number, set) {
            record.epoch = entry.epoch
            record.body = .write(
                Extent(
                    lost: chunk, block: entry.block, start: UInt32(entry.start),
                    length: UInt32(entry.last) + 1))
        }
        return record
    }

    /// Rebuilds a record without its payload: its trim or drop, if any, and its session and
    /// sequence.
    private mutating func rest(of number: RecordNumber, _ ledger: SetLedger) -> Record {
        let set = ledger.set
        var record = Record(
            set: set, epoch: ledger.epoch, number: number, session: .none,
            sequence: RequestNumber(rawValue: 0), firstUnacked: RequestNumber(rawValue: 0),
            truncation: 0, body: .nothing)
        for trace in traces(number, ledger) {
            switch trace {
            case .trim(let chunk):
                guard let trim = chunks[chunk]?.trims.first(where: { $0.number == number }) else {
                    continue
                }
                record.truncation = trim.truncation
                record.body = .trim(chunk, truncation: trim.truncation, from: trim.from)
            case .request(let session, let sequence):
                guard let window = ledger.window(session), window.find(sequence) == .known(number)
                else { continue }
                record.session = session
                record.sequence = sequence
                record.firstUnacked = window.firstUnacked
            case .extent: continue
            }
        }
        let gone = ledger.dropped(by: number)
        if !gone.isEmpty { record.body = .drop(gone) }
        return record
    }
}
