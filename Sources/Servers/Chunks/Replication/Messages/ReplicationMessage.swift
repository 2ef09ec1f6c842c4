// The messages between the replicas of one set. The host wraps each encoded message in a frame.
//
//   primary                                   backup
//     query (configuration)            ──►      promises the epoch
//     ◄── state (last prepared, epoch starts the primary may lack)
//     begin (epoch start, missed ones) ──►      writes them
//     ◄── acknowledge (durable through)
//     prepare (committed, records)     ──►      appends in order
//     ◄── acknowledge, or missing (after)
//     beacon (committed, sent)         ──►      answers with acknowledge or missing
//     lease (sent)                     ──►      grants it (C11)
//     ◄── granted (sent)
//   either way: stale, fetch / fetched
//   compare (blocks, number)         ──►      compared (digests)         (C18, between the hosts)
//   copy (block)                     ──►      copied (content)
//
// A learner receives the same messages as a backup, but is not a member of the configuration (C9).
//
// Invariants:
//  1. An acknowledgement names only what is durable at its sender (S2).
//  2. Every message names set, sender, receiver and epoch; the receiver checks them all (C3).

package import Base

package struct ReplicationMessage: Hashable, Sendable {
    package var set: SetID
    package var sender: DiskID
    package var receiver: DiskID
    /// The sender's promised epoch.
    package var epoch: Epoch
    package var body: ReplicationBody

    package init(
        set: SetID, sender: DiskID, receiver: DiskID, epoch: Epoch, body: ReplicationBody
    ) {
        self.set = set
        self.sender = sender
        self.receiver = receiver
        self.epoch = epoch
        self.body = body
    }
}

package enum ReplicationBody: Hashable, Sendable {
    /// The primary of a new epoch requests a member's state. `incarnation` is the primary's, so
    /// that it can ignore answers to an earlier run (C10). `after` is its last epoch start.
    case query(SetConfiguration, incarnation: Incarnation, after: Epoch)
    /// The answer: from now on the sender refuses lower epochs (C3).
    case state(ReplicaState, incarnation: Incarnation)
    /// The epoch begins; `missed` are starts before it that the receiver may lack, in order.
    case begin(EpochStart, missed: [EpochStart])
    /// The sender's last durable record, the last commit that it knows, and its disk's fill (C20).
    case acknowledge(durable: RecordNumber, committed: RecordNumber, fill: DiskFill)
    /// Consecutive records; a resent one keeps its original epoch (C4, C8). A message has 1 to
    /// `ReplicationMessage.records`. Several records have at most `Limits.frameData` stored bytes.
    case prepare(committed: RecordNumber, [Record])
    /// The last committed record, and the last record that was sent to the receiver.
    case beacon(committed: RecordNumber, sent: RecordNumber)
    /// A record was lost in transit. The primary must resend all records after this one.
    case missing(after: RecordNumber)
    /// The receiver's epoch is outdated. The message's `epoch` is the current one (C3).
    case stale
    /// Requests the record with this number.
    case fetch(RecordNumber)
    case fetched(RecordNumber, LoadResult)
    /// Requests a read lease that starts at this time of the sender's clock (C11).
    case lease(Instant)
    /// Grants the read lease. For `Limits.leaseWait`, the sender does not help replace the primary.
    case granted(Instant)
    /// The primary requests the digests of some blocks (C18). The member's host answers.
    case compare(CompareRequest)
    case compared(CompareAnswer)
    /// The primary requests the member's content of a block, because its own is wrong (C18).
    case copy(CompareRequest)
    /// The member's current content of the whole block.
    case copied(CompareRequest, Extent)
    /// Most members lack this block, so the receiver must mark its records as damaged. The
    /// request's number is the block's last record. Sent only in a cell with volumes (V4).
    case distrust(CompareRequest)
}

/// A member's promise not to help replace a primary until the lease expires (C11).
package struct ReadLease: Hashable, Sendable {
    package var primary: DiskID
    package var remaining: Interval

    package init(primary: DiskID, remaining: Interval) {
        self.primary = primary
        self.remaining = remaining
    }
}

