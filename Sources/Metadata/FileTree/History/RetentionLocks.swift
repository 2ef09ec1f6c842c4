// The locks of snapshots, and the clock by which they end (V40).
//
// Both the date and the log's time follow the masters' wall clocks, so neither may end a lock. The
// lock clock advances only by intervals that a leader has measured with its monotonic clock.
//
// Invariants:
//  1. The lock clock never gains on real time. It stands still while the cell has no leader.
//  2. Every lock in the table ends after the lock clock's present value.

package import Base

package struct RetentionLocks: Sendable {
    package struct Clock: Hashable, Coded {
        var value = Interval.zero
        /// The log time at which the clock had its value.
        package internal(set) var mark = Timestamp.zero

        package func encode(into writer: inout ByteWriter) { writer.put(value, mark) }
    }
    struct Lock: Keyed, Coded {
        let key: BarrierNumber
        /// A value of the lock clock.
        let end: Interval

        func encode(into writer: inout ByteWriter) { writer.put(key, end) }
    }
    private struct Deadline: Keyed, Comparable, Sendable {
        let end: Interval
        let id: BarrierNumber
        var key: Deadline { self }

        static func < (left: Self, right: Self) -> Bool {
            (left.end, left.id) < (right.end, right.id)
        }
    }
    /// Bounds the values of the clock, so that their sums cannot overflow.
    fileprivate static let longest = Interval(nanoseconds: .max / 4)

    /// Nil while there is no lock.
    package private(set) var clock: Clock?
    private(set) var all = OrderedTable<Lock>()
    private var deadlines = OrderedTable<Deadline>()

    func contains(_ id: BarrierNumber) -> Bool { all.contains(id) }

    /// The time from the clock's mark to the end of the next lock.
    package var nextEnd: Interval? {
        guard let clock, let first = deadlines.first(where: { _ in true }) else { return nil }
        return first.end - clock.value
    }

    /// An upper bound of the clock at a log time. Within a leadership, the log's time is never
    /// slower than the leader's monotonic clock.
    private func value(at time: Timestamp) -> Interval {
        clock.map { min($0.value + (time - $0.mark), Self.longest) } ?? .zero
    }

    /// The time that is left of a lock; nil if the snapshot has none.
    package func remainder(of id: BarrierNumber, at time: Timestamp) -> Interval? {
        all[id].map { max(.zero, $0.end - value(at: time)) }
    }

    /// Returns false if the snapshot is already locked for longer.
    @discardableResult mutating func extend(
        _ id: BarrierNumber, to duration: Interval, at time: Timestamp
    ) -> Bool {
        let end = value(at: time) + duration
        guard end > all[id]?.end ?? .zero else { return false }
        clock = clock ?? Clock(mark: time)
        insert(Lock(key: id, end: end))
        return true
    }

    private mutating func insert(_ lock: Lock) {
        if let old = all[lock.key] { deadlines.remove(Deadline(end: old.end, id: old.key)) }
        all.insert(lock)
        deadlines.insert(Deadline(end: lock.end, id: lock.key))
    }

    /// Returns whether the snapshot had a lock.
    @discardableResult mutating func remove(_ id: BarrierNumber) -> Bool {
        guard let lock = all.remove(id) else { return false }
        deadlines.remove(Deadline(end: lock.end, id: id))
        if all.isEmpty { clock = nil }
        return true
    }

    /// Adds an interval that began no earlier than `mark`, and returns the locks that have ended.
    /// An interval from any other mark may overlap one that was counted, and is ignored.
    mutating func advance(by elapsed: Interval, since mark: Timestamp, at time: Timestamp)
        -> [BarrierNumber]
    {
        guard let old = clock, old.mark == mark else { return [] }
        let value = min(old.value + max(.zero, min(elapsed, time - mark)), Self.longest)
        clock = Clock(value: value, mark: time)
        let ended = deadlines.prefix { $0.end <= value }.map(\.id)
        for id in ended { remove(id) }
        return ended
    }

    /// An election has moved the log's time by an interval that nobody has measured.
    mutating func resume(at time: Timestamp) { clock?.mark = time }

    // MARK: Checkpoints

    mutating func restore(_ stored: Clock) { clock = stored }

    /// Returns false if the lock is invalid.
    mutating func restore(_ lock: Lock) -> Bool {
        guard let clock, lock.end > clock.value, !contains(lock.key) else { return false }
        insert(lock)
        return true
    }
}

