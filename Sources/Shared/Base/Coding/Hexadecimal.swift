// Bytes as hexadecimal text.

private let digits = Array("0123456789abcdef".utf8)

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
            let value: UInt8
            switch character {
            case UInt8(ascii: "0")...UInt8(ascii: "9"): value = character - UInt8(ascii: "0")
            case UInt8(ascii: "a")...UInt8(ascii: "f"): value = character - UInt8(ascii: "a") + 10
            case UInt8(ascii: "A")...UInt8(ascii: "F"): value = character - UInt8(ascii: "A") + 10
            default: return nil
            }
            if let first = high.take() { append(first << 4 | value) } else { high = value }
        }
        guard high == nil else { return nil }
    }
}
