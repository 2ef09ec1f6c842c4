// Writes XML documents. All text passes through one escaping function.

package struct XMLWriter {
    package static let declaration = Array("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".utf8)
    private static let namespace = "xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\""

    private var bytes = declaration

    static func document(
        _ root: String, hasNamespace: Bool = true, _ content: (inout XMLWriter) -> Void
    ) -> [UInt8] {
        var writer = XMLWriter()
        writer.element(root, attributes: hasNamespace ? namespace : "", content)
        return writer.bytes
    }

    /// `name` and `attributes` are markup, and must not come from a user.
    package mutating func element(
        _ name: String, attributes: String = "", _ content: (inout XMLWriter) -> Void
    ) {
        bytes.append(UInt8(ascii: "<"))
        bytes += name.utf8
        if !attributes.isEmpty { bytes += " \(attributes)".utf8 }
        bytes.append(UInt8(ascii: ">"))
        content(&self)
        bytes.append(UInt8(ascii: "<"))
        bytes.append(.slash)
        bytes += name.utf8
        bytes.append(UInt8(ascii: ">"))
    }

    /// Writes nothing for nil.
    package mutating func add(_ name: String, _ text: String?) {
        if let text { element(name) { $0.write(text) } }
    }
    package mutating func add(_ name: String, _ text: [UInt8]?) {
        add(name, text.map { String(utf8: $0) })
    }
    package mutating func add(_ name: String, _ number: Int) { add(name, String(number)) }
    package mutating func add(_ name: String, _ number: UInt64) { add(name, String(number)) }
    package mutating func add(_ name: String, _ flag: Bool) { add(name, String(flag)) }

    /// XML 1.0 cannot carry most control characters. They become character references, as in Amazon
    /// S3; a client that cannot read those asks for `encoding-type=url`.
    package mutating func write(_ text: String) {
        for byte in text.utf8 {
            switch byte {
            case UInt8(ascii: "&"): bytes += "&amp;".utf8
            case UInt8(ascii: "<"): bytes += "&lt;".utf8
            case UInt8(ascii: ">"): bytes += "&gt;".utf8
            case UInt8(ascii: "\""): bytes += "&quot;".utf8
            case ..<0x20: bytes += "&#\(byte);".utf8
            default: bytes.append(byte)
            }
        }
    }
}