/// A member's answer to the query of a new primary.
package struct ReplicaState: Hashable, Sendable {
    /// The last epoch whose start is durable on the member.
    package var adopted: Epoch
    /// The last durable record that no epoch start has truncated.
    package var durable: RecordNumber
    /// The last record that the member knows to be committed.
    package var committed: RecordNumber
    /// The member's epoch starts after the one in the query, in order.
    package var starts: [EpochStart]
    /// The `keepThrough` of epoch `adopted`. It shows whether a learner has the same history.
    package var kept: RecordNumber
    /// At most `Limits.members`.
    package var readLeases: [ReadLease]

    package init(
        adopted: Epoch, durable: RecordNumber, committed: RecordNumber, starts: [EpochStart],
        kept: RecordNumber = .none, readLeases: [ReadLease] = []
    ) {
        self.adopted = adopted
        self.durable = durable
        self.committed = committed
        self.starts = starts
        self.kept = kept
        self.readLeases = readLeases
    }
}

/// The result of loading or fetching a record.
package enum LoadResult: Hashable, Sendable {
    case record(Record)
    /// Later committed records have replaced all of its effects, and its space was reclaimed.
    case superseded
    /// The record is missing or damaged.
    case unavailable
}

extension ReplicationMessage {
    /// The most epoch starts in one message. They must fit the head of a frame.
    package static let starts = 8_192
    /// The most records in one message.
    package static let records = 64

    /// The stored bytes that travel after the head.
    package var payloads: [ArraySlice<UInt8>] {
        switch body {
        case .prepare(_, let records): records.map(\.payload)
        case .fetched(_, .record(let record)): [record.payload]
        case .copied(_, let extent): [extent.payload]
        default: []
        }
    }
    package var payloadLength: Int { payloads.reduce(0) { $0 + $1.count } }

    /// Writes all but the payload.
    package func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(sender)
        writer.write(receiver)
        writer.write(epoch)
        writer.write(body.code)
        switch body {
        case .query(let configuration, let incarnation, let after):
            configuration.encode(into: &writer)
            writer.write(incarnation)
            writer.write(after)
        case .state(let state, let incarnation):
            writer.write(incarnation)
            writer.write(state.adopted)
            writer.write(state.durable)
            writer.write(state.committed)
            writer.writeList(state.starts) { $1.encode(into: &$0) }
            writer.write(state.kept)
            writer.writeList(state.readLeases) { writer, readLease in
                writer.write(readLease.primary)
                writer.write(UInt64(max(0, readLease.remaining.nanoseconds)))
            }
        case .begin(let start, let missed):
            start.encode(into: &writer)
            writer.writeList(missed) { $1.encode(into: &$0) }
        case .acknowledge(let durable, let committed, let fill):
            writer.write(durable)
            writer.write(committed)
            writer.write(fill.rawValue)
        case .prepare(let committed, let records):
            writer.write(committed)
            writer.writeList(records) { $1.encodeHeader(into: &$0) }
        case .beacon(let committed, let sent):
            writer.write(committed)
            writer.write(sent)
        case .missing(let number), .fetch(let number): writer.write(number)
        case .stale: break
        case .fetched(let number, let result):
            writer.write(number)
            writer.write(result.code)
            if case .record(let record) = result { record.encodeHeader(into: &writer) }
        case .lease(let sent), .granted(let sent):
            writer.write(UInt64(bitPattern: sent.nanoseconds))
        case .compare(let request), .copy(let request), .distrust(let request):
            request.encode(into: &writer)
        case .copied(let request, let extent):
            request.encode(into: &writer)
            extent.encodeHeader(into: &writer)
        case .compared(let answer): answer.encode(into: &writer)
        }
    }

    /// Decodes the output of `encode` and the payload. Trailing bytes are an error.
    package init(head: [UInt8], payload: ArraySlice<UInt8>) throws(DecodeError) {
        var reader = ByteReader(head)
        var bytes = ByteReader(payload)
        set = try reader.read()
        sender = try reader.read()
        receiver = try reader.read()
        epoch = try reader.read()
        body = try ReplicationBody(from: &reader, payload: &bytes)
        try reader.finish()
        try bytes.finish()
        guard body.names(set) else { throw .invalid(field: "set", value: set.rawValue) }
    }
}

extension ReplicationBody {
    fileprivate var code: UInt8 {
        switch self {
        case .query: 1
        case .state: 2
        case .begin: 3
        case .acknowledge: 4
        case .prepare: 5
        case .beacon: 6
        case .missing: 7
        case .stale: 8
        case .fetch: 9
        case .fetched: 10
        case .lease: 11
        case .granted: 12
        case .compare: 13
        case .compared: 14
        case .copy: 15
        case .copied: 16
        case .distrust: 17
        }
    }