extension RetentionLocks.Clock {
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(value: reader.get(), mark: reader.readTimestamp())
        guard (.zero...RetentionLocks.longest).contains(value), mark >= .zero else {
            throw .invalid(field: "lock clock", value: 0)
        }
    }
}

extension RetentionLocks.Lock {
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(key: reader.get(), end: reader.get())
    }
}

extension FileTree {
    private var logTime: Timestamp { calendar.logTime(of: context.time) }

    mutating func lock(_ id: BarrierNumber, for seconds: UInt32) throws(Refusal) {
        // The end of its session removes a temporary snapshot.
        guard let snapshot = snapshots[id], snapshot.kind != .temporary else {
            throw Refusal(.unknownSnapshot, 0)
        }
        guard snapshots.locks.extend(id, to: .seconds(Int64(seconds)), at: logTime) else { return }
        note(.snapshotLocked, of: snapshot.volume, snapshot.name + "/", remarks: ["\(seconds)s"])
    }

    mutating func unlock(_ id: BarrierNumber) throws(Refusal) {
        guard let snapshot = snapshots[id] else { throw Refusal(.unknownSnapshot, 0) }
        guard snapshots.locks.remove(id) else { return }
        note(.snapshotUnlocked, of: snapshot.volume, snapshot.name + "/")
    }

    /// Gives a new snapshot the lock of its volume's schedule, if it is a scheduled one or the one
    /// that a mirror is receiving.
    mutating func lockBySchedule(_ id: BarrierNumber) {
        guard let new = snapshots[id], new.kind != .temporary, let volume = volumes[new.volume],
            volume.lockSeconds > 0
        else { return }
        let isReceived = volume.mirror.map {
            $0.incoming == new.identity && new.name != VolumeSnapshot.repairName
        }
        guard isReceived ?? (new.kind != .manual) else { return }
        snapshots.locks.extend(id, to: .seconds(Int64(volume.lockSeconds)), at: logTime)
    }

    /// Whether the code of a volume applies to live data that a locked snapshot may share.
    package func sharesLockedData(_ id: VolumeID) -> Bool {
        guard !snapshots.locks.all.isEmpty, volumes.used(in: id).bytes > 0 else { return false }
        return (volumes.enclosing(id) + volumes.covered(by: id)).contains {
            snapshots.ids(of: $0).contains(where: snapshots.locks.contains)
        }
    }

    /// Ends the locks whose time is up. A mirror then applies its schedule.
    package mutating func advanceLocks(
        by elapsed: Interval, since mark: Timestamp, _ context: ChangeContext
    ) {
        beginChange(context)
        defer { endChange() }
        let ended = snapshots.locks.advance(by: elapsed, since: mark, at: logTime)
        for volume in Set(ended.compactMap { snapshots[$0]?.volume }).sorted() {
            expireMirror(volume)
        }
    }

    /// Follows the jump of the log's time at an election.
    package mutating func absorbElection(_ jump: Interval, at time: Timestamp) {
        calendar.absorb(jump)
        snapshots.locks.resume(at: time)
    }

    /// The snapshots of a volume, oldest first, with the expected ends of their locks.
    package func snapshotDetails(of volume: VolumeID, at time: Timestamp) -> [VolumeSnapshot] {
        snapshots.all(of: volume).map { snapshot in
            var snapshot = snapshot
            let left = snapshots.locks.remainder(of: snapshot.id, at: time)
            snapshot.lockedUntil = left.map { calendar.date(at: time) + $0 }
            return snapshot
        }
    }
}
