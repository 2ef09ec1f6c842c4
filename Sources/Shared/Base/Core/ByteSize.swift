// Parses the sizes that users type, such as `1.5G`.

package struct ByteSize: Hashable, Sendable {
    package var bytes: Int

    /// Why a text is not a valid size.
    package struct Problem: Error, Hashable, Sendable, CustomStringConvertible {
        package var description: String
    }

    /// Reads `4096`, `10g`, `1.5GiB` (binary) or `10GB` (decimal), in any letter case. It rounds
    /// down to whole bytes.
    package init(_ text: String) throws(Problem) {
        let bytes = Array(text.utf8)
        let whole = bytes.prefix { Self.isDigit($0) }
        var rest = bytes.dropFirst(whole.count)
        var fraction: ArraySlice<UInt8> = []
        if rest.first == UInt8(ascii: "."), !whole.isEmpty {
            fraction = rest.dropFirst().prefix { Self.isDigit($0) }
            rest = rest.dropFirst(fraction.count + 1)
        }
        if text.hasPrefix("-") { throw Problem(description: "a size cannot be negative") }
        if rest.first == UInt8(ascii: ","), !whole.isEmpty {
            throw Problem(description: "use '.' as the decimal point, as in 1.5G")
        }
        guard !whole.isEmpty else {
            throw Problem(
                description: "expected a number with an optional unit, such as 4096, 512M or 1.5G")
        }
        let unit = String(decoding: rest, as: UTF8.self)
        guard let factor = Self.factor(unit) else {
            throw Problem(
                description: "unknown unit '\(unit)': K, M, G, T and P are powers of 1024; KB, MB, "
                    + "GB, TB and PB are powers of 1000")
        }
        guard let size = Self.product(whole, fraction.prefix(9), factor) else {
            throw Problem(description: "the size is too large")
        }
        self.bytes = size
    }

    private static func isDigit(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) }

    /// The number of bytes in a unit; nil for an unknown unit.
    private static func factor(_ unit: String) -> Int? {
        let letters = Array(unit.lowercased().utf8)
        guard let first = letters.first, letters != [UInt8(ascii: "b")] else { return 1 }
        guard let power = Array("kmgtp".utf8).firstIndex(of: first) else { return nil }
        let base: Int
        switch String(decoding: letters.dropFirst(), as: UTF8.self) {
        case "", "i", "ib": base = 1_024
        case "b": base = 1_000
        default: return nil
        }
        return (0...power).reduce(1) { product, _ in product * base }
    }

    /// `whole.fraction` times a factor, rounded down; nil on overflow.
    private static func product(
        _ whole: ArraySlice<UInt8>, _ fraction: ArraySlice<UInt8>, _ factor: Int
    ) -> Int? {
        guard let number = Int(String(decoding: whole, as: UTF8.self)) else { return nil }
        let (product, isTooMuch) = number.multipliedReportingOverflow(by: factor)
        var scale = 1
        var part = 0
        for digit in fraction {
            scale *= 10
            part = part * 10 + Int(digit - 0x30)
        }
        // `part` is below `scale`, so the quotient is below `factor`.
        let more = scale.dividingFullWidth(part.multipliedFullWidth(by: factor)).quotient
        let (sum, isOver) = product.addingReportingOverflow(more)
        return isTooMuch || isOver ? nil : sum
    }
}
