// Text as bytes. Keys and signed text never pass through `Character`, because `String` equates
// canonically equivalent texts and joins a delimiter with a following accent.

import FoundationEssentials

extension UInt8 {
    package static let slash = UInt8(ascii: "/")

    var isDigit: Bool { self &- 0x30 < 10 }
    var isLowercase: Bool { self &- 0x61 < 26 }
    var isUppercase: Bool { self &- 0x41 < 26 }
    var isBlank: Bool { self == 0x20 || self == 0x09 }
}

extension String {
    /// Replaces invalid UTF-8.
    package init(utf8 bytes: some Collection<UInt8>) { self.init(decoding: bytes, as: UTF8.self) }

    /// The items of a list, without the blanks around them.
    package func items(separatedBy separator: Unicode.Scalar) -> [String] {
        Array(utf8).split(separator: UInt8(ascii: separator)).map { String(utf8: $0.trimmed) }
            .filter { !$0.isEmpty }
    }

    /// The rest after an ASCII prefix; nil if the text does not start with it.
    package func after(_ prefix: String) -> String? {
        utf8.starts(with: prefix.utf8) ? String(utf8: utf8.dropFirst(prefix.utf8.count)) : nil
    }
}

extension UInt64 {
    /// Accepts only decimal digits, and so no sign.
    package init?(digits: some Collection<UInt8>) {
        guard digits.allSatisfy(\.isDigit) else { return nil }
        self.init(String(utf8: digits))
    }
}

extension ArraySlice<UInt8> {
    var trimmed: ArraySlice<UInt8> {
        var rest = drop(while: \.isBlank)
        while rest.last?.isBlank == true { rest.removeLast() }
        return rest
    }

    /// The parts before and after the first separator. The second is nil if there is none.
    func cut(at separator: Unicode.Scalar) -> (Self, Self?) {
        guard let index = firstIndex(of: UInt8(ascii: separator)) else { return (self, nil) }
        return (self[..<index], self[(index + 1)...])
    }

}

extension [UInt8] {
    private static let upperDigits = Array("0123456789ABCDEF".utf8)

    package var isUTF8: Bool {
        allSatisfy { $0 < 0x80 } || String(validating: self, as: UTF8.self) != nil
    }

    /// Escapes all but the unreserved characters of RFC 3986.
    package func percentEncoded(keepingSlash: Bool) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(count)
        for byte in self {
            switch byte {
            case 0x30...0x39, 0x41...0x5A, 0x61...0x7A, 0x2D, 0x2E, 0x5F, 0x7E: bytes.append(byte)
            case .slash where keepingSlash: bytes.append(byte)
            default:
                bytes += [0x25, Self.upperDigits[Int(byte >> 4)], Self.upperDigits[Int(byte & 15)]]
            }
        }
        return bytes
    }

    package var base64: String { Data(self).base64EncodedString() }

    /// Accepts only the canonical form. `Data` alone would also accept excess padding.
    package init?(base64 text: String) {
        guard let data = Data(base64Encoded: text), data.base64EncodedString() == text else {
            return nil
        }
        self.init(data)
    }
}
