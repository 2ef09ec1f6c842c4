// The messages between masters. Those of the Paxos phases carry their ballot.

package import Base

/// A master's state, which it sends up to ten times a second (M8).
package struct Heartbeat: Hashable, Sendable {
    /// The sender's clock.
    var sent: Instant
    /// `sent` of the last heartbeat that the sender had from the receiver: proof that both
    /// directions work.
    var echo: Instant?
    /// The highest ballot that the sender promised; its own if it leads.
    var promised: Ballot
    /// The ballot of the sender's last sync.
    var accepted: Ballot
    /// The log covers the slots after `start` up to `end`. `durable` is in the ballot `accepted`.
    var start: Slot
    var end: Slot
    var durable: Slot
    var chosen: Slot
    /// The sender is the leader or a candidate of the ballot `promised`.
    var isLeading: Bool
    /// The sender leads with a quorum, or hears a happy leader.
    var isHappy: Bool
    /// The sender's log is undamaged, so it votes.
    var isTrusted: Bool
    /// The last configuration that the sender knows to have begun (M17).
    var started: ConfigurationStart
    /// The sender's disk (M18).
    var disk: DiskID
    /// The highest promise that the receiver ever reported to the sender, and from which disk. If
    /// that is the receiver's disk and it has a lower promise, the disk is an old copy (M18).
    var told: Ballot
    var toldDisk: DiskID
    /// The sender's durable checkpoints, newest first (M15).
    var checkpoints: [CheckpointMark]
    /// The sender's address; nil for the one in the log. Every heartbeat has it, because the
    /// receiver's log may be behind the sender's.
    var address: PeerAddress?
    /// The tag of the message encodes it.
    var lease: LeaseSignal?

    func encode(into writer: inout ByteWriter) {
        writer.write(sent.nanoseconds)
        writer.writeOptional(echo) { $0.write($1.nanoseconds) }
        promised.encode(into: &writer)
        accepted.encode(into: &writer)
        for slot in [start, end, durable, chosen] { writer.write(slot) }
        for flag in [isLeading, isHappy, isTrusted] { writer.write(flag) }
        started.encode(into: &writer)
        writer.write(disk)
        told.encode(into: &writer)
        writer.write(toldDisk)
        writer.writeList(checkpoints) { $1.encode(into: &$0) }
        writer.writeOptional(address) { $1.encode(into: &$0) }
    }
}

extension Heartbeat {
    init(from reader: inout ByteReader) throws(DecodeError) {
        sent = Instant(nanoseconds: try reader.read())
        echo = try reader.readOptional { (reader) throws(DecodeError) in
            Instant(nanoseconds: try reader.read())
        }
        promised = try Ballot(from: &reader)
        accepted = try Ballot(from: &reader)
        start = try reader.read()
        end = try reader.read()
        durable = try reader.read()
        chosen = try reader.read()
        isLeading = try reader.readBool()
        isHappy = try reader.readBool()
        isTrusted = try reader.readBool()
        started = try ConfigurationStart(from: &reader)
        disk = try reader.read()
        told = try Ballot(from: &reader)
        toldDisk = try reader.read()
        checkpoints = try reader.readList(bound: 2, CheckpointMark.init(from:))
        address = try reader.readOptional(PeerAddress.init(from:))
    }
}

package struct PromiseState: Hashable, Sendable {
    /// The ballot of the last sync.
    package var accepted: Ballot
    /// The log begins after this slot.
    package var start: Slot
    package var end: Slot
    package var chosen: Slot
    /// False if the log is damaged. The promise then does not count.
    package var isTrusted: Bool
    /// The disk that stores the promise (M18).
    package var disk: DiskID
}

/// A page of a Sync (M2, M3).
package struct SyncPage: Hashable, Sendable {
    var ballot: Ballot
    /// Numbers the syncs of a ballot (M20).
    var sequence: UInt64
    /// The follower keeps its log up to this slot, which must have the hash `keepHash`.
    var keepThrough: Slot
    var keepHash: ShortHash
    var entries: [PaxosEntry]
    /// No page follows.
    var isLast: Bool
    var chosen: Slot
}

/// New entries for a follower that has been synced in this ballot (M4).
package struct AcceptPage: Hashable, Sendable {
    var ballot: Ballot
    /// The slot of the first entry, and the hash before it. An empty page requests the follower's
    /// position.
    var first: Slot
    var previous: ShortHash
    var entries: [PaxosEntry]
    var chosen: Slot
}

