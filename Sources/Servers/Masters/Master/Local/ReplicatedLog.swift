// Stores the records of Paxos in the segments on this master's disk, and recovers from damage.
//
//   damage found at the start     the master
//   payloads of entries           fetches the entries from other masters (decision 0015)
//   whole records, or entries     does not vote. Once another master leads, it takes a new disk
//   that no master sends          identity and restarts from its checkpoint (M18).

import Base
import Consensus
import LogStore
import Supervisor
import Wire

/// Issues *tags*: the numbers that match Paxos requests with their results. No tag is reused.
struct TagSource: Sendable {
    private var last: UInt64 = 0

    mutating func next() -> PaxosTag {
        last += 1
        return PaxosTag(rawValue: last)
    }
}

struct ReplicatedLog: Sendable {
    private static let recordKind = LogRecordKind(rawValue: 1)

    var segments: SegmentLog
    /// This master's Paxos state; nil until the log has been replayed.
    var paxos: PaxosNode?
    /// Whether `paxos` exists. Comparing that with nil would copy it.
    private(set) var isReplayed = false
    private(set) var paths = PeerPaths()
    /// The acceptor's state in the checkpoint, and the records that follow it.
    private var base = PaxosBase.none
    private var replayed: [PaxosRecord] = []
    /// The offset from a *ticket*, Paxos's sequence number of a write, to its log record number.
    private var ticketBase: UInt64 = 0
    private var hasLostRecords = false
    private var isRenaming = false
    /// The number of damaged entries left to fetch, and when that number last changed.
    private var mending: (left: Int, since: Instant)?
    /// The last durable record, and the start of the wait for the next flush.
    private var flush: (durable: LogNumber, since: Instant?) = (.none, nil)

    init(_ configuration: MasterConfiguration) {
        segments = SegmentLog(
            LogConfiguration(
                cell: configuration.cell, owner: .master(configuration.id),
                disk: configuration.disk,
                segmentSize: configuration.segmentSize, hasCheckpoints: true))
    }

    var lastRecord: LogNumber { LogNumber(rawValue: segments.nextNumber.rawValue - 1) }

    /// Whether Paxos accepts a proposal and has fewer than `limit` undecided entries. False on a
    /// follower, and during a leadership transfer or a membership change.
    func acceptsEntry(undecidedBelow limit: Int = .max) -> Bool {
        paxos.map { $0.isOpen && $0.undecided < limit } ?? false
    }

    /// Inlining would copy `paxos` three more times.
    @inline(never) func isConfirmedLeader(now: Instant) -> Bool {
        paxos?.isConfirmedLeader(now: now) ?? false
    }
    func needsTick(now: Instant) -> Bool { paxos?.needsTick(now: now) ?? false }

    /// Whether this follower has applied everything that its leader reported as chosen.
    func hasCaughtUp(_ now: Instant) -> Bool {
        guard let paxos, let leader = paxos.leaderHint(now: now) else { return false }
        let peers = paxos.peers(now: now).filter(\.isUp)
        return peers.contains { $0.id == leader }
            && peers.allSatisfy { $0.chosen <= paxos.delivered }
    }

    // MARK: Records and messages

    mutating func append(_ record: PaxosRecord, _ ticket: PaxosTicket) {
        var header = ByteWriter(capacity: 100)
        record.encodeHeader(into: &header)
        let number = segments.append(
            kind: Self.recordKind, header: header.bytes, payload: record.payload)
        precondition(number.rawValue == ticketBase + ticket.rawValue, "a ticket was skipped")
    }

    /// The Paxos ticket of a log record; nil if the record was written before Paxos started.
    func ticket(of number: LogNumber) -> PaxosTicket? {
        number.rawValue > ticketBase ? PaxosTicket(rawValue: number.rawValue - ticketBase) : nil
    }

    mutating func send(_ message: PaxosMessage, to master: MasterID, _ context: inout MasterContext)
    {
        var writer = ByteWriter(capacity: 512)
        message.encode(into: &writer)
        var frame = Frame(kind: .paxos, head: writer.bytes)
        // The receiver ignores the payload of a Paxos frame.
        if case .heartbeat = message, let contact = paxos?.contact(with: master, now: context.now),
            paths.padsHeartbeat(to: master, contact, now: context.now)
        {
            frame.payload = Frame.padding
        }
        context.send(.master(master), frame)
    }

    func flushWait(now: Instant) -> Interval { now - (flush.since ?? now) }

