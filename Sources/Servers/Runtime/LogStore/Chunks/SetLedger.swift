// The state of one replica set on a disk, apart from the index: epoch starts, uncommitted records,
// duplicate detection and damage.
// Invariants:
//  1. `prepared` holds numbers above `committed`, ascending; none of them is dead.
//  2. `committed` never decreases, unless the replica starts over (C9).

import Base

/// A record that is logged and not committed.
struct PreparedRecord: Sendable {
    /// Includes the payload until the record is durable.
    var record: Record
    var log: LogNumber
    /// nil until it is durable.
    var place: LogPlace?
}

/// The position at which a committed record was written. The segment may have been recycled since.
struct RecentRecord: Sendable {
    var number: RecordNumber
    var epoch: Epoch
    var place: LogPlace
}

/// The requests of one session that the set remembers (C15).
struct SessionWindow: Sendable {
    struct Entry: Hashable, Sendable {
        var sequence: RequestNumber
        var number: RecordNumber
    }
    var session: SessionID
    var firstUnacked = RequestNumber(rawValue: 0)
    /// Ascending by sequence.
    var entries: [Entry] = []

    func find(_ sequence: RequestNumber) -> Duplicate {
        if sequence < firstUnacked { return .forgotten }
        let index = place(sequence)
        guard index < entries.count, entries[index].sequence == sequence else { return .new }
        return .known(entries[index].number)
    }

    mutating func note(_ record: Record) {
        firstUnacked = max(firstUnacked, record.firstUnacked)
        let index = place(record.sequence)
        let entry = Entry(sequence: record.sequence, number: record.number)
        if index < entries.count, entries[index].sequence == record.sequence {
            entries[index] = entry
        } else {
            entries.insert(entry, at: index)
        }
        let old = place(firstUnacked)
        entries.removeFirst(max(old, entries.count - Limits.duplicatesPerSession))
    }

    private func place(_ sequence: RequestNumber) -> Int {
        if let last = entries.last, last.sequence < sequence { return entries.count }
        return entries.firstIndex { $0.sequence >= sequence } ?? entries.count
    }
}

/// A dropped chunk, remembered so that a late write does not bring it back.
struct DroppedChunk: Hashable, Sendable {
    var chunk: ChunkID
    var number: RecordNumber
}

struct SetLedger: Sendable {
    /// The number of records after a drop during which writes to the chunk are ignored.
    static let dropMemory: UInt64 = 4_096
    /// The most sessions that one set remembers.
    static let sessions = 4_096

    let set: SetID
    /// Ascending by epoch.
    var history: [EpochStart] = []
    var committed = RecordNumber.none
    /// The last announced commit. It exceeds `committed` while records are not durable here.
    var wanted = RecordNumber.none
    /// The last record that is not dead, even if it is damaged.
    var last = RecordNumber.none
    var prepared: [PreparedRecord] = []
    /// Ascending by number; at most twice `Limits.preparedRecords`.
    var recent: [RecentRecord] = []
    /// Ascending by session.
    var windows: [SessionWindow] = []
    /// Ascending by number.
    var dropped: [DroppedChunk] = []
    /// The numbers of missing records, whose headers are lost too. Ascending.
    var holes: [ClosedRange<RecordNumber>] = []
    /// Numbers of records whose bytes are damaged, ascending.
    var rotten: [RecordNumber] = []
    /// The highest epoch of the records found at startup. It exceeds `epoch` only if damage has
    /// destroyed an epoch start. When that start is received again, it truncates nothing.
    var recordEpoch = Epoch.none
    /// Records after `last` may have been lost here.
    var isTailUnknown = false
    var usage = StoreUsage()

    init(set: SetID) { self.set = set }

    var epoch: Epoch { history.last?.configuration.epoch ?? .none }

    /// Whether a later epoch has truncated the record.
    func isDead(_ epoch: Epoch, _ number: RecordNumber) -> Bool {
        history.contains { $0.kills(epoch, number) }
    }

    /// The index in `prepared` of a number, or where it would be.
    func place(_ number: RecordNumber) -> Int {
        guard let first = prepared.first?.record.number, number > first else { return 0 }
        // Without damage the numbers are consecutive.
        let guess = Int(number.rawValue - first.rawValue)
        if guess < prepared.count, prepared[guess].record.number == number { return guess }
        return prepared.firstIndex { $0.record.number >= number } ?? prepared.count
    }

    func prepared(_ number: RecordNumber) -> PreparedRecord? {
        let index = place(number)
        guard index < prepared.count, prepared[index].record.number == number else { return nil }
        return prepared[index]
    }

