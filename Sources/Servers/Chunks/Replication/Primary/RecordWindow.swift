// A primary's uncommitted records, which it keeps in memory to resend them and to answer writers.
// Invariants:
//  1. The numbers are consecutive.
//  2. `bytes` is the sum of the records' bytes.

import Base
import DequeModule

struct RecordWindow: Hashable, Sendable {
    struct Entry: Hashable, Sendable {
        var record: Record
        /// The tags of the writes that wait for the commit.
        var tags: [UInt64] = []
    }
    private var entries = Deque<Entry>()
    private(set) var bytes = 0
    /// The numbers of the writes in the window (C15).
    private var duplicates: [DuplicateKey: RecordNumber] = [:]

    /// Identifies a client's write.
    private struct DuplicateKey: Hashable, Sendable {
        var session: SessionID
        var sequence: RequestNumber
    }

    var count: Int { entries.count }

    subscript(number: RecordNumber) -> Record? {
        guard let first = entries.first?.record.number, number >= first else { return nil }
        let position = Int(number.rawValue - first.rawValue)
        return position < entries.count ? entries[position].record : nil
    }

    /// The record number of a client's write, if the write is in the window.
    func number(of session: SessionID, _ sequence: RequestNumber) -> RecordNumber? {
        duplicates[DuplicateKey(session: session, sequence: sequence)]
    }

    mutating func append(_ record: Record) {
        if let first = entries.first?.record.number {
            precondition(record.number.rawValue == first.rawValue + UInt64(entries.count))
        }
        if record.session != .none {
            duplicates[DuplicateKey(session: record.session, sequence: record.sequence)] =
                record.number
        }
        bytes += record.payload.count
        entries.append(Entry(record: record))
    }

    /// Lets `tag` wait for a number in the window.
    mutating func wait(_ tag: UInt64, for number: RecordNumber) {
        guard let first = entries.first?.record.number else { return }
        entries[Int(number.rawValue - first.rawValue)].tags.append(tag)
    }

    /// Removes the records up to `number`, oldest first.
    mutating func removeThrough(_ number: RecordNumber, _ each: (Entry) -> Void) {
        while let first = entries.first, first.record.number <= number {
            let entry = entries.removeFirst()
            forget(entry.record)
            each(entry)
        }
    }

    /// Removes the records above `number`.
    mutating func removeAbove(_ number: RecordNumber, _ each: (Entry) -> Void) {
        while let entry = entries.last, entry.record.number > number {
            entries.removeLast()
            forget(entry.record)
            each(entry)
        }
    }

    private mutating func forget(_ record: Record) {
        bytes -= record.payload.count
        if record.session != .none {
            duplicates[DuplicateKey(session: record.session, sequence: record.sequence)] = nil
        }
    }
}
