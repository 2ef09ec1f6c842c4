// The records that a master stores in its disk's log. They are replayed in order.
//
// Invariants:
//  1. A syncBegin, its entries and its syncEnd take effect together, when the syncEnd is read (M3).
//     A syncBegin alone counts as a promise.
//  2. An entry outside a sync was accepted in the ballot of the last sync.
//  3. `chosen` is a hint: it is correct, but may be out of date.
//  4. A duplicate entry has no effect. Duplicates occur because the entries above a checkpoint's
//     slot are rewritten after the position at which its replay begins.

package import Base

package enum PaxosRecord: Hashable, Sendable {
    /// Lower ballots are refused from now on (M1).
    case promise(Ballot)
    case entry(PaxosEntry)
    /// The log from `keepThrough` on is about to be replaced, in this ballot.
    case syncBegin(Ballot, keepThrough: Slot)
    /// The entries since syncBegin are the log up to `end`, accepted in this ballot.
    case syncEnd(Ballot, end: Slot)
    /// Every slot up to here is chosen.
    case chosen(Slot)
    /// A peer's checkpoint replaced the log up to this slot, which has this hash.
    case installed(Slot, ShortHash)
    /// A configuration has begun: the entry with this slot and hash is chosen (M17).
    case started(ConfigurationStart)

    /// Writes everything except the payload, in at most 100 bytes.
    package func encodeHeader(into writer: inout ByteWriter) {
        switch self {
        case .promise(let ballot):
            writer.write(1 as UInt8)
            ballot.encode(into: &writer)
        case .entry(let entry):
            writer.write(2 as UInt8)
            entry.encodeHeader(into: &writer)
        case .syncBegin(let ballot, let slot):
            writer.write(3 as UInt8)
            ballot.encode(into: &writer)
            writer.write(slot)
        case .syncEnd(let ballot, let slot):
            writer.write(4 as UInt8)
            ballot.encode(into: &writer)
            writer.write(slot)
        case .chosen(let slot):
            writer.write(5 as UInt8)
            writer.write(slot)
        case .installed(let slot, let hash):
            writer.write(6 as UInt8)
            writer.write(slot)
            hash.encode(into: &writer)
        case .started(let start):
            writer.write(7 as UInt8)
            start.encode(into: &writer)
        }
    }

    /// The body of an entry; empty for the others.
    package var payload: ArraySlice<UInt8> {
        if case .entry(let entry) = self { entry.body } else { [] }
    }

    /// Decodes a header and a payload. Trailing bytes in either are an error.
    package init(header: ArraySlice<UInt8>, payload: ArraySlice<UInt8>) throws(DecodeError) {
        var reader = ByteReader(header)
        switch try reader.read(UInt8.self) {
        case 1: self = .promise(try Ballot(from: &reader))
        case 2: self = .entry(try PaxosEntry(header: &reader, body: payload))
        case 3: self = .syncBegin(try Ballot(from: &reader), keepThrough: try reader.read())
        case 4: self = .syncEnd(try Ballot(from: &reader), end: try reader.read())
        case 5: self = .chosen(try reader.read())
        case 6: self = .installed(try reader.read(), try ShortHash(from: &reader))
        case 7: self = .started(try ConfigurationStart(from: &reader))
        case let other: throw .invalid(field: "paxos record", value: UInt64(other))
        }
        try reader.finish()
        if case .entry = self { return }
        guard payload.isEmpty else { throw .trailing(count: payload.count) }
    }
}
