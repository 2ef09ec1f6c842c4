// Bytes as hexadecimal text, and the percent escapes of URLs.

private let digits = Array("0123456789abcdef".utf8)

extension UInt8 {
    /// The value of an ASCII hexadecimal digit in either case.
    package var hexValue: UInt8? {
        if self &- 0x30 < 10 { return self - 0x30 }
        return (self | 0x20) &- 0x61 < 6 ? (self | 0x20) - 0x57 : nil
    }
}

extension Sequence<UInt8> {
    /// Two lower-case digits for each byte.
    package var hexadecimal: String { Array(self).hexadecimal }
}

extension [UInt8] {
    package var hexadecimal: String {
        String(unsafeUninitializedCapacity: 2 * count) { text in
            for (index, byte) in enumerated() {
                text[2 * index] = digits[Int(byte >> 4)]
                text[2 * index + 1] = digits[Int(byte & 15)]
            }
            return 2 * count
        }
    }

    /// Reads pairs of digits in either case; nil for any other text.
    package init?(hexadecimal text: some StringProtocol) { self.init(digits: String(text).utf8) }

    private init?(digits text: String.UTF8View) {
        self = []
        reserveCapacity(text.count / 2)
        var high: UInt8?
        for character in text {
            guard let value = character.hexValue else { return nil }
            if let first = high.take() { append(first << 4 | value) } else { high = value }
        }
        guard high == nil else { return nil }
    }
}

extension ArraySlice<UInt8> {
    /// Returns nil for an incomplete escape. In a query, `+` stands for a space.
    package func percentDecoded(isQuery: Bool = false) -> [UInt8]? {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(count)
        var rest = self
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "%") {
                guard let high = rest.popFirst()?.hexValue, let low = rest.popFirst()?.hexValue
                else { return nil }
                bytes.append(high << 4 | low)
            } else {
                bytes.append(isQuery && byte == UInt8(ascii: "+") ? 0x20 : byte)
            }
        }
        return bytes
    }
}