    /// Detects a hanging disk. The master then prefers that another one leads (S11).
    mutating func watchFlushes(_ context: inout MasterContext) {
        if !segments.isWriting || segments.durable != flush.durable || flush.since == nil {
            flush = (segments.durable, segments.isWriting ? context.now : nil)
        }
        let isLate = flushWait(now: context.now) >= Limits.sickFlush
        guard isLate != paxos?.isSick else { return }
        paxos?.isSick = isLate
        context.report(
            isLate
                ? "this master avoids leading while its disk hangs; check the disk"
                : "this master's disk responds again")
    }

    // MARK: Checkpoints

    /// Sets the list of checkpoints that heartbeats announce to the other masters.
    mutating func advertise(_ checkpoints: [CheckpointMark]) { paxos?.checkpoints = checkpoints }

    /// Appends the entries after `slot` again, so that recovery from that checkpoint replays them.
    /// If `hash` is given, the log's entry at `slot` must match it.
    mutating func rewriteEntries(above slot: Slot, following hash: ShortHash? = nil) {
        let effects =
            if let hash { paxos?.carry(above: slot, following: hash) } else {
                paxos?.carry(above: slot)
            }
        for case .persist(let record, let ticket) in effects ?? [] { append(record, ticket) }
    }

    mutating func install(_ plan: CheckpointPlan, _ ballot: Ballot, _ masters: KnownMasters)
        -> [PaxosEffect]
    {
        paxos?.install(plan.slot, plan.entry, ballot, masters.membership, masters.started) ?? []
    }

    // MARK: Start

    mutating func startReplay(from checkpoint: CheckpointManifest?, base: PaxosBase) -> [LogOutput]
    {
        self.base = base
        return segments.replay(from: checkpoint?.start)
    }

    mutating func replay(_ record: LogRecord, _ context: inout MasterContext) {
        do throws(DecodeError) {
            replayed.append(try PaxosRecord(header: record.header[...], payload: record.payload))
        } catch {
            // The checksum is correct, so another release wrote the record.
            context.halt(
                "cannot decode log record \(record.number) (\(error)); run the release "
                    + "that wrote this master's directory, or a later one")
        }
    }

    mutating func replay(_ damage: LogDamage, _ context: inout MasterContext) {
        let numbers = "\(damage.numbers.lowerBound) to \(damage.numbers.upperBound)"
        guard damage.hasAllHeaders else {
            hasLostRecords = true
            return context.report(
                "the log lost records \(numbers); this master recovers once the others "
                    + "have elected a leader without it; check its disk",
                isAlarm: true)
        }
        context.report(
            "log records \(numbers) have damaged payloads; check this master's disk", isAlarm: true)
        for record in damage.records { replay(record, &context) }
    }

    /// Starts Paxos from the checkpoint and the replayed records.
    mutating func join(_ members: Membership, _ context: inout MasterContext) {
        (ticketBase, isReplayed) = (lastRecord.rawValue, true)
        paxos = PaxosNode(
            id: context.id, disk: segments.superblock?.vote ?? .none, members: members, base: base,
            records: exchange(&replayed, with: []), hasRot: hasLostRecords,
            seed: context.random.next(), now: context.now)
    }

    // MARK: Damage

    func reportDamage(_ context: inout MasterContext) {
        if let paxos, paxos.isMending {
            context.report("fetching \(paxos.missing) damaged log entries from other masters")
        } else if paxos?.hasRot == true, !hasLostRecords {
            context.report(
                "the log is inconsistent; this master recovers once the others have "
                    + "elected a leader without it; check its disk",
                isAlarm: true)
        }
    }

    /// Gives a damaged log a new disk identity, because its Paxos promises may be lost. Waits until
    /// another master leads, which proves that a quorum exists without this master.
    mutating func watchDamage(_ context: inout MasterContext) -> LogOutput? {
        guard paxos?.hasRot == true, let paxos else {
            if mending.take() != nil { context.report("this master's log is repaired") }
            return nil
        }
        guard !paxos.isOldCopy, !isRenaming else { return nil }
        if paxos.isMending {
            if mending?.left != paxos.missing { mending = (paxos.missing, context.now) }
            if let mending, context.now - mending.since < Limits.strangerDelay { return nil }
        }
        guard paxos.leaderHint(now: context.now) != nil else { return nil }
        isRenaming = true
        return segments.rename(DiskID(rawValue: context.random.next()))
    }

    /// Forgets the damaged log once the new disk identity is durable. The caller restarts Paxos.
    mutating func discardDamaged(_ context: inout MasterContext) {
        context.report(
            "discarded the damaged log after the checkpoint of slot \(base.slot); this "
                + "master votes again once it has caught up with the leader")
        (isRenaming, hasLostRecords, mending, base) = (false, false, nil, base.unaccepted)
    }
}