    fileprivate init(
        from reader: inout ByteReader, payload: inout ByteReader
    ) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1:
            self = .query(
                try SetConfiguration(from: &reader), incarnation: try reader.read(),
                after: try reader.read())
        case 2:
            let incarnation = try reader.read(Incarnation.self)
            let state = ReplicaState(
                adopted: try reader.read(), durable: try reader.read(),
                committed: try reader.read(), starts: try Self.readStarts(&reader),
                kept: try reader.read(), readLeases: try Self.decodeLeases(&reader))
            self = .state(state, incarnation: incarnation)
        case 3:
            self = .begin(
                try EpochStart(from: &reader), missed: try Self.readStarts(&reader))
        case 4:
            self = .acknowledge(
                durable: try reader.read(), committed: try reader.read(),
                fill: try DiskFill(from: &reader))
        case 5:
            let committed = try reader.read(RecordNumber.self)
            let records = try reader.readList(bound: ReplicationMessage.records) {
                (reader) throws(DecodeError) in try Record(from: &reader, payload: &payload)
            }
            guard !records.isEmpty else { throw .invalid(field: "records", value: 0) }
            self = .prepare(committed: committed, records)
        case 6: self = .beacon(committed: try reader.read(), sent: try reader.read())
        case 7: self = .missing(after: try reader.read())
        case 8: self = .stale
        case 9: self = .fetch(try reader.read())
        case 10:
            self = .fetched(
                try reader.read(), try LoadResult(from: &reader, payload: &payload))
        case 11: self = .lease(try Self.readInstant(&reader))
        case 12: self = .granted(try Self.readInstant(&reader))
        case 13: self = .compare(try CompareRequest(from: &reader))
        case 14: self = .compared(try CompareAnswer(from: &reader))
        case 15: self = .copy(try CompareRequest(from: &reader))
        case 17: self = .distrust(try CompareRequest(from: &reader))
        case 16:
            self = .copied(
                try CompareRequest(from: &reader), try Extent(from: &reader, payload: &payload))
        case let other: throw .invalid(field: "replication message", value: UInt64(other))
        }
    }

    private static func readInstant(
        _ reader: inout ByteReader
    ) throws(DecodeError) -> Instant {
        Instant(nanoseconds: Int64(bitPattern: try reader.read()))
    }

    /// Limits the remaining time of each lease to `Limits.leaseWait`.
    private static func decodeLeases(
        _ reader: inout ByteReader
    ) throws(DecodeError) -> [ReadLease] {
        try reader.readList(bound: Limits.members) { (reader) throws(DecodeError) in
            let primary = try reader.read(DiskID.self)
            let remaining = Int64(clamping: try reader.read(UInt64.self))
            return ReadLease(
                primary: primary,
                remaining: min(Limits.leaseWait, Interval(nanoseconds: remaining)))
        }
    }

    private static func readStarts(
        _ reader: inout ByteReader
    ) throws(DecodeError) -> [EpochStart] {
        try reader.readList(bound: ReplicationMessage.starts, EpochStart.init(from:))
    }

    /// Whether all configurations and records in the message belong to the set.
    fileprivate func names(_ set: SetID) -> Bool {
        switch self {
        case .query(let configuration, _, _): configuration.set == set
        case .state(let state, _): state.starts.allSatisfy { $0.configuration.set == set }
        case .begin(let start, let missed):
            start.configuration.set == set && missed.allSatisfy { $0.configuration.set == set }
        case .prepare(_, let records): records.allSatisfy { $0.set == set }
        case .fetched(_, .record(let record)): record.set == set
        default: true
        }
    }
}

extension LoadResult {
    fileprivate var code: UInt8 {
        switch self {
        case .record: 1
        case .superseded: 2
        case .unavailable: 3
        }
    }

    fileprivate init(
        from reader: inout ByteReader, payload: inout ByteReader
    ) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .record(try Record(from: &reader, payload: &payload))
        case 2: self = .superseded
        case 3: self = .unavailable
        case let other: throw .invalid(field: "load result", value: UInt64(other))
        }
    }
}
