// The forms of a time in requests and responses, all in UTC.

package import Base

private let monthNames = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".items(separatedBy: " ")
/// From 1970-01-01 on.
private let dayNames = "Thu Fri Sat Sun Mon Tue Wed".items(separatedBy: " ")

/// The days from 1970-01-01 to the start of a month.
private func daysBefore(month: Int, of year: Int) -> Int {
    // A year that starts in March has its leap day at the end.
    let (year, month) = month > 2 ? (year, month - 3) : (year - 1, month + 9)
    return 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 - 719_468
}

private func twoDigits(_ value: Int) -> String { value < 10 ? "0\(value)" : "\(value)" }

/// A second of the Gregorian calendar.
private struct CalendarTime {
    var year = 0
    var month = 1
    var day = 1
    var clock = (hour: 0, minute: 0, second: 0)
    var weekday = 0

    init(_ time: Timestamp) {
        let seconds = Int(time.seconds)
        let ofDay = (seconds % 86_400 + 86_400) % 86_400
        let days = (seconds - ofDay) / 86_400
        year = 1_971 + days / 365
        while daysBefore(month: 1, of: year) > days { year -= 1 }
        while month < 12, daysBefore(month: month + 1, of: year) <= days { month += 1 }
        day = days - daysBefore(month: month, of: year) + 1
        clock = (ofDay / 3_600, ofDay / 60 % 60, ofDay % 60)
        weekday = (days % 7 + 7) % 7
    }

    var date: [String] { ["\(year)", twoDigits(month), twoDigits(day)] }
    var time: [String] { [clock.hour, clock.minute, clock.second].map(twoDigits) }
}

extension Timestamp {
    /// Whole seconds since 1970, rounded down.
    package var seconds: Int64 {
        let (whole, rest) = nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
        return rest < 0 ? whole - 1 : whole
    }

    /// As in `Sun, 06 Nov 1994 08:49:37 GMT`.
    package var httpDate: String {
        let time = CalendarTime(self)
        return "\(dayNames[time.weekday]), \(twoDigits(time.day)) \(monthNames[time.month - 1]) "
            + "\(time.year) \(time.time.joined(separator: ":")) GMT"
    }
    /// As in `1994-11-06T08:49:37.000Z`. It has whole seconds, so that it equals `httpDate`.
    package var xmlDate: String {
        let time = CalendarTime(self)
        return time.date.joined(separator: "-") + "T" + time.time.joined(separator: ":") + ".000Z"
    }
    /// As in `19941106T084937Z`.
    package var signatureDate: String {
        let time = CalendarTime(self)
        return time.date.joined() + "T" + time.time.joined() + "Z"
    }

    /// Reads any of the three forms. A time that a timestamp cannot hold becomes the nearest one.
    package init?(date text: String) {
        let bytes = Array(text.utf8)
        func numbers(_ ranges: Range<Int>..., in bytes: [UInt8]) -> [Int] {
            ranges.compactMap { $0.upperBound <= bytes.count ? UInt64(digits: bytes[$0]) : nil }
                .map { Int($0) }
        }
        let fields: [Int]
        if bytes.count == 16, bytes[8] == UInt8(ascii: "T"), bytes[15] == UInt8(ascii: "Z") {
            fields = numbers(0..<4, 4..<6, 6..<8, 9..<11, 11..<13, 13..<15, in: bytes)
        } else if bytes.count >= 20, bytes[10] == UInt8(ascii: "T"), text.hasSuffix("Z") {
            fields = numbers(0..<4, 5..<7, 8..<10, 11..<13, 14..<16, 17..<19, in: bytes)
        } else {
            let words = text.items(separatedBy: " ")
            guard words.count == 6, ["GMT", "UTC", "+0000", "-0000"].contains(words[5]),
                let day = UInt8(words[1]), let month = monthNames.firstIndex(of: words[2]),
                let year = UInt16(words[3])
            else { return nil }
            let clock = numbers(0..<2, 3..<5, 6..<8, in: Array(words[4].utf8))
            fields = [Int(year), month + 1, Int(day)] + clock
        }
        let ranges = [1...9_999, 1...12, 1...31, 0...23, 0...59, 0...60]
        guard fields.count == 6, zip(ranges, fields).allSatisfy({ $0.contains($1) }) else {
            return nil
        }
        let days = daysBefore(month: fields[1], of: fields[0]) + fields[2] - 1
        let seconds = Int64(((days * 24 + fields[3]) * 60 + fields[4]) * 60 + fields[5])
        let bound = Int64.max / 1_000_000_000
        self.init(nanoseconds: max(-bound, min(seconds, bound)) * 1_000_000_000)
    }
}
