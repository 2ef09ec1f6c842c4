// The cell's date, which users see on files, snapshots, keys and events (M23). The log's time never
// goes back, because sessions and permits depend on it. The date follows a corrected clock.

package import Base

package struct CellCalendar: Hashable, Coded {
    /// The date minus the log's time.
    package private(set) var offset = Interval.zero
    /// The highest offset so far. Files and clients may still have dates that are based on it.
    private var peak = Interval.zero

    package init() {}

    package func date(at time: Timestamp) -> Timestamp { time + offset }
    package func logTime(of date: Timestamp) -> Timestamp { date + offset * -1 }
    /// An upper bound of all dates up to the log's `time`.
    package func latestDate(at time: Timestamp) -> Timestamp { time + peak }

    /// An election advances the log's time to the wall clock. A date that was ahead stays.
    mutating func absorb(_ jump: Interval) {
        offset = max(min(offset, .zero), offset + jump * -1)
        peak = max(.zero, peak + jump * -1)
    }

    fileprivate mutating func step(by step: Interval) {
        offset = offset + step
        peak = max(peak, offset)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(offset, peak) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (offset, peak) = try (reader.get(), reader.get())
        let limit = Timestamp.latest - .zero
        guard limit * -1 <= offset, max(offset, .zero) <= peak, peak <= limit else {
            throw .invalid(field: "offset of the date", value: 0)
        }
    }
}

extension FileTree {
    /// Steps the date to `date`. Schedules continue from there, and no deleted file expires early.
    package mutating func correctDate(to date: Timestamp, by step: Interval) {
        calendar.step(by: step)
        guard step < .zero || step > Limits.clockTolerance else { return }
        noteClockJump(at: date)
        for volume in volumes.all {
            volumes.update(volume.id) { volume in
                for kind in VolumeSnapshot.Kind.scheduled {
                    volume.dueTimes[kind] = min(volume.dueTimes[kind], kind.nextPeriod(after: date))
                }
            }
        }
        for var claim in volumes.claims.entries.filter({ $0.since > date }) {
            claim.since = date
            volumes.claims.insert(claim)
        }
    }
}