/// A follower's position in a ballot (M5).
package struct Acceptance: Hashable, Sendable {
    package var ballot: Ballot
    /// The last durable slot, which is the follower's vote.
    package var durable: Slot
    /// The last slot, including those that are still being written.
    package var end: Slot
    /// The follower received entries that do not follow `end`.
    package var hasGap: Bool
    /// The disk that stores the entries (M18).
    package var disk: DiskID
}

package enum PaxosMessage: Hashable, Sendable {
    case heartbeat(Heartbeat)
    /// Includes the last configuration that the candidate knows (M17).
    case prepare(Ballot, ConfigurationStart)
    case promise(Ballot, PromiseState)
    /// The sender refused a message of another ballot. This is the ballot that it promised.
    case refuse(Ballot)
    /// A candidate asks for entries from a slot on.
    case fetch(Ballot, from: Slot)
    case fetched(Ballot, [PaxosEntry])
    case sync(SyncPage)
    /// The follower has received the sync up to this slot, and waits for the next page.
    case syncProgress(Ballot, sequence: UInt64, received: Slot)
    case accept(AcceptPage)
    case accepted(Acceptance)
    /// Asks whether the receiver still follows this ballot (M10).
    case probe(Ballot, nonce: UInt64)
    case probeAnswer(Ballot, nonce: UInt64, disk: DiskID)
    /// The leader of the ballot wants the receiver to take over.
    case lead(Ballot)
    /// The receiver is not a member of this configuration.
    case removed(ConfigurationStart)
    /// Requests the body of the entry with this slot and hash, which the sender's disk lost.
    case mend(Slot, ShortHash)
    case mended([PaxosEntry])

    /// Whether the message only replicates entries or confirms reads. No election depends on it.
    var isRoutine: Bool {
        switch self {
        case .accept, .accepted, .probe, .probeAnswer: true
        default: false
        }
    }

    /// Writes a tag byte and the fields, in at most `Limits.frameHead` bytes. The tags 1, 2, 3, 10,
    /// 12, 13 and 14 are retired; they were earlier forms of 15 to 19.
    package func encode(into writer: inout ByteWriter) {
        func tag(_ value: UInt8, _ ballot: Ballot? = nil) {
            writer.write(value)
            if let ballot { ballot.encode(into: &writer) }
        }
        switch self {
        case .heartbeat(let heartbeat):
            switch heartbeat.lease {
            case nil: tag(15)
            case .request: tag(24)
            case .grant(let requested):
                tag(25)
                writer.write(requested.nanoseconds)
            }
            heartbeat.encode(into: &writer)
        case .prepare(let ballot, let started):
            tag(16, ballot)
            started.encode(into: &writer)
        case .promise(let ballot, let state):
            tag(17, ballot)
            state.accepted.encode(into: &writer)
            writer.write(state.start)
            writer.write(state.end)
            writer.write(state.chosen)
            writer.write(state.isTrusted)
            writer.write(state.disk)
        case .refuse(let ballot): tag(4, ballot)
        case .fetch(let ballot, let slot):
            tag(5, ballot)
            writer.write(slot)
        case .fetched(let ballot, let entries):
            tag(6, ballot)
            writer.writeEntries(entries)
        case .sync(let page):
            tag(7, page.ballot)
            page.encode(into: &writer)
        case .syncProgress(let ballot, let sequence, let slot):
            tag(8, ballot)
            writer.write(sequence)
            writer.write(slot)
        case .accept(let page):
            tag(9, page.ballot)
            page.encode(into: &writer)
        case .accepted(let state):
            tag(18, state.ballot)
            writer.write(state.durable)
            writer.write(state.end)
            writer.write(state.hasGap)
            writer.write(state.disk)
        case .probe(let ballot, let nonce):
            tag(11, ballot)
            writer.write(nonce)
        case .probeAnswer(let ballot, let nonce, let disk):
            tag(19, ballot)
            writer.write(nonce)
            writer.write(disk)
        case .lead(let ballot): tag(20, ballot)
        case .removed(let started):
            tag(21)
            started.encode(into: &writer)
        case .mend(let slot, let hash):
            tag(22)
            writer.write(slot)
            hash.encode(into: &writer)
        case .mended(let entries):
            tag(23)
            writer.writeEntries(entries)
        }
    }

    /// Reads what `encode` wrote; entries whose hash is wrong are an error.
    package init(from reader: inout ByteReader) throws(DecodeError) {
        let kind = try reader.read(UInt8.self)
        switch kind {
        case 15: self = .heartbeat(try Heartbeat(from: &reader))
        case 24, 25:
            let lease: LeaseSignal =
                kind == 24 ? .request : .grant(Instant(nanoseconds: try reader.read()))
            var heartbeat = try Heartbeat(from: &reader)
            heartbeat.lease = lease
            self = .heartbeat(heartbeat)
        case 21: self = .removed(try ConfigurationStart(from: &reader))
        case 22: self = .mend(try reader.read(), try ShortHash(from: &reader))
        case 23: self = .mended(try reader.readEntries())
        default: try self.init(kind, try Ballot(from: &reader), &reader)
        }
    }
    private init(
        _ kind: UInt8, _ ballot: Ballot, _ reader: inout ByteReader
    ) throws(DecodeError) {
        switch kind {
        case 16: self = .prepare(ballot, try ConfigurationStart(from: &reader))
        case 17:
            self = .promise(
                ballot,
                PromiseState(
                    accepted: try Ballot(from: &reader), start: try reader.read(),
                    end: try reader.read(), chosen: try reader.read(),
                    isTrusted: try reader.readBool(), disk: try reader.read()))
        case 4: self = .refuse(ballot)
        case 5: self = .fetch(ballot, from: try reader.read())
        case 6: self = .fetched(ballot, try reader.readEntries())
        case 7: self = .sync(try SyncPage(ballot, &reader))
        case 8:
            self = .syncProgress(
                ballot, sequence: try reader.read(), received: try reader.read())
        case 9: self = .accept(try AcceptPage(ballot, &reader))
        case 18:
            self = .accepted(
                Acceptance(
                    ballot: ballot, durable: try reader.read(), end: try reader.read(),
                    hasGap: try reader.readBool(), disk: try reader.read()))
        case 11: self = .probe(ballot, nonce: try reader.read())
        case 19:
            self = .probeAnswer(ballot, nonce: try reader.read(), disk: try reader.read())
        case 20: self = .lead(ballot)
        case let other: throw .invalid(field: "paxos message", value: UInt64(other))
        }
    }
}

