// The reader for all text files that people edit or copy: configuration, keys, tokens and plans.
// It accepts UTF-8 and UTF-16 with or without a byte order mark, and any style of line ending.

import Base
import Glibc

package struct TextFile {
    /// A line that is neither empty nor only a comment.
    package struct Line {
        /// Counted from 1, as editors do.
        package let number: Int
        /// Without blanks at either end.
        package let text: String
        /// Also without a comment, which begins at `#`.
        package var content: String { text.prefix { $0 != "#" }.trimmed }
    }

    package let text: String

    package var lines: [Line] {
        text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated()
            .map { Line(number: $0.offset + 1, text: $0.element.trimmed) }
            .filter { !$0.content.isEmpty }
    }

    package init(_ bytes: [UInt8]) {
        // Invalid UTF-8 may be part of a path. Preserving it is too slow for a large binary file.
        var decoded =
            Self.utf16(bytes)
            ?? (bytes.count <= 64 << 10 ? bytes.text : String(decoding: bytes, as: UTF8.self))
        // Concatenated files have byte order marks in the middle; DOS programs append Ctrl-Z.
        decoded.unicodeScalars.removeAll { $0 == "\u{FEFF}" || $0 == "\u{1A}" }
        text = decoded
    }

    /// `kind` names the expected content, for the error about a file of more than `bound` bytes.
    package init(reading path: String, bound: Int = 64 << 10, as kind: String? = nil)
        throws(MartletError)
    {
        self.init(try LocalFile.read(path, bound: bound, as: kind))
    }

    /// At most 64 KiB of standard input; from a terminal, one line.
    package static func standardInput() throws(MartletError) -> TextFile {
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 4_096)
        while bytes.count < 64 << 10 {
            let count = read(0, &buffer, buffer.count)
            guard count >= 0 else { throw MartletError(errno: errno, "standard input") }
            bytes += buffer[..<count]
            if count == 0 || isatty(0) == 1 { break }
        }
        return TextFile(bytes)
    }

    /// Without a byte order mark, the zero byte of the first ASCII character shows the byte order.
    private static func utf16(_ bytes: [UInt8]) -> String? {
        guard bytes.count >= 2 else { return nil }
        let high: Int
        switch (bytes[0], bytes[1]) {
        case (0xFF, 0xFE), (1...0x7F, 0): high = 1
        case (0xFE, 0xFF), (0, 1...0x7F): high = 0
        default: return nil
        }
        let units = stride(from: 0, to: bytes.count - 1, by: 2).map { (index: Int) -> UInt16 in
            let (upper, lower) = (bytes[index + high], bytes[index + 1 - high])
            return UInt16(upper) << 8 | UInt16(lower)
        }
        return String(decoding: units, as: UTF16.self)
    }
}

extension StringProtocol {
    /// Without a pair of enclosing double quotes.
    package var unquoted: String {
        count > 1 && first == "\"" && last == "\"" ? String(dropFirst().dropLast()) : String(self)
    }
    /// Without white space at either end.
    package var trimmed: String {
        String(drop(while: \.isWhitespace).reversed().drop(while: \.isWhitespace).reversed())
    }
}
