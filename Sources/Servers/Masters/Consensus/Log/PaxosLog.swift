// The log in memory: the slots start + 1 ... end, without gaps, each chained to its predecessor.
// Slots up to `start` are in a checkpoint (M16), and only the hash at `start` remains of them.
//
// Invariant: all chunks but the last are full. A division therefore locates a slot, and the front
// of the log is dropped in whole chunks, without moving entries.

package import Base

struct PaxosLog: Hashable {
    private static let chunk = 32
    private var chunks: [[PaxosEntry]] = []
    /// The last slot that was dropped.
    private(set) var start: Slot
    private var startHash: ShortHash
    private(set) var end: Slot

    init(start: Slot = .none, hash: ShortHash = .none) {
        self.start = start
        startHash = hash
        end = start
    }

    subscript(slot: Slot) -> PaxosEntry {
        precondition(slot > start && slot <= end, "a slot that is not in the log")
        let index = Int(slot.rawValue - start.rawValue) - 1
        return chunks[index / Self.chunk][index % Self.chunk]
    }

    /// The last entry, unless it was dropped.
    var last: PaxosEntry? { chunks.last?.last }

    /// The hash at a slot from `start` to `end`.
    func hash(at slot: Slot) -> ShortHash { slot == start ? startHash : self[slot].hash }

    /// The entries without a body.
    var bare: [Slot] { chunks.flatMap { $0.filter(\.body.isEmpty).map(\.slot) } }

    /// Whether the log up to the slot is the one with this hash.
    func has(_ slot: Slot, _ hash: ShortHash) -> Bool {
        slot >= start && slot <= end && self.hash(at: slot) == hash
    }

    mutating func append(_ entry: PaxosEntry) {
        precondition(
            entry.slot == end.next && entry.previous == hash(at: end), "entry out of order")
        if chunks.last?.count ?? Self.chunk == Self.chunk {
            chunks.append([])
            chunks[chunks.count - 1].reserveCapacity(Self.chunk)
        }
        chunks[chunks.count - 1].append(entry)
        end = entry.slot
    }
    /// Restores the body of an entry, and returns the entry.
    mutating func fill(_ slot: Slot, _ body: ArraySlice<UInt8>) -> PaxosEntry {
        let old = self[slot]
        let entry = PaxosEntry(
            slot: slot, ballot: old.ballot, previous: old.previous, hash: old.hash, body: body)
        let index = Int(slot.rawValue - start.rawValue) - 1
        chunks[index / Self.chunk][index % Self.chunk] = entry
        return entry
    }
    mutating func truncate(to slot: Slot) {
        precondition(slot >= start && slot <= end, "truncation beyond the log")
        let left = Int(slot.rawValue - start.rawValue)
        let kept = (left + Self.chunk - 1) / Self.chunk
        chunks.removeLast(chunks.count - kept)
        if kept > 0 {
            let inLast = (left - 1) % Self.chunk + 1
            chunks[kept - 1].removeLast(chunks[kept - 1].count - inLast)
        }
        end = slot
    }
    /// Drops a few whole chunks of entries, none beyond `slot`.
    mutating func forget(through slot: Slot) {
        guard slot > start else { return }
        precondition(slot <= end, "what is not there can't be forgotten")
        let count = min(8, Int(slot.rawValue - start.rawValue) / Self.chunk)
        guard count > 0, let last = chunks[count - 1].last else { return }
        chunks.removeFirst(count)
        start = last.slot
        startHash = last.hash
    }
    /// The entries from `first` on, up to `Limits.paxosPage` bytes but at least one. The result is
    /// empty if `first` was dropped or is beyond the end.
    func page(from first: Slot) -> [PaxosEntry] {
        guard first > start else { return [] }
        var size = 0
        var entries: [PaxosEntry] = []
        var slot = first
        while slot <= end, entries.count < 4_096 {
            let entry = self[slot]
            size += entry.body.count + 64
            if size > Limits.paxosPage, !entries.isEmpty { break }
            entries.append(entry)
            slot = slot.next
        }
        return entries
    }
}

/// The acceptor state that a checkpoint stores. The records after the checkpoint are replayed onto
/// it.
package struct PaxosBase: Hashable, Sendable {
    /// The last slot in the checkpoint, and the hash of the log up to it.
    package var slot: Slot
    package var hash: ShortHash
    var promised: Ballot
    var accepted: Ballot
    /// The last known configuration.
    var started: ConfigurationStart

    /// The state of an empty log.
    package static let none = PaxosBase(
        slot: .none, hash: .none, promised: .none, accepted: .none,
        started: ConfigurationStart(first: 0))

    /// The state of a cell that starts from a dump: nothing was promised or accepted.
    package static func loaded(
        _ slot: Slot, _ hash: ShortHash, _ started: ConfigurationStart
    ) -> PaxosBase {
        PaxosBase(slot: slot, hash: hash, promised: .none, accepted: .none, started: started)
    }

    /// The state for a master that restarts under a new identity (M18), which has accepted nothing.
    package var unaccepted: PaxosBase {
        var base = self
        base.accepted = .none
        return base
    }

    /// Writes the slot, the hash, both ballots and the start of the configuration.
    package func encode(into writer: inout ByteWriter) {
        writer.write(slot)
        hash.encode(into: &writer)
        promised.encode(into: &writer)
        accepted.encode(into: &writer)
        started.encode(into: &writer)
    }
}

extension PaxosBase {
    package init(from reader: inout ByteReader) throws(DecodeError) {
        slot = try reader.read()
        hash = try ShortHash(from: &reader)
        promised = try Ballot(from: &reader)
        accepted = try Ballot(from: &reader)
        started = try ConfigurationStart(from: &reader)
    }
}
