// The newest changes at or below a path in a range of time.
//
// A history can be read only forward. It is therefore read in growing ranges of numbers, from the
// end, so that a long history does not delay its newest changes.

import Base
import MartletKit
import Platform

struct RecentChanges: JSONConvertible {
    private static let limit = 200
    private static let spans: ClosedRange<UInt64> = 1_024...65_536
    /// After this, the reply has the changes that were found so far.
    private static let searchLimit = Interval.seconds(4)

    let json: JSON

    /// The subject is `SECONDS,END,BEFORE,PATH`: the seconds before the Unix time END, and only
    /// changes with a lower number than BEFORE. An empty setting does not limit the changes.
    init(_ text: String, _ admin: Admin) throws(MartletError) {
        let subject = try WebSubject(text, settings: "SECONDS", "END", "BEFORE")
        let length = try subject.value("SECONDS") { UInt32($0) } ?? .max
        let before = try subject.value("BEFORE") { UInt64($0) } ?? .max
        let now = WallClock.now().nanoseconds / 1_000_000_000
        let age = try subject.value("END") { UInt32($0) }.map { max(0, now - Int64($0)) } ?? 0
        var source = try PageSource(admin)
        func feed(_ seconds: Int64, gathers: Bool = false) throws(MartletError) -> ChangeFeed {
            try ChangeFeed(
                at: subject.path, from: .seconds(UInt32(clamping: seconds)), gathers: gathers,
                source)
        }

        let whole = try feed(age + Int64(length), gathers: age == 0 && before == .max)
        let first = whole.start.position.number
        let last = age == 0 ? whole.start.last : try feed(age).start.position.number
        var (end, span) = (min(last, max(before, 1) - 1), Self.spans.lowerBound)
        var changes: [JSON] = []
        let deadline = BootClock.now() + Self.searchLimit
        while end > first, changes.count <= Self.limit, BootClock.now() < deadline {
            source.numbers = (end - min(span, end - first))...end
            var part = try feed(Int64(UInt32.max))
            let report = try ChangeReport(&part, limit: Self.limit + 1)
            changes += (report.json["changes"]?.items ?? []).reversed()
            (end, span) = (source.numbers.lowerBound, min(span * 2, Self.spans.upperBound))
        }
        let older = changes.count > Self.limit ? changes[Self.limit - 1]["id"] : nil
        json =
            whole.coverage
            + JSON([
                "changes": Array(changes.prefix(Self.limit)),
                "older": older ?? (end > first ? (end + 1).json : .null),
            ])
    }
}
