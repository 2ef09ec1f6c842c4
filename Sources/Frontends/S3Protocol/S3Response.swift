// A response, and the header fields of requests and responses.

/// The name is in lower case.
package struct HTTPField: Hashable, Sendable {
    package var name: String
    package var value: String

    package init(_ name: String, _ value: String) { (self.name, self.value) = (name, value) }

    /// Whether the field can be sent as it is (RFC 9110, section 5).
    package var isValid: Bool {
        !name.isEmpty && name.utf8.allSatisfy(Self.isInName) && Self.isValue(value.utf8)
    }
    static func isValue(_ bytes: some Sequence<UInt8>) -> Bool {
        bytes.allSatisfy { $0 >= 0x20 && $0 != 0x7F || $0 == 0x09 }
    }
    private static func isInName(_ byte: UInt8) -> Bool {
        byte.isLowercase || byte.isDigit || "!#$%&'*+-.^_`|~".utf8.contains(byte)
    }
}

package struct S3Response: Sendable {
    package var status: Int
    package var headers: [HTTPField]
    package var body: [UInt8] = []

    package init(status: Int = 200, headers: [HTTPField] = []) {
        (self.status, self.headers) = (status, headers)
    }

    /// A successful response with an XML document.
    package init(
        document root: String, hasNamespace: Bool = true, _ content: (inout XMLWriter) -> Void
    ) {
        self.init(headers: [HTTPField("content-type", "application/xml")])
        body = XMLWriter.document(root, hasNamespace: hasNamespace, content)
    }

    package static let noContent = S3Response(status: 204)
}
