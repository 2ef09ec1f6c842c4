// What a disk knows about the disks that it replicates with: their location, the bytes that they
// have not acknowledged, and their latency. All sets share these facts, so the first write to an
// idle set already has suitable timeouts.

import Base
import Replication

/// The location, credit and latency of each peer disk.
struct PeerTable: Sendable {
    /// Backfills may use this part of a peer's credit. The rest remains for writes.
    private static let backfillCredit = Limits.prepareCredit / 2

    /// A message whose acknowledgement is timed.
    private struct Probe: Sendable {
        var set: SetID
        var epoch: Epoch
        var number: RecordNumber
        var since: Instant
    }
    private struct Entry: Sendable {
        var server: ServerID?
        var inFlight = 0
        var backfill = 0
        var latency = SyncLatency()
        var probe: Probe?
        /// When the disk last took a step into a new epoch of any set.
        var joinedAt: Instant?

        mutating func time(_ new: Probe) {
            // The answer to an old probe may never come.
            if let probe, new.since - probe.since < MemberTimeouts.longest { return }
            probe = new
        }
        mutating func acknowledge(
            _ set: SetID, _ epoch: Epoch, _ last: RecordNumber, _ now: Instant
        ) {
            guard let timed = probe, timed.set == set else { return }
            if timed.epoch == epoch, timed.number > last { return }
            if timed.epoch == epoch { latency.add(now - timed.since, now: now) }
            probe = nil
        }
    }
    private var entries: [DiskID: Entry] = [:]

    // MARK: locations

    mutating func learn(_ disk: DiskID, at server: ServerID) {
        entries[disk, default: Entry()].server = server
    }
    func server(of disk: DiskID) -> ServerID? { entries[disk]?.server }

    // MARK: credit (S10)

    /// Replaces the unacknowledged bytes of one set. Returns true if a peer has fewer now.
    mutating func replace(_ old: [InFlight], with new: [InFlight]) -> Bool {
        for sent in old where sent.bytes > 0 { count(sent, sign: -1) }
        for sent in new where sent.bytes > 0 { count(sent, sign: 1) }
        return old.contains { sent in sent.bytes > new.first { $0.disk == sent.disk }?.bytes ?? 0 }
    }
    private mutating func count(_ sent: InFlight, sign: Int) {
        entries[sent.disk, default: Entry()].inFlight += sign * sent.bytes
        if sent.isBackfill { entries[sent.disk]?.backfill += sign * sent.bytes }
    }

    func hasCredit(_ disk: DiskID) -> Bool { entries[disk]?.inFlight ?? 0 < Limits.prepareCredit }
    func hasBackfillCredit(_ disk: DiskID) -> Bool {
        entries[disk]?.backfill ?? 0 < Self.backfillCredit
    }

    // MARK: latency

    /// Starts to time a message that the receiver answers after a sync.
    mutating func noteSent(_ message: ReplicationMessage, now: Instant) {
        let number: RecordNumber
        switch message.body {
        case .prepare(_, let records): number = records.last?.number ?? .none
        case .begin: number = .none
        default: return
        }
        entries[message.receiver]?.time(
            Probe(set: message.set, epoch: message.epoch, number: number, since: now))
    }

    /// `advancesJoin`: the message takes the sender a step further into a new epoch.
    mutating func noteReceived(_ message: ReplicationMessage, advancesJoin: Bool, now: Instant) {
        if case .acknowledge(let last, _, _) = message.body {
            entries[message.sender]?.acknowledge(message.set, message.epoch, last, now)
        }
        if advancesJoin { entries[message.sender]?.joinedAt = now }
    }

    /// Adds a sample of the local disk, which is a member like any other.
    mutating func noteSync(of disk: DiskID, took time: Interval, now: Instant) {
        entries[disk, default: Entry()].latency.add(time, now: now)
    }

    func timeouts(for disk: DiskID, now: Instant) -> MemberTimeouts {
        guard let entry = entries[disk] else { return MemberTimeouts() }
        let timeouts = entry.latency.timeouts(now: now)
        let hasBacklog = entry.joinedAt.map { now - $0 < timeouts.join } ?? false
        return hasBacklog ? timeouts.withBacklog : timeouts
    }
}
