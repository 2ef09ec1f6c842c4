// Names and paths are bytes, programs want texts: the one way from one to the other and back.
//
//   bytes ─► String(path:) ─► text ─► pathBytes ─► the same bytes
//
// A byte that is no part of UTF-8 is the character U+10DC00 + byte. So are the bytes of these
// characters themselves: no two names have the same text. In UTF-16, and so in JSON, that is DBF7
// and DC00 + byte; the second half alone is what Python's `surrogateescape` has for it.

extension Unicode.Scalar {
    /// The byte that this character stands for in the text of a name; nil: it is itself.
    package var nameByte: UInt8? {
        value & ~0xFF == Self.firstNameByte ? UInt8(truncatingIfNeeded: value) : nil
    }
    fileprivate static let firstNameByte: UInt32 = 0x10_DC00

    fileprivate init(nameByte byte: UInt8) {
        self = Unicode.Scalar(Self.firstNameByte + UInt32(byte)) ?? "\u{FFFD}"
    }

    /// What it is in a name.
    fileprivate var bytes: [UInt8] { nameByte.map { [$0] } ?? Array(String(self).utf8) }

    /// Whether it can be shown on a terminal: it neither moves the cursor nor is a line's end.
    fileprivate var isPrintable: Bool {
        if isASCII { return value >= 0x20 && value != 0x7F }
        switch properties.generalCategory {
        case .control, .unassigned, .surrogate, .lineSeparator, .paragraphSeparator: return false
        default: return nameByte == nil
        }
    }
}

extension String {
    /// The text of a path as it was given: control characters stay what they are.
    package init(path bytes: some Collection<UInt8>) {
        if let text = String(validating: bytes, as: UTF8.self),
            !text.unicodeScalars.contains(where: { $0.nameByte != nil })
        {
            self = text
        } else {
            self = Self.escaped(bytes) { _ in false }
        }
    }
    /// The text of a name for people and JSON: control characters are carried as bytes too, so
    /// that a newline in it is never taken for the end of a line.
    package init(name bytes: some Collection<UInt8>) {
        let isPlain = bytes.allSatisfy { $0 >= 0x20 && $0 < 0x7F }
        self =
            isPlain
            ? String(decoding: bytes, as: UTF8.self)
            : Self.escaped(bytes) { $0.value < 0x20 || $0.value == 0x7F }
    }

    private static func escaped(
        _ bytes: some Collection<UInt8>, _ isByte: (Unicode.Scalar) -> Bool
    ) -> String {
        var text = String.UnicodeScalarView()
        var parser = Unicode.UTF8.ForwardParser()
        var rest = bytes.makeIterator()
        var unseen = bytes[...]
        while true {
            let count: Int
            switch parser.parseScalar(from: &rest) {
            case .emptyInput: return String(text)
            case .error(let length): count = length
            case .valid(let encoded):
                let scalar = Unicode.UTF8.decode(encoded)
                guard scalar.nameByte != nil || isByte(scalar) else {
                    text.append(scalar)
                    unseen = unseen.dropFirst(encoded.count)
                    continue
                }
                count = encoded.count
            }
            text.append(contentsOf: unseen.prefix(count).map { Unicode.Scalar(nameByte: $0) })
            unseen = unseen.dropFirst(count)
        }
    }

    /// The bytes that `init(path:)` or `init(name:)` had; of any other text its UTF-8.
    package var pathBytes: [UInt8] {
        // All characters that stand for a byte begin with this one.
        guard utf8.contains(0xF4) else { return Array(utf8) }
        return unicodeScalars.flatMap(\.bytes)
    }

    /// A text with names in it for a terminal or a log: bytes that are no text, and control
    /// characters but newline and tabulator, as `\ooo`.
    package var printable: String {
        let isClean = unicodeScalars.allSatisfy { $0.isPrintable || $0 == "\n" || $0 == "\t" }
        if isClean { return self }
        return unicodeScalars.reduce(into: "") { text, scalar in
            if scalar.isPrintable || scalar == "\n" || scalar == "\t" {
                text.unicodeScalars.append(scalar)
            } else {
                for byte in scalar.bytes { text += Self.escape(byte) }
            }
        }
    }

    private static func escape(_ byte: UInt8) -> String {
        let letters: [UInt8: String] = [
            7: "\\a", 8: "\\b", 9: "\\t", 10: "\\n", 11: "\\v", 12: "\\f", 13: "\\r",
        ]
        if let letter = letters[byte] { return letter }
        let digits = String(byte, radix: 8)
        return "\\" + String(repeating: "0", count: 3 - digits.count) + digits
    }

    /// The text of a name as ls(1) shows it on a terminal, and as a shell reads it: quoted only
    /// where it must be, `'a b'`, `"a'b"`, `'a'$'\n''b'`.
    package var shellQuoted: String {
        let scalars = unicodeScalars
        let isPlain =
            !isEmpty && scalars.allSatisfy { $0.isPrintable && !Self.special.contains($0) }
            && scalars.first != "#" && scalars.first != "~" && self != "{" && self != "}"
        if isPlain { return self }
        if scalars.contains("'"),
            scalars.allSatisfy({ $0.isPrintable && !Self.specialInQuotes.contains($0) }),
            scalars.dropFirst().allSatisfy({ $0 != "#" && $0 != "~" })
        {
            return "\"\(self)\""
        }
        var quoted = "'"
        var isEscaping = false
        for scalar in scalars {
            if scalar == "'" {
                quoted += "'\\''"
                isEscaping = false
            } else if scalar.isPrintable {
                if isEscaping { quoted += "''" }
                quoted.unicodeScalars.append(scalar)
                isEscaping = false
            } else {
                if !isEscaping { quoted += "'$'" }
                for byte in scalar.bytes { quoted += Self.escape(byte) }
                isEscaping = true
            }
        }
        return quoted + "'"
    }
    private static let special = Set(" !\"$&'()*;<=>?[\\^`|".unicodeScalars)
    private static let specialInQuotes = Set("!\"$&()*;<=>?[\\^`|{}".unicodeScalars)
}
