// Consecutive chosen entries, encoded for storage outside the masters. An excerpt has the hashes at
// its two ends only, and the reader recomputes those in between.

package import Base

package enum LogExcerpt {
    /// Encodes the entries from `slots.lowerBound` on, until they have `limit` bytes.
    package static func encode(_ slots: ClosedRange<Slot>, of node: PaxosNode, limit: Int)
        -> (bytes: [UInt8], last: Slot)
    {
        var (writer, entry) = (ByteWriter(), node.entry(at: slots.lowerBound))
        entry.previous.encode(into: &writer)
        while true {
            entry.ballot.encode(into: &writer)
            writer.writeBytes(entry.body)
            let hasMore = entry.slot < slots.upperBound && writer.count < limit
            writer.write(hasMore)
            guard hasMore else { break }
            entry = node.entry(at: entry.slot.next)
        }
        entry.hash.encode(into: &writer)
        return (writer.bytes, entry.slot)
    }

    /// Returns the entries if their hash chain is intact.
    package static func decode(_ bytes: [UInt8], first: Slot) throws(DecodeError) -> [PaxosEntry] {
        var (reader, entries) = (ByteReader(bytes), [PaxosEntry]())
        var hash = try ShortHash(from: &reader)
        repeat {
            let entry = PaxosEntry(
                slot: entries.last?.slot.next ?? first, ballot: try Ballot(from: &reader),
                previous: hash, content: try EntryBody(reader.readBytes(bound: Limits.paxosPage)))
            entries.append(entry)
            hash = entry.hash
        } while try reader.readBool()
        guard try ShortHash(from: &reader) == hash else { throw .checksum("log excerpt") }
        try reader.finish()
        return entries
    }
}
