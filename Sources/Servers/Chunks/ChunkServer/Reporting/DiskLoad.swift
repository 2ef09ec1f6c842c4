// The load of a disk, which the leader uses for placement. The averages decay slowly, so that a
// slow disk does not look fast as soon as it receives fewer writes.

import Base
import LogStore

/// The flush time, queue length, throughput and index pressure of one disk.
struct DiskLoad: Sendable {
    /// The append that is being timed. Only one is timed at once.
    private var timed: (place: LogNumber, since: Instant)?
    /// The average flush time in microseconds, and the average queue length, both times 16.
    private var flush: UInt64 = 0
    private var queue: UInt64 = 0
    private var sampledAt = Instant.zero
    /// The bytes read and written in the second that began at `start`, and in the previous one.
    private var traffic = (start: Instant.zero, current: UInt64(0), previous: UInt64(0))
    private var wasIndexFull = false

    mutating func add(bytes: Int, now: Instant) {
        let age = now - traffic.start
        if age >= .seconds(1) { traffic = (now, 0, age < .seconds(2) ? traffic.current : 0) }
        traffic.current += UInt64(bytes)
    }
    mutating func bytesPerSecond(now: Instant) -> UInt64 {
        add(bytes: 0, now: now)
        return max(traffic.previous, traffic.current)
    }

    /// Returns true once when the index fills up, and again only after it has shrunk by an eighth.
    mutating func indexBecameFull(in store: DiskStore) -> Bool {
        let (isFull, isLow) = (store.isIndexFull, store.indexMemory < store.indexLimit / 8 * 7)
        defer { wasIndexFull = isFull || wasIndexFull && !isLow }
        return isFull && !wasIndexFull
    }

    mutating func appended(at place: LogNumber, _ now: Instant) {
        if timed == nil { timed = (place, now) }
    }
    /// Returns the duration of the timed append, if this log position includes it.
    mutating func durable(through place: LogNumber, _ now: Instant) -> Interval? {
        guard let (last, since) = timed, last <= place else { return nil }
        timed = nil
        let time = now - since
        let micros = UInt64(max(0, time.nanoseconds / 1_000)) * 16
        flush = flush == 0 ? micros : (flush * 15 + micros) / 16
        return time
    }

    /// Updates the averages before a report. An overdue append raises the flush time.
    mutating func sample(waiting: Int, _ now: Instant) {
        queue = (queue * 7 + UInt64(waiting) * 16) / 8
        if let since = timed?.since {
            let micros = UInt64(max(0, (now - since).nanoseconds / 1_000)) * 16
            flush = max(flush, micros)
        } else if now - sampledAt >= .seconds(1) {
            sampledAt = now
            // The flush time of an idle disk halves in about ten seconds.
            flush -= flush / 16
        }
    }

    /// The average flush time in microseconds.
    var flushTime: UInt32 { UInt32(min(flush / 16, UInt64(UInt32.max))) }
    /// The average number of pending operations.
    var waiting: UInt32 { UInt32(min(queue / 16, UInt64(UInt32.max))) }
}
