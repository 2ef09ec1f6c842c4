// The outages and pauses of disks (C21, C26, decision 0055). The leader sends a copy to its
// followers every second, so that an election does not restart these timers.
//
//   a disk                                           its pause
//   delays writes                                    begins
//   returns from a third outage without a restart    begins; each further outage restarts it
//   has either fault again soon after a pause        is twice as long
//   restarts during a pause for flapping             ends
//
// Invariant: the history decides only when and where data is copied, so losing it is safe.

import Base
import MasterState
import Wire

struct FaultHistory: Sendable {
    private static let flappingOutages: UInt32 = 3
    /// The minimum downtime that counts as an outage, rather than as a reconnection.
    private static let shortestOutage = Interval.milliseconds(250)
    /// The time that sets need to evict a failed disk, or to readmit a returned one.
    private static let settleTime = Limits.eviction + .milliseconds(500)
    private static let noticeInterval = Interval.seconds(1)
    /// A new leader discards a history that is older than this.
    private static let validity = Interval.seconds(30)

    /// The length of a disk's first pause.
    private let firstPause: Interval
    private var entries: [DiskID: DiskHistory] = [:]
    /// The backfills that had stalled under the previous leader.
    private var copies: [SetID: StalledCopy] = [:]
    /// When the leader last sent this history, or when this follower last received it.
    private var noticed = Instant.zero
    private var lastContent: Instant?
    private var relapse: Instant?
    /// Whether pauses for flapping are suspended, because too few other disks accept data.
    var needsFlappingDisks = false

    init(firstPause: Interval) { self.firstPause = firstPause }

    // MARK: Outages

    func downSince(_ disk: DiskID) -> Instant? { entries[disk]?.downSince }

    func hasJustReturned(_ disk: DiskID, now: Instant) -> Bool {
        entries[disk]?.returned.map { now - $0 < Self.settleTime } ?? false
    }

    /// Whether a disk that had returned has just failed again. No set is opened meanwhile. At most
    /// one such failure counts in twice `settleTime`, so a flapping disk cannot block new sets.
    func hasRelapse(now: Instant) -> Bool { relapse.map { now - $0 < Self.settleTime } ?? false }

    /// Records whether a disk is up in this round. Returns true if the disk has begun to flap.
    mutating func observe(_ disk: DiskRecord, isUp: Bool, now: Instant) -> Bool {
        guard isUp != (downSince(disk.id) == nil) else { return false }
        var entry = entry(of: disk)
        defer { entries[disk.id] = entry }
        guard let since = entry.downSince.take() else {
            entry.downSince = now
            let isSpaced = relapse.map { now - $0 >= Self.settleTime * 2 } ?? true
            if isSpaced, entry.returned != nil, !isPaused(disk.id, now: now) { relapse = now }
            return false
        }
        entry.returned = now
        let earlier = entry.pause?.cause == .flapping ? entry.pause : nil
        guard entry.incarnation == disk.incarnation else {
            (entry.incarnation, entry.outages) = (disk.incarnation, 0)
            if earlier != nil { entry.pause = nil }
            return false
        }
        guard now - since >= Self.shortestOutage else { return false }
        entry.outages += 1
        guard entry.outages >= Self.flappingOutages else { return false }
        entry.pause = nextPause(after: entry.pause, .flapping, now: now)
        return earlier.map { now >= $0.end } ?? true
    }

    /// Forgets removed disks, and disks that have been without a fault for a while.
    mutating func prune(to cluster: ClusterMap, now: Instant) {
        entries = entries.filter { [firstPause] disk, entry in
            guard cluster.disk(disk) != nil else { return false }
            if let pause = entry.pause, now < pause.end + (pause.end - pause.start) { return true }
            return entry.downSince != nil
                || entry.returned.map { now - $0 < firstPause * 2 } == true
        }
    }

    private func entry(of disk: DiskRecord) -> DiskHistory {
        entries[disk.id] ?? DiskHistory(disk: disk.id, incarnation: disk.incarnation)
    }

    // MARK: Pauses

    /// Whether the disk must get no new data.
    func isPaused(_ disk: DiskID, now: Instant) -> Bool {
        guard let pause = entries[disk]?.pause, now < pause.end else { return false }
        return pause.cause == .slow || !needsFlappingDisks
    }

    /// The disks whose pause has not ended, in ascending order.
    func impaired(now: Instant) -> [ImpairedDisk] {
        entries.values.compactMap { entry -> ImpairedDisk? in
            guard let pause = entry.pause, now < pause.end else { return nil }
            return ImpairedDisk(
                disk: entry.disk, cause: pause.cause, outages: entry.outages,
                pauseSeconds: isPaused(entry.disk, now: now) ? (pause.end - now).wholeSeconds : 0)
        }.sorted { $0.disk < $1.disk }
    }

    /// Stops placing new data on a slow disk. Returns the length of the pause.
    mutating func pause(slow disk: DiskRecord, now: Instant) -> Interval {
        var entry = entry(of: disk)
        let pause = nextPause(after: entry.pause, .slow, now: now)
        entry.pause = pause
        entries[disk.id] = entry
        return pause.end - now
    }

    private func nextPause(after last: DiskPause?, _ cause: DiskPause.Cause, now: Instant)
        -> DiskPause
    {
        let length = last.map { ($0.end - $0.start) * (now < $0.end ? 1 : 2) } ?? firstPause
        let longest = firstPause * (1 << Limits.grayDoublings)
        return DiskPause(cause: cause, start: now, end: now + min(length, longest))
    }

    // MARK: Elections

    func isNoticeDue(_ now: Instant) -> Bool { now - noticed >= Self.noticeInterval }

    /// The history to send to followers; nil if it is empty and the followers' copies have expired.
    mutating func notice(copies stalled: [StalledCopy], now: Instant) -> FaultNotice? {
        noticed = now
        if !entries.isEmpty || !stalled.isEmpty { lastContent = now }
        guard let lastContent, now - lastContent < Self.validity else { return nil }
        return FaultNotice(
            sent: now, disks: entries.values.sorted { $0.disk < $1.disk }, copies: stalled)
    }

    /// On a follower: replaces the history with the leader's, converted to the local clock.
    mutating func adopt(_ notice: FaultNotice, now: Instant) {
        let shift = now - notice.sent
        (entries, copies, noticed, lastContent) = ([:], [:], now, now)
        for var entry in notice.disks {
            entry.downSince = entry.downSince.map { $0 + shift }
            entry.returned = entry.returned.map { $0 + shift }
            entry.pause = entry.pause.map {
                DiskPause(cause: $0.cause, start: $0.start + shift, end: $0.end + shift)
            }
            entries[entry.disk] = entry
        }
        for copy in notice.copies { copies[copy.set] = copy }
    }

    mutating func beginLeading(now: Instant) {
        if now - noticed >= Self.validity { self = FaultHistory(firstPause: firstPause) }
    }

    /// Removes and returns the set's stalled backfill, as inherited from the previous leader.
    mutating func takeStall(of set: SetID) -> StalledCopy? {
        copies.isEmpty ? nil : copies.removeValue(forKey: set)
    }
}
