// The schedule of a volume's snapshots, and its calendar. All dates are in UTC.

/// One value for each kind of scheduled snapshot.
package struct PerPeriod<Value: Hashable & Coded>: Hashable, Coded {
    package var hourly, daily, weekly, monthly: Value

    package init(repeating value: Value) {
        (hourly, daily, weekly, monthly) = (value, value, value, value)
    }

    /// `kind` must be one of `Kind.scheduled`.
    package subscript(kind: VolumeSnapshot.Kind) -> Value {
        get {
            switch kind {
            case .hourly: hourly
            case .daily: daily
            case .weekly: weekly
            case .monthly: monthly
            case .manual, .temporary: preconditionFailure("not a scheduled kind")
            }
        }
        set {
            switch kind {
            case .hourly: hourly = newValue
            case .daily: daily = newValue
            case .weekly: weekly = newValue
            case .monthly: monthly = newValue
            case .manual, .temporary: preconditionFailure("not a scheduled kind")
            }
        }
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(hourly, daily, weekly, monthly)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (hourly, daily) = try (reader.get(), reader.get())
        (weekly, monthly) = try (reader.get(), reader.get())
    }
}

package struct VolumeSchedule: Hashable, Coded {
    /// The number of snapshots to keep; 0 takes none.
    package var kept = PerPeriod<UInt16>(repeating: 0)
    /// Health warns about a mirror that is older than this; 0 never warns.
    package var maxAgeSeconds: UInt32 = 2 * 86_400

    package init() {}

    /// A new snapshot is taken before the oldest one expires, so it needs one free place.
    package var isWithinLimit: Bool { mostSnapshots(lockedFor: 0) < Limits.snapshots }

    /// The snapshots that can exist at once. A lock outlasts the number that is kept.
    package func mostSnapshots(lockedFor seconds: UInt32) -> Int {
        VolumeSnapshot.Kind.scheduled.filter { kept[$0] > 0 }.reduce(0) { sum, kind in
            let locked = seconds == 0 ? 0 : Int(seconds) / kind.periodSeconds.lowerBound + 2
            return sum + max(Int(kept[kind]), locked)
        }
    }

    package func encode(into writer: inout ByteWriter) { writer.put(kept, maxAgeSeconds) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (kept, maxAgeSeconds) = try (reader.get(), reader.get())
    }
}

extension Volume: Supplemented {
    /// The fields of log format 4.
    package struct Supplement: Hashable, Coded {
        fileprivate var weekly: UInt16 = 0
        fileprivate var monthly: UInt16 = 0
        fileprivate var nextWeekly = Timestamp.zero
        fileprivate var nextMonthly = Timestamp.zero
        fileprivate var maxAgeSeconds = VolumeSchedule().maxAgeSeconds
        /// The kinds that were removed from the schedule, and whose snapshots have yet to expire.
        package var isRetiring = PerPeriod(repeating: false)
        /// When the volume became a mirror.
        package var mirrorSince: Timestamp?
        /// The most bytes of metadata (V30). Nil inherits the limit, and `.max` means none.
        package var metadataLimit: UInt64?

        package init() {}

        package func encode(into writer: inout ByteWriter) {
            writer.put(weekly, monthly, nextWeekly, nextMonthly)
            writer.put(maxAgeSeconds, isRetiring, mirrorSince, metadataLimit)
        }
        package init(from reader: inout ByteReader) throws(DecodeError) {
            (weekly, monthly) = try (reader.get(), reader.get())
            (nextWeekly, nextMonthly) = try (reader.get(), reader.get())
            (maxAgeSeconds, isRetiring) = try (reader.get(), reader.get())
            (mirrorSince, metadataLimit) = try (reader.get(), reader.get())
        }
    }

    package var schedule: VolumeSchedule {
        get {
            var schedule = VolumeSchedule()
            (schedule.kept.hourly, schedule.kept.daily) = (settings.hourly, settings.daily)
            (schedule.kept.weekly, schedule.kept.monthly) = (supplement.weekly, supplement.monthly)
            schedule.maxAgeSeconds = supplement.maxAgeSeconds
            return schedule
        }
        set {
            (settings.hourly, settings.daily) = (newValue.kept.hourly, newValue.kept.daily)
            (supplement.weekly, supplement.monthly) = (newValue.kept.weekly, newValue.kept.monthly)
            supplement.maxAgeSeconds = newValue.maxAgeSeconds
        }
    }

    /// The parts of the schedule that log format 6 added.
    package struct ScheduleOptions: Hashable, Listed {
        var lockSeconds: UInt32 = 0
        var isNested = false

        package static let none = ScheduleOptions()
        package static let fields = Fields(
            Self.init(lockSeconds:isNested:), Field(\.lockSeconds), Field(\.isNested))
    }
    package var scheduleOptions: ScheduleOptions {
        get { ScheduleOptions(lockSeconds: lockSeconds, isNested: schedulesNested) }
        set { (lockSeconds, schedulesNested) = (newValue.lockSeconds, newValue.isNested) }
    }