    /// Follows a new copy of a record. A peer that started over supplies it under another epoch.
    mutating func replaceRecent(_ record: Record, at place: LogPlace) {
        let index = recent.sortedIndex(notBelow: { $0.number < record.number })
        guard index < recent.count, recent[index].number == record.number else { return }
        if case .nothing = record.body {
            // A placeholder lacks the session, which the record's remnant has.
            recent.remove(at: index)
        } else {
            recent[index] = RecentRecord(number: record.number, epoch: record.epoch, place: place)
        }
    }

    // Duplicates

    private func windowIndex(_ session: SessionID) -> Int {
        windows.sortedIndex(notBelow: { $0.session < session })
    }

    func window(_ session: SessionID) -> SessionWindow? {
        let index = windowIndex(session)
        return index < windows.count && windows[index].session == session ? windows[index] : nil
    }

    func duplicate(_ session: SessionID, _ sequence: RequestNumber) -> Duplicate {
        window(session)?.find(sequence) ?? .new
    }

    mutating func note(_ record: Record) {
        guard record.session != .none else { return }
        var index = windowIndex(record.session)
        if index == windows.count || windows[index].session != record.session {
            if windows.count == Self.sessions {
                // Evicts the session whose last record is the oldest.
                let oldest = windows.indices.min { left, right in
                    windows[left].entries.last?.number ?? .none
                        < windows[right].entries.last?.number ?? .none
                }
                windows.remove(at: oldest ?? 0)
                index = windowIndex(record.session)
            }
            windows.insert(SessionWindow(session: record.session), at: index)
        }
        windows[index].note(record)
    }

    /// Removes the entries of records above `number`, which were truncated or never durable.
    mutating func forgetDuplicates(above number: RecordNumber) {
        for index in windows.indices {
            windows[index].entries.removeAll { $0.number > number }
        }
        // An empty window is still needed to recognize late duplicates below `firstUnacked`.
        windows.removeAll { $0.entries.isEmpty && $0.firstUnacked.rawValue == 0 }
    }

    // Damage

    var damagedRecords: UInt64 {
        holes.reduce(UInt64(rotten.count)) {
            $0 + $1.upperBound.rawValue - $1.lowerBound.rawValue + 1
        }
    }

    func isHole(_ number: RecordNumber) -> Bool { holes.contains { $0.contains(number) } }

    /// Whether a record is damaged or missing.
    func isDamaged(_ number: RecordNumber) -> Bool { rotten.contains(number) || isHole(number) }

    mutating func addHole(_ range: ClosedRange<RecordNumber>) { holes.append(range) }

    /// Clears the damage of a repaired record.
    mutating func heal(_ number: RecordNumber) {
        rotten.removeAll { $0 == number }
        guard let index = holes.firstIndex(where: { $0.contains(number) }) else { return }
        let hole = holes.remove(at: index)
        if hole.upperBound > number { holes.insert(number.next...hole.upperBound, at: index) }
        if hole.lowerBound < number {
            let before = RecordNumber(rawValue: number.rawValue - 1)
            holes.insert(hole.lowerBound...before, at: index)
        }
    }

    mutating func addRotten(_ number: RecordNumber) {
        let index = rotten.sortedIndex(notBelow: { $0 < number })
        if index < rotten.count, rotten[index] == number { return }
        rotten.insert(number, at: index)
    }

    /// Clears the damage of truncated records above `number`.
    mutating func forgetDamage(above number: RecordNumber) {
        rotten.removeAll { $0 > number }
        holes = holes.compactMap { hole in
            hole.lowerBound > number ? nil : hole.lowerBound...min(hole.upperBound, number)
        }
    }

    // Drops

    mutating func add(_ gone: DroppedChunk) {
        let place = dropped.sortedIndex(notBelow: { $0.number <= gone.number })
        dropped.insert(gone, at: place)
    }

    /// The chunks that a record dropped, unless its entries have expired.
    func dropped(by number: RecordNumber) -> [ChunkID] {
        let first = dropped.sortedIndex(notBelow: { $0.number < number })
        return dropped[first...].prefix { $0.number == number }.map(\.chunk)
    }

    /// Removes and returns the drops that are older than `dropMemory` records.
    mutating func expireDrops() -> [DroppedChunk] {
        let old = dropped.prefix { $0.number.rawValue + Self.dropMemory < committed.rawValue }
        dropped.removeFirst(old.count)
        return Array(old)
    }
}

extension [SetLedger] {
    /// The index of a set's ledger, or its insertion point. The search copies no ledger.
    func place(of set: SetID) -> Int {
        indices.sortedIndex(notBelow: { self[$0].set < set })
    }
}
