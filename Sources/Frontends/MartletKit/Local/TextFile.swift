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

    /// `source` names the input in errors, and `failure` is their class if it is not text.
    init(_ bytes: [UInt8], from source: String, _ failure: MartletError.Kind)
        throws(MartletError)
    {
        // The library follows a byte order mark only in a regular file. The input may be a pipe.
        let copy: Descriptor
        do { copy = try .privateFile(bytes) } catch {
            throw MartletError(errno: error.code, "copying \(source) to memory")
        }
        defer { withExtendedLifetime(copy) {} }
        let text: String?
        do {
            var encoding = String.Encoding.utf8
            text = try String(contentsOfFile: copy.path, usedEncoding: &encoding)
        } catch let error as CocoaError
            where [.fileReadUnknownStringEncoding, .fileReadCorruptFile].contains(error.code)
        {
            text = nil
        } catch {
            throw MartletError(.failed, "cannot read \(source) through /proc; mount it: \(error)")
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
        try self.init(LocalFile.read(path, bound: bound, as: kind), from: path, failure)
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
        return try TextFile(bytes, from: "standard input", .usage)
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
