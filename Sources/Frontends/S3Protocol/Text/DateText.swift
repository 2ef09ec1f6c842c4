// The forms of a time in requests and responses. All are in UTC, and have whole seconds.

package import Base
import FoundationEssentials

private let monthNames = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".items(separatedBy: " ")
private let dayNames = "Sun Mon Tue Wed Thu Fri Sat".items(separatedBy: " ")

private let xmlStyle = Date.ISO8601FormatStyle(includingFractionalSeconds: true)
private let signatureStyle = Date.ISO8601FormatStyle(
    dateSeparator: .omitted, timeSeparator: .omitted)
private let calendar = {
    var calendar = Calendar(identifier: .gregorian)
    calendar.timeZone = .gmt
    return calendar
}()

private func twoDigits(_ value: Int) -> String { value < 10 ? "0\(value)" : "\(value)" }

extension Timestamp {
    /// Whole seconds since 1970, rounded down.
    package var seconds: Int64 {
        let (whole, rest) = nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
        return rest < 0 ? whole - 1 : whole
    }
    private var date: Date { Date(timeIntervalSince1970: Double(seconds)) }

    /// As in `Sun, 06 Nov 1994 08:49:37 GMT`. FoundationEssentials has no style for this form.
    package var httpDate: String {
        let parts = calendar.dateComponents(
            [.weekday, .day, .month, .year, .hour, .minute, .second], from: date)
        // The calendar sets every component that was requested.
        let clock = [parts.hour!, parts.minute!, parts.second!].map(twoDigits)
        return "\(dayNames[parts.weekday! - 1]), \(twoDigits(parts.day!)) "
            + "\(monthNames[parts.month! - 1]) \(parts.year!) \(clock.joined(separator: ":")) GMT"
    }
    /// As in `1994-11-06T08:49:37.000Z`.
    package var xmlDate: String { xmlStyle.format(date) }
    /// As in `19941106T084937Z`.
    package var signatureDate: String { signatureStyle.format(date) }

    /// Reads any of the three forms. A time that a timestamp cannot hold becomes the nearest one.
    package init?(date text: String) {
        let style = text.utf8.count == 16 ? signatureStyle : .iso8601
        // The parser alone would accept trailing text, other time zones and the hour 25.
        guard let text = text.utf8.count == 16 ? text : Self.isoText(of: text),
            let date = try? style.parse(text), style.format(date) == text
        else { return nil }
        let bound = Int64.max / 1_000_000_000
        let seconds = max(-bound, min(Int64(date.timeIntervalSince1970), bound))
        self.init(nanoseconds: seconds * 1_000_000_000)
    }

    /// Rewrites the form of XML or of HTTP as `1994-11-06T08:49:37Z`.
    private static func isoText(of text: String) -> String? {
        if text.hasSuffix("Z") { return text.prefix(19) + "Z" }
        let words = text.items(separatedBy: " ")
        guard words.count == 6, ["GMT", "UTC", "+0000", "-0000"].contains(words[5]),
            let day = UInt8(words[1]), let month = monthNames.firstIndex(of: words[2]),
            words[3].utf8.count == 4
        else { return nil }
        return "\(words[3])-\(twoDigits(month + 1))-\(twoDigits(Int(day)))T\(words[4].prefix(8))Z"
    }
}
