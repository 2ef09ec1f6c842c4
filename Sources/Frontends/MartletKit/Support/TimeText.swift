// The text of a timestamp in logs and JSON.

package import Base
import FoundationEssentials
import Glibc
import Platform

extension Timestamp {
    /// In UTC, with nanoseconds if there are any.
    package var rfc3339: String {
        let time = systemTime
        let text = Date(timeIntervalSince1970: Double(time.tv_sec)).formatted(.iso8601)
        guard time.tv_nsec != 0 else { return text }
        // A `Date` cannot hold nanoseconds.
        return "\(text.dropLast()).\(String(1_000_000_000 + time.tv_nsec).dropFirst())Z"
    }
}