    /// Whether the schedule, with its locks, leaves room for the next snapshot.
    package var isScheduleWithinLimit: Bool {
        schedule.mostSnapshots(lockedFor: lockSeconds) < Limits.snapshots
    }

    /// The time from which the next snapshot of each kind is due.
    package var dueTimes: PerPeriod<Timestamp> {
        get {
            var times = PerPeriod(repeating: Timestamp.zero)
            (times.hourly, times.daily) = (nextHourly, nextDaily)
            (times.weekly, times.monthly) = (supplement.nextWeekly, supplement.nextMonthly)
            return times
        }
        set {
            (nextHourly, nextDaily) = (newValue.hourly, newValue.daily)
            (supplement.nextWeekly, supplement.nextMonthly) = (newValue.weekly, newValue.monthly)
        }
    }

    /// The scheduled snapshot that has been due the longest at `time`, if any is.
    package func dueSnapshot(at time: Timestamp)
        -> (kind: VolumeSnapshot.Kind, since: Timestamp)?
    {
        // A mirror's own snapshots would take the names of those that it receives.
        guard state == .active,
            mirror == nil
        else { return nil }
        let (kept, due) = (schedule.kept, dueTimes)
        return VolumeSnapshot.Kind.scheduled.filter { kept[$0] > 0 && due[$0] <= time }
            .min { due[$0] < due[$1] }.map { ($0, due[$0]) }
    }
}

extension VolumeSnapshot {
    /// The name of a second since 1970 in SMB's notation, such as `@GMT-2026.03.02-14.00.00`.
    package static func name(ofSecond second: Int64) -> String {
        let date = CalendarDate(.zero + .seconds(second))
        let clock = [second / 3_600 % 24, second / 60 % 60, second % 60].map(two)
        return "@GMT-\(date.year).\(two(date.month)).\(two(date.day))-"
            + clock.joined(separator: ".")
    }
}

private func two(_ value: Int64) -> String { value < 10 ? "0\(value)" : "\(value)" }

private struct CalendarDate {
    static let hour = Interval.seconds(3_600).nanoseconds
    private(set) var year: Int64 = 1_970
    private(set) var month: Int64 = 1
    private(set) var day: Int64

    init(_ time: Timestamp) {
        day = time.nanoseconds / Self.hour / 24 + 1
        while day > daysInMonth {
            day -= daysInMonth
            (year, month) = month == 12 ? (year + 1, 1) : (year, month + 1)
        }
    }

    var daysInMonth: Int64 {
        let isLeap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
        return month == 2 ? (isLeap ? 29 : 28) : [4, 6, 9, 11].contains(month) ? 30 : 31
    }
}

extension VolumeSnapshot.Kind {
    package static let scheduled: [Self] = [.hourly, .daily, .weekly, .monthly]

    /// The length of the period of a scheduled kind.
    package var periodSeconds: ClosedRange<Int> {
        switch self {
        case .daily: 86_400...86_400
        case .weekly: 7 * 86_400...7 * 86_400
        case .monthly: 28 * 86_400...31 * 86_400
        default: 3_600...3_600
        }
    }

    /// The start of the next hour, day, week or month. A week starts on Monday.
    package func nextPeriod(after time: Timestamp) -> Timestamp {
        let (hours, date) = (time.nanoseconds / CalendarDate.hour, CalendarDate(time))
        let days = hours / 24
        let next: Int64
        switch self {
        case .daily: next = (days + 1) * 24
        // Day 0 was a Thursday.
        case .weekly: next = (days + 7 - (days + 3) % 7) * 24
        case .monthly: next = (days + date.daysInMonth - date.day + 1) * 24
        default: next = hours + 1
        }
        return Timestamp(nanoseconds: next * CalendarDate.hour)
    }
}

extension VolumeSnapshot {
    /// The first of `stem`, `stem-2`, `stem-3` and so on that is not used.
    package static func name(_ stem: String, unlike used: Set<String>) -> String {
        var (name, number) = (stem, 1)
        while used.contains(name) {
            number += 1
            name = "\(stem)-\(number)"
        }
        return name
    }

    /// `hourly-2026-03-01T14`, `daily-2026-03-01`, `weekly-2026-03-02` or `monthly-2026-03-01`.
    package static func name(of kind: Kind, at time: Timestamp) -> String {
        let day = CalendarDate(time)
        let date = "\(day.year)-\(two(day.month))-\(two(day.day))"
        return switch kind {
        case .daily: "daily-\(date)"
        case .weekly: "weekly-\(date)"
        case .monthly: "monthly-\(date)"
        default: "hourly-\(date)T\(two(time.nanoseconds / CalendarDate.hour % 24))"
        }
    }
}
