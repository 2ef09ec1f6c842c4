// The text of a timestamp in logs and JSON.

package import Base
import Glibc

extension Timestamp {
    /// In UTC, with nanoseconds if there are any.
    package var rfc3339: String {
        let (quotient, rest) = nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
        var seconds = time_t(rest < 0 ? quotient - 1 : quotient)
        let fraction = rest < 0 ? rest + 1_000_000_000 : rest
        var parts = tm()
        gmtime_r(&seconds, &parts)
        func two(_ value: Int32) -> String { value < 10 ? "0\(value)" : "\(value)" }
        let date = "\(parts.tm_year + 1_900)-\(two(parts.tm_mon + 1))-\(two(parts.tm_mday))"
        let clock = "\(two(parts.tm_hour)):\(two(parts.tm_min)):\(two(parts.tm_sec))"
        guard fraction != 0 else { return "\(date)T\(clock)Z" }
        let digits = String(fraction)
        return "\(date)T\(clock).\(String(repeating: "0", count: 9 - digits.count))\(digits)Z"
    }
}
