// The backups from which one open file is read while its disks are busy (decision 0048), or while
// it is streamed so fast that one disk and one connection would limit it (decision 0084).
//
// The primary, under its lease, names its last committed record. A backup that has committed this
// record returns nothing older than a read from the primary would have returned at that moment.
// Such a reply is therefore as current as a block that was read ahead then.
//
// Invariants:
//  1. A choice ends whenever read-ahead data becomes unusable: at a local write, and when the
//     caches are invalidated. A choice that was being made at that time is dropped.
//  2. The required record number is at least that of every reply, so reads never go back in time.

package import Base

/// The chosen replica for each set of a file.
package struct ReplicaChoice: Sendable {
    /// A disk with this latency has a queue: a seek takes about 10 ms.
    package static let busyLatency = Interval.milliseconds(25)
    /// A choice is renewed after this time, and is not used after twice this time.
    package static let renewal = Interval.seconds(5)
    /// The time after which a backup that has refused is tried again.
    package static let retry = Interval.milliseconds(250)
    private static let maxSets = 256
    /// A fast stream receives so many bytes within this time. A hard disk cannot supply that, so
    /// its streams stay sequential on one disk.
    package static let fastStream = (bytes: 32 << 20, time: Interval.milliseconds(100))
    /// A fast stream changes the replica after so many blocks.
    package static let stripeBlocks = 16

    private struct Entry: Sendable {
        /// The attempt in progress.
        var attempt: UInt64?
        var nextAttempt = Instant.zero
        var backup: DiskID?
        var expiry = Instant.zero
        var number = RecordNumber.none
        /// The backups that share a fast stream with the primary, from the attempt `spread`.
        var partners: [DiskID] = []
        var spread: UInt64?
        var spreadExpiry = Instant.zero
    }
    private var entries: [SetID: Entry] = [:]
    private var lastAttempt: UInt64 = 0
    /// The smoothed latency of the file's fetches.
    private var latency: Interval?
    /// The bytes that have arrived since a time.
    private var received = (bytes: 0, since: Instant.zero)
    private var fastUntil = Instant.zero

    package init() {}

    /// Records a reply to a read of the set.
    package mutating func observe(
        _ set: SetID, number: RecordNumber, latency sample: Interval? = nil
    ) {
        if let sample { latency = latency.map { ($0 * 3 + sample) / 4 } ?? sample }
        if let known = entries[set]?.number, known < number { entries[set]?.number = number }
    }

    /// Counts the payload of a reply.
    package mutating func noteReceived(_ bytes: Int, at now: Instant) {
        if now - received.since > Self.fastStream.time { received = (0, now) }
        received.bytes += bytes
        if received.bytes >= Self.fastStream.bytes { fastUntil = now + Self.fastStream.time * 2 }
    }

    /// Starts an attempt to find partners for a fast stream, and returns its number; nil if none is
    /// due. The file must have no unacknowledged writes.
    package mutating func beginSpread(_ set: SetID, at now: Instant) -> UInt64? {
        guard now < fastUntil, now >= entries[set]?.spreadExpiry ?? .zero else { return nil }
        var entry = nextAttempt(of: set)
        (entry.partners, entry.spread, entry.spreadExpiry) = ([], lastAttempt, now + Self.renewal)
        entries[set] = entry
        return lastAttempt
    }
    /// The backup has committed the primary's record `number`.
    package mutating func addPartner(
        _ disk: DiskID, number: RecordNumber, _ attempt: UInt64, of set: SetID
    ) {
        guard entries[set]?.spread == attempt else { return }
        entries[set]?.partners.append(disk)
        observe(set, number: number)
    }
    /// The backup whose turn it is at a block of a fast stream; nil for the primary's turn.
    package func partner(of set: SetID, for block: UInt16, at now: Instant)
        -> (disk: DiskID, number: RecordNumber)?
    {
        guard now < fastUntil, let entry = entries[set], now < entry.spreadExpiry else {
            return nil
        }
        let turn = Int(block) / Self.stripeBlocks % (entry.partners.count + 1)
        return turn == 0 ? nil : (entry.partners[turn - 1], entry.number)
    }

    /// Whether it is time to choose a replica of the set, or to renew a choice. Nil if the file has
    /// not been read yet, so that only the latency of the primary can tell.
    package func isDue(_ set: SetID, at now: Instant) -> Bool? {
        let entry = entries[set]
        if let entry, entry.attempt != nil || now < entry.nextAttempt { return false }
        return entry?.backup != nil ? true : latency.map { $0 >= Self.busyLatency }
    }

    /// Starts an attempt, and returns its number. The file must have no unacknowledged writes.
    package mutating func begin(_ set: SetID) -> UInt64 {
        var entry = nextAttempt(of: set)
        entry.attempt = lastAttempt
        entries[set] = entry
        return lastAttempt
    }
    /// Numbers a new attempt, and makes room for its entry.
    private mutating func nextAttempt(of set: SetID) -> Entry {
        if entries.count >= Self.maxSets, entries[set] == nil { entries = [:] }
        lastAttempt += 1
        return entries[set] ?? Entry()
    }
    /// Whether a reader would gain from waiting for the attempt in progress.
    package func isUndecided(_ set: SetID) -> Bool {
        entries[set].map { $0.attempt != nil && $0.backup == nil } ?? false
    }
    /// Ends an attempt. `backup` has committed the primary's record; nil stays with the primary.
    package mutating func finish(
        _ attempt: UInt64, of set: SetID, backup: (disk: DiskID, number: RecordNumber)?,
        at now: Instant
    ) {
        guard let old = entries[set], old.attempt == attempt else { return }
        entries[set] = Entry(
            nextAttempt: now + (backup == nil ? Self.retry : Self.renewal), backup: backup?.disk,
            expiry: now + Self.renewal * 2, number: max(old.number, backup?.number ?? .none))
    }

    /// The backup to read from, and the record that it must have committed.
    package func backup(of set: SetID, at now: Instant) -> (disk: DiskID, number: RecordNumber)? {
        guard let entry = entries[set], let disk = entry.backup, now < entry.expiry else {
            return nil
        }
        return (disk, entry.number)
    }

    /// A read from this disk has failed.
    package mutating func reject(_ disk: DiskID, of set: SetID, at now: Instant) {
        entries[set]?.partners.removeAll { $0 == disk }
        guard entries[set]?.backup == disk else { return }
        entries[set]?.backup = nil
        entries[set]?.nextAttempt = now + Self.retry
    }
    /// The file has changed, or is about to change.
    package mutating func invalidate() { if !entries.isEmpty { entries = [:] } }

    /// The replica, out of `count`, that a session reads a set from. It is always the same one, so
    /// that a stream stays sequential on one disk.
    package static func index(session: SessionID, set: SetID, count: Int) -> Int {
        var random = SeededRandom(seed: session.rawValue &+ set.rawValue << 32)
        return random.below(count)
    }
}
