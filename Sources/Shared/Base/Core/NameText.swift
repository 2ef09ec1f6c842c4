// The lossless conversion between the bytes of names and paths, and strings.
//
//   bytes ─► String(path:) ─► text ─► pathBytes ─► the same bytes
//
// A byte that is not valid UTF-8 becomes the character U+10DC00 + byte. The bytes of these
// characters are escaped in the same way, so no two names have the same text. In UTF-16, and thus
// in JSON, the character is the pair DBF7, DC00 + byte. Its second half equals Python's
// `surrogateescape` of the byte.

extension Unicode.Scalar {
    /// The byte that this character escapes; nil for an ordinary character.
    package var nameByte: UInt8? {
        value & ~0xFF == Self.firstNameByte ? UInt8(truncatingIfNeeded: value) : nil
    }
    fileprivate static let firstNameByte: UInt32 = 0x10_DC00

    fileprivate init(nameByte byte: UInt8) {
        self = Unicode.Scalar(Self.firstNameByte + UInt32(byte)) ?? "\u{FFFD}"
    }

    /// The bytes that the character stands for in a name.
    fileprivate var bytes: [UInt8] { nameByte.map { [$0] } ?? Array(String(self).utf8) }

    /// Whether a terminal can show the character without moving the cursor or ending the line.
    fileprivate var isPrintable: Bool {
        if isASCII { return value >= 0x20 && value != 0x7F }
        switch properties.generalCategory {
        case .control, .unassigned, .surrogate, .lineSeparator, .paragraphSeparator: return false
        default: return nameByte == nil
        }
    }
}

extension String {
    /// The text of a path. Control characters are not escaped.
    package init(path bytes: some Collection<UInt8>) {
        if let text = String(validating: bytes, as: UTF8.self),
            !text.unicodeScalars.contains(where: { $0.nameByte != nil })
        {
            self = text
        } else {
            self = Self.escaped(bytes) { _ in false }
        }
    }
    /// The text of a name for messages and JSON. Control characters are escaped too, so that a
    /// newline in a name is never taken for the end of a line.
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

    /// The inverse of `init(path:)` and `init(name:)`. For any other text, it is the UTF-8.
    package var pathBytes: [UInt8] {
        // The UTF-8 of every escape character begins with this byte.
        guard utf8.contains(0xF4) else { return Array(utf8) }
        return unicodeScalars.flatMap(\.bytes)
    }

    /// The text, or else its beginning and an ellipsis, in at most `limit` bytes of UTF-8.
    package func clipped(to limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var bytes = Array(utf8.prefix(limit - 2))
        while let last = bytes.popLast(), UTF8.isContinuation(last) {}
        return String(decoding: bytes, as: UTF8.self) + "..."
    }

    /// The text for a terminal or a log. Invalid bytes and control characters, except newline and
    /// tab, become escapes such as `\ooo`.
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

    /// The name as ls(1) shows it on a terminal, which a shell can read. It is quoted only if
    /// necessary, as in `'a b'`, `"a'b"` and `'a'$'\n''b'`.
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

extension [UInt8] {
    /// The components of a path, without empty ones.
    package var pathNames: [[UInt8]] { split(separator: UInt8(ascii: "/")).map(Array.init) }
}