extension SyncPage {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.write(sequence)
        writer.write(keepThrough)
        keepHash.encode(into: &writer)
        writer.writeEntries(entries)
        writer.write(isLast)
        writer.write(chosen)
    }
    fileprivate init(_ ballot: Ballot, _ reader: inout ByteReader) throws(DecodeError) {
        self.ballot = ballot
        sequence = try reader.read()
        keepThrough = try reader.read()
        keepHash = try ShortHash(from: &reader)
        entries = try reader.readEntries()
        isLast = try reader.readBool()
        chosen = try reader.read()
    }
}

extension AcceptPage {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.write(first)
        previous.encode(into: &writer)
        writer.writeEntries(entries)
        writer.write(chosen)
    }
    fileprivate init(_ ballot: Ballot, _ reader: inout ByteReader) throws(DecodeError) {
        self.ballot = ballot
        first = try reader.read()
        previous = try ShortHash(from: &reader)
        entries = try reader.readEntries()
        chosen = try reader.read()
        guard first > .none, entries.first?.slot ?? first == first else {
            throw .invalid(field: "first slot", value: first.rawValue)
        }
    }
}

extension ByteWriter {
    fileprivate mutating func writeEntries(_ entries: [PaxosEntry]) {
        writeList(entries) { writer, entry in
            entry.encodeHeader(into: &writer)
            writer.writeBytes(entry.body)
        }
    }
}

extension ByteReader {
    /// Reads consecutive entries and verifies their hashes.
    fileprivate mutating func readEntries() throws(DecodeError) -> [PaxosEntry] {
        var last: PaxosEntry?
        return try readList(bound: 4_096) { (reader) throws(DecodeError) in
            var header = ByteReader(try reader.take(PaxosEntry.headerSize))
            let body = try reader.readBytes(bound: EntryBody.bound + 1)
            let entry = try PaxosEntry(header: &header, body: body)
            guard entry.isSound else { throw .checksum("paxos entry") }
            if let last, entry.slot != last.slot.next || entry.previous != last.hash {
                throw .checksum("paxos chain")
            }
            last = entry
            return entry
        }
    }
}

extension PaxosEntry {
    /// Slot, ballot, two hashes.
    fileprivate static let headerSize = 8 + 14 + 16 + 16
}
