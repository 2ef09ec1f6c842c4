// Parsing and formatting of sizes, rates and times.

package import Base
import Glibc
package import MartletKit

package enum Amounts {
    /// Reads `4096`, `16MiB`, `1.5G` (binary) or `16MB` (decimal); nil for anything else.
    package static func bytes(_ text: String) -> Int? { try? ByteSize(text).bytes }

    /// Parses the value of a size option. The error for an invalid or too small size names the
    /// option.
    package static func size(
        _ text: String, of option: String, atLeast least: Int = 0
    ) throws(MartletError) -> Int {
        do throws(ByteSize.Problem) {
            let size = try ByteSize(text).bytes
            guard size < least else { return size }
        } catch {
            throw MartletError(.usage, "\(option) '\(text)': \(error)")
        }
        throw MartletError(
            .usage, "\(option) '\(text)': the minimum is \(human(UInt64(least)))")
    }

    /// Reads a positive number such as `50000`, `50k` or `1M` (decimal).
    package static func count(_ text: String, of option: String) throws(MartletError) -> UInt64 {
        let units: [Character: UInt64] = ["k": 1_000, "m": 1_000_000, "g": 1_000_000_000]
        let unit = text.lowercased().last.flatMap { units[$0] }
        guard let number = UInt32(unit == nil ? text : String(text.dropLast())), number > 0 else {
            throw MartletError(
                .usage, "\(option) '\(text)': expected a number such as 50000, 50k or 1M, or none")
        }
        return UInt64(number) * (unit ?? 1)
    }

    /// Reads the value of `--size` or `--files` for a quota, in which `none` is the largest number.
    package static func quota(size text: String) throws(MartletError) -> UInt64 {
        text == "none" ? .max : UInt64(try size(text, of: "--size", atLeast: 1))
    }
    package static func quota(files text: String) throws(MartletError) -> UInt64 {
        text == "none" ? .max : try count(text, of: "--files")
    }

    /// Reads the size of a segment: whole pages, from 1 MiB to 1 GiB; nil for anything else.
    package static func segment(_ text: String) -> Int? {
        guard let size = bytes(text), size >= 1 << 20, size <= 1 << 30,
            size % Limits.groupAlignment == 0
        else { return nil }
        return size
    }

    /// `12.3 MiB`
    package static func human(_ bytes: UInt64) -> String {
        var value = Double(bytes)
        var unit = "B"
        for next in ["KiB", "MiB", "GiB", "TiB", "PiB"] where value >= 1_024 {
            value /= 1_024
            unit = next
        }
        return unit == "B" ? "\(bytes) B" : "\(decimal(value, places: 1)) \(unit)"
    }

    /// Rounds a number to `places` decimal places.
    package static func decimal(_ value: Double, places: Int) -> String {
        let factor = (0..<places).reduce(1.0) { product, _ in product * 10 }
        let scaled = Int64((value * factor).rounded())
        let whole = String(abs(scaled) / Int64(factor))
        guard places > 0 else { return (scaled < 0 ? "-" : "") + whole }
        let rest = String(abs(scaled) % Int64(factor))
        return (scaled < 0 ? "-" : "") + whole + "."
            + String(repeating: "0", count: places - rest.count) + rest
    }

    /// Reads `90s`, `45m`, `2h`, `3d` or `0`. Another number needs its unit, because 30 may mean
    /// days. Only in a timeout, where a mistake loses nothing, does it count as seconds.
    package static func seconds(_ text: String, of option: String, isTimeout: Bool = false)
        throws(MartletError) -> UInt32
    {
        let units: [Character: UInt32] = ["s": 1, "m": 60, "h": 3_600, "d": 86_400]
        let unit = text.last.flatMap { units[$0] }
        let number = UInt32(unit == nil ? text : String(text.dropLast()))
        guard let (seconds, isTooLong) = number?.multipliedReportingOverflow(by: unit ?? 1),
            !isTooLong
        else {
            throw MartletError(
                .usage, "\(option) '\(text)': expected a duration such as 90s, 45m, 2h or 3d")
        }
        guard unit != nil || seconds == 0 || isTimeout else {
            throw MartletError(
                .usage,
                "\(option) '\(text)' has no unit: write \(text)s, \(text)m, \(text)h or \(text)d")
        }
        return seconds
    }

    /// `1 h 5 min`: the two largest parts.
    package static func duration(_ seconds: UInt64) -> String {
        let all: [(UInt64, String)] = [
            (seconds / 86_400, "d"), (seconds / 3_600 % 24, "h"), (seconds / 60 % 60, "min"),
            (seconds % 60, "s"),
        ]
        let parts = all.drop { $0.0 == 0 }.prefix(2).filter { $0.0 > 0 }
        return parts.isEmpty ? "0 s" : parts.map { "\($0.0) \($0.1)" }.joined(separator: " ")
    }

    /// Local time: `2026-11-27 14:02:11`.
    package static func local(_ time: Timestamp) -> String {
        var seconds = time_t(time.nanoseconds / 1_000_000_000)
        var parts = tm()
        localtime_r(&seconds, &parts)
        var text = [CChar](repeating: 0, count: 32)
        let count = strftime(&text, text.count, "%F %T", &parts)
        return String(decoding: text.prefix(count).map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    /// RFC 3339, UTC, with nanoseconds if there are any.
    package static func time(_ time: Timestamp) -> String { time.rfc3339 }

    /// `-rwxr-xr-x`
    package static func mode(_ attributes: Attributes) -> String {
        let kind =
            switch attributes.kind {
            case .file: "-"
            case .directory: "d"
            case .symlink: "l"
            case .fifo: "p"
            case .socket: "s"
            case .characterDevice: "c"
            case .blockDevice: "b"
            }
        var text = kind
        for (shift, special, small, large) in [
            (6, 0o4000, "s", "S"), (3, 0o2000, "s", "S"), (0, 0o1000, "t", "T"),
        ] {
            let bits = Int(attributes.mode) >> shift
            text += bits & 4 != 0 ? "r" : "-"
            text += bits & 2 != 0 ? "w" : "-"
            let isSpecial = Int(attributes.mode) & special != 0
            text += bits & 1 != 0 ? (isSpecial ? small : "x") : (isSpecial ? large : "-")
        }
        return text
    }
}

/// Lines up the columns of a table; the last column is not padded.
package func table(_ rows: [[String]]) -> String {
    let count = rows.map(\.count).max() ?? 0
    let widths = (0..<count).map { column in
        rows.map { column < $0.count ? $0[column].count : 0 }.max() ?? 0
    }
    return rows.map { row in
        row.enumerated().map { index, cell in
            index == row.count - 1
                ? cell : cell + String(repeating: " ", count: widths[index] - cell.count)
        }.joined(separator: "  ")
    }.joined(separator: "\n")
}
