// The reader for all text files that people edit or copy: configuration, keys, tokens and plans.
// A file is UTF-8, or has the byte order mark of another Unicode encoding. Any line ending works.

import Base
import FoundationEssentials
import Glibc
import Platform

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

    package init(text: String) {
        var text = text
        // Concatenated files have byte order marks in the middle; DOS programs append Ctrl-Z.
        text.unicodeScalars.removeAll { $0 == "\u{FEFF}" || $0 == "\u{1A}" }
        self.text = text
    }

    /// `source` names the file, and `failure` is the class of the error if it is not text.
    package init(_ bytes: [UInt8], from source: String, failure: MartletError.Kind = .failed)
        throws(MartletError)
    {
        let text: String?
        do {
            // The library reads a byte order mark only from a regular file with a UTF-8 name.
            let copy = try Descriptor.privateFile(bytes)
            defer { withExtendedLifetime(copy) {} }
            var encoding = String.Encoding.utf8
            text = try String(contentsOfFile: copy.path, usedEncoding: &encoding)
        } catch let error as CocoaError
            where [.fileReadUnknownStringEncoding, .fileReadCorruptFile].contains(error.code)
        {
            text = nil
        } catch {
            throw MartletError(.failed, "cannot decode \(source) through /proc/self/fd: \(error)")
        }
        // UTF-16 without a byte order mark can be valid UTF-8, with zero bytes.
        guard let text, !text.utf8.contains(0) else {
            throw MartletError(
                failure,
                "\(source) is neither UTF-8 text nor UTF-16 with a byte order mark: check that it "
                    + "is the right file, and save it as UTF-8")
        }
        self.init(text: text)
    }

    /// `kind` names the expected content, for the error about a file of more than `bound` bytes.
    package init(
        reading path: String, bound: Int = 64 << 10, as kind: String? = nil,
        failure: MartletError.Kind = .failed
    )
        throws(MartletError)
    {
        try self.init(
            try LocalFile.read(path, bound: bound, as: kind), from: path, failure: failure)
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
        return try TextFile(bytes, from: "standard input", failure: .usage)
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
