// Reads the XML documents of requests with expat.
//
// Invariant: a document with a DOCTYPE is refused, so there are no entities. The depth and the
// number of elements are bounded.

import CExpat

/// An element without its attributes and its namespace prefix.
package struct XMLElement: Sendable {
    package let name: String
    package fileprivate(set) var text: [UInt8] = []
    package fileprivate(set) var children: [XMLElement] = []

    fileprivate init(name: String) { self.name = name }

    package init(document: [UInt8], root: String) throws(S3Error) {
        guard let parser = XML_ParserCreate(nil) else {
            throw S3Error(.slowDown, "The gateway has no memory for an XML parser.")
        }
        defer { XML_ParserFree(parser) }
        var builder = TreeBuilder(parser: parser)
        let isParsed = withUnsafeMutablePointer(to: &builder) { builder in
            XML_SetUserData(parser, builder)
            TreeBuilder.installHandlers(in: parser)
            return document.withUnsafeBytes { bytes in
                let start = bytes.baseAddress?.assumingMemoryBound(to: CChar.self)
                return XML_Parse(parser, start, Int32(bytes.count), 1) == XML_STATUS_OK
            }
        }
        guard isParsed, builder.refusal == nil, let element = builder.root else {
            let reason = XML_ErrorString(XML_GetErrorCode(parser)).map { String(cString: $0) }
            throw Self.malformed(builder.refusal ?? reason ?? "it is empty")
        }
        guard element.name == root else { throw Self.malformed("its root must be \(root)") }
        self = element
    }

    package static func malformed(_ reason: String) -> S3Error {
        S3Error(.malformedXML, "The XML document is not valid: \(reason).")
    }

    package func all(_ name: String) -> [XMLElement] { children.filter { $0.name == name } }
    package func first(_ name: String) -> XMLElement? { children.first { $0.name == name } }
    package var string: String { String(utf8: text) }

    package func require(_ name: String) throws(S3Error) -> XMLElement {
        guard let child = first(name) else { throw Self.malformed("\(self.name) lacks \(name)") }
        return child
    }
    package func number() throws(S3Error) -> UInt64 {
        guard let value = UInt64(digits: text[...].trimmed) else {
            throw Self.malformed("\(name) must be a number")
        }
        return value
    }
    /// Refuses text beside the children, other children, and repetitions of all but `repeated`.
    package func allowOnce(_ names: String..., repeated: String? = nil) throws(S3Error) {
        try allow(names + [repeated].compactMap(\.self))
        guard text.allSatisfy({ $0 <= 0x20 }) else { throw Self.malformed("\(name) has text") }
        if let twice = names.first(where: { all($0).count > 1 }) {
            throw Self.malformed("\(name) has \(twice) twice")
        }
    }
    /// Refuses other children, because they may ask for something that would not happen (G3).
    package func allow(_ names: String...) throws(S3Error) { try allow(names) }
    private func allow(_ names: [String]) throws(S3Error) {
        if let other = children.first(where: { !names.contains($0.name) }) {
            throw Self.malformed("\(other.name.prefix(64)) is not supported in \(name)")
        }
    }
}

private struct TreeBuilder {
    private static let maxDepth = 8
    /// Each of 10,000 parts has up to four elements.
    private static let maxElements = 65_536

    let parser: XML_Parser
    var open: [XMLElement] = []
    var count = 0
    var root: XMLElement?
    var refusal: String?

    private static func at(_ data: UnsafeMutableRawPointer?) -> UnsafeMutablePointer<Self>? {
        data?.assumingMemoryBound(to: Self.self)
    }

    static func installHandlers(in parser: XML_Parser) {
        XML_SetElementHandler(
            parser,
            { data, name, _ in
                if let name { TreeBuilder.at(data)?.pointee.start(String(cString: name)) }
            }, { data, _ in TreeBuilder.at(data)?.pointee.end() })
        XML_SetCharacterDataHandler(parser) { data, text, count in
            TreeBuilder.at(data)?.pointee.add(
                UnsafeRawBufferPointer(start: text, count: Int(count)))
        }
        XML_SetStartDoctypeDeclHandler(parser) { data, _, _, _, _ in
            TreeBuilder.at(data)?.pointee.refuse("a DOCTYPE is not allowed")
        }
    }

    private mutating func refuse(_ reason: String) {
        refusal = reason
        XML_StopParser(parser, 0)
    }
    private mutating func start(_ name: String) {
        count += 1
        guard open.count < Self.maxDepth, count <= Self.maxElements else {
            return refuse("it has too many elements or levels")
        }
        let local = name.utf8.contains(UInt8(ascii: ":")) ? name.items(separatedBy: ":").last : name
        open.append(XMLElement(name: local ?? name))
    }
    private mutating func add(_ text: UnsafeRawBufferPointer) {
        if !open.isEmpty { open[open.count - 1].text += text }
    }
    private mutating func end() {
        guard let element = open.popLast() else { return }
        if open.isEmpty { root = element } else { open[open.count - 1].children.append(element) }
    }
}
