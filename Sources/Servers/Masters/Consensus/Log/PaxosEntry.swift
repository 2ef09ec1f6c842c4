// One entry of the log, and its hash chain.
// Invariants:
//  1. The hash covers the previous entry's hash, the slot and the body. Equal hashes at a slot
//     therefore mean equal logs up to that slot.
//  2. The ballot is the one in which the entry was first proposed. It is not hashed, because later
//     ballots adopt the entry unchanged.

package import Base

extension ShortHash {
    /// The hash of an entry.
    init(previous: ShortHash, slot: Slot, body: ArraySlice<UInt8>) {
        var writer = ByteWriter(capacity: body.count + 24)
        previous.encode(into: &writer)
        writer.write(slot)
        writer.append(body)
        self.init(of: writer.bytes)
    }
}

/// The content of an entry.
package enum EntryBody: Hashable, Sendable {
    /// The first entry of a ballot, with the leader's wall time (M6, M14).
    case begin(Timestamp)
    /// The host's batch.
    case commands(ArraySlice<UInt8>)
    /// The membership from this slot on. With a higher configuration number, this is a stop entry
    /// (M17): the last entry of the configuration in which it is chosen.
    case members(Membership)

    /// Largest batch in bytes: two of them and their headers fit in one frame.
    package static let bound = Limits.paxosPage - 1

    var bytes: ArraySlice<UInt8> {
        switch self {
        case .begin(let time):
            var writer = ByteWriter(capacity: 9)
            writer.write(1 as UInt8)
            writer.write(time)
            return writer.bytes[...]
        case .commands(let batch):
            var bytes: [UInt8] = []
            bytes.reserveCapacity(batch.count + 1)
            bytes.append(2)
            bytes.append(contentsOf: batch)
            return bytes[...]
        case .members(let membership):
            var writer = ByteWriter(capacity: 512)
            writer.write(3 as UInt8)
            membership.encode(into: &writer)
            return writer.bytes[...]
        }
    }
    init(_ bytes: ArraySlice<UInt8>) throws(DecodeError) {
        var reader = ByteReader(bytes)
        switch try reader.read(UInt8.self) {
        case 1: self = .begin(try reader.readTimestamp())
        case 2: self = .commands(try reader.take(reader.remaining))
        case 3: self = .members(try Membership(from: &reader))
        case let other: throw .invalid(field: "entry body", value: UInt64(other))
        }
        try reader.finish()
    }
}

/// One slot of the log.
package struct PaxosEntry: Hashable, Sendable {
    package let slot: Slot
    /// The ballot in which the entry was first proposed.
    package let ballot: Ballot
    /// Hash of the entry before it.
    package let previous: ShortHash
    package let hash: ShortHash
    /// An encoded `EntryBody`. Empty if the disk lost it (decision 0015).
    package let body: ArraySlice<UInt8>

    init(slot: Slot, ballot: Ballot, previous: ShortHash, content: EntryBody) {
        self.slot = slot
        self.ballot = ballot
        self.previous = previous
        body = content.bytes
        hash = ShortHash(previous: previous, slot: slot, body: body)
    }
    init(slot: Slot, ballot: Ballot, previous: ShortHash, hash: ShortHash, body: ArraySlice<UInt8>)
    {
        self.slot = slot
        self.ballot = ballot
        self.previous = previous
        self.hash = hash
        self.body = body
    }
    /// Whether the hash matches and the body decodes.
    var isSound: Bool {
        hash == ShortHash(previous: previous, slot: slot, body: body)
            && (try? EntryBody(body)) != nil
    }
    /// The membership in this entry, if any.
    var membership: Membership? {
        guard body.first == 3, case .members(let membership) = content else { return nil }
        return membership
    }
    /// The decoded body, which was validated when the entry arrived.
    package var content: EntryBody {
        guard let content = try? EntryBody(body) else { preconditionFailure("unsound entry") }
        return content
    }

    func encodeHeader(into writer: inout ByteWriter) {
        writer.write(slot)
        ballot.encode(into: &writer)
        previous.encode(into: &writer)
        hash.encode(into: &writer)
    }
    init(header: inout ByteReader, body: ArraySlice<UInt8>) throws(DecodeError) {
        slot = try header.read()
        ballot = try Ballot(from: &header)
        previous = try ShortHash(from: &header)
        hash = try ShortHash(from: &header)
        self.body = body
    }
}
