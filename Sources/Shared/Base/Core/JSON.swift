// JSON values and their writer (decision 0042).
//
// Invariant: objects keep the order of their fields.

package indirect enum JSON: Sendable {
    case object([(String, JSON)])
    case array([JSON])
    case string(String)
    case integer(Int64)
    case unsigned(UInt64)
    case double(Double)
    case bool(Bool)
    case null

    /// The field of an object; nil if the field is missing, or if this is not an object.
    package subscript(_ name: String) -> JSON? {
        guard case .object(let fields) = self else { return nil }
        return fields.first { $0.0 == name }?.1
    }
    package var text: String? { if case .string(let value) = self { value } else { nil } }
    package var number: Int64? { if case .integer(let value) = self { value } else { nil } }
    package var items: [JSON]? { if case .array(let value) = self { value } else { nil } }

    /// One line, or indented lines.
    package func encoded(indented: Bool = false) -> String {
        var output = ""
        write(to: &output, indent: indented ? 0 : nil)
        return output
    }

    /// Indented lines for an element of a list that is printed in parts.
    package func encoded(indentedBy indent: Int) -> String {
        var output = String(repeating: " ", count: indent)
        write(to: &output, indent: indent)
        return output
    }

    private func write(to output: inout String, indent: Int?) {
        switch self {
        case .object(let fields):
            Self.write(fields, "{", "}", to: &output, indent) { field, output, indent in
                Self.write(field.0, to: &output)
                output += ": "
                field.1.write(to: &output, indent: indent)
            }
        case .array(let items):
            Self.write(items, "[", "]", to: &output, indent) { item, output, indent in
                item.write(to: &output, indent: indent)
            }
        case .string(let value): Self.write(value, to: &output)
        case .integer(let value): output += String(value)
        case .unsigned(let value): output += String(value)
        case .double(let value): output += value.isFinite ? "\(value)" : "null"
        case .bool(let value): output += value ? "true" : "false"
        case .null: output += "null"
        }
    }

    private static func write<Item>(
        _ items: [Item], _ open: String, _ close: String, to output: inout String, _ indent: Int?,
        _ each: (Item, inout String, Int?) -> Void
    ) {
        output += open
        let inner = indent.map { $0 + 2 }
        for (index, item) in items.enumerated() {
            if index > 0 { output += indent == nil ? ", " : "," }
            if let inner { output += "\n" + String(repeating: " ", count: inner) }
            each(item, &output, inner)
        }
        if let indent, !items.isEmpty { output += "\n" + String(repeating: " ", count: indent) }
        output += close
    }

    private static func write(_ text: String, to output: inout String) {
        output += "\""
        for scalar in text.unicodeScalars {
            switch scalar {
            case "\"": output += "\\\""
            case "\\": output += "\\\\"
            case "\n": output += "\\n"
            case _ where scalar.value < 0x20 || scalar.value == 0x7F:
                output += escape(UInt16(scalar.value))
            case _ where scalar.nameByte != nil:
                // A name's control characters use JSON's escapes. Invalid bytes become surrogate
                // pairs.
                let byte = UInt16(scalar.nameByte ?? 0)
                output += byte < 0x80 ? escape(byte) : escape(0xDBF7) + escape(0xDC00 + byte)
            default: output.unicodeScalars.append(scalar)
            }
        }
        output += "\""
    }

    private static func escape(_ unit: UInt16) -> String {
        let digits = String(unit, radix: 16)
        return "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
    }

}
