// The headers and tags that a client stores with an object.

import Base

package struct Tag: Hashable, Sendable {
    package var key: [UInt8]
    package var value: [UInt8]
}

/// Valid tags, in the order of their keys.
package struct TagSet: Hashable, Sendable {
    package static let (objectLimit, bucketLimit) = (10, 50)

    package private(set) var tags: [Tag] = []

    package init() {}

    init(_ tags: [Tag], limit: Int = objectLimit) throws(S3Error) {
        func fits(_ text: [UInt8], _ lengths: ClosedRange<Int>) -> Bool {
            text.isUTF8 && HTTPField.isValue(text)
                && lengths.contains(String(utf8: text).utf16.count)
        }
        guard tags.count <= limit, Set(tags.map(\.key)).count == tags.count,
            tags.allSatisfy({ fits($0.key, 1...128) && fits($0.value, 0...256) })
        else {
            throw S3Error(
                .invalidTag,
                "At most \(limit) tags are allowed, with distinct keys of 1 to 128 characters, "
                    + "values of up to 256, and no control characters.")
        }
        self.tags = tags.sorted { $0.key.lexicographicallyPrecedes($1.key) }
    }

    package init(of request: S3Request) throws(S3Error) {
        let header = request["x-amz-tagging"] ?? ""
        let parameters = try S3Request.decode(query: ArraySlice(header.utf8))
        try self.init(parameters.map { Tag(key: Array($0.name.utf8), value: $0.value) })
    }

    package init(document: [UInt8], limit: Int) throws(S3Error) {
        let set = try XMLElement(document: document, root: "Tagging").require("TagSet")
        try self.init(list: set, limit: limit)
    }

    package init(list set: XMLElement, limit: Int) throws(S3Error) {
        try set.allow("Tag")
        let tags = try set.children.map { (tag) throws(S3Error) in
            Tag(key: try tag.require("Key").text, value: tag.first("Value")?.text ?? [])
        }
        try self.init(tags, limit: limit)
    }

    /// The value of `x-amz-tagging`.
    var header: String {
        let pairs = tags.map { tag in
            [tag.key, tag.value].map { String(utf8: $0.percentEncoded(keepingSlash: false)) }
        }
        return pairs.map { $0.joined(separator: "=") }.joined(separator: "&")
    }

    package var response: S3Response {
        S3Response(document: "Tagging") { xml in
            xml.element("TagSet") { xml in
                for tag in tags {
                    xml.element("Tag") { xml in
                        xml.add("Key", tag.key)
                        xml.add("Value", tag.value)
                    }
                }
            }
        }
    }
}

/// Every value of this type is safe to send as headers, wherever it came from (G6).
package struct ObjectMetadata: Hashable, Sendable {
    /// The standard headers that are stored. A read can override each with `response-NAME`.
    package static let standardHeaders = [
        "cache-control", "content-disposition", "content-encoding", "content-language",
        "content-type", "expires",
    ]
    private static let userPrefix = "x-amz-meta-"

    package private(set) var headers: [HTTPField] = []
    package var tags = TagSet()

    package init() {}

    init(headers: [HTTPField], tags: TagSet) throws(S3Error) {
        guard headers.allSatisfy({ $0.isValid && Self.isStored($0.name) }) else {
            throw S3Error(.invalidArgument, "Metadata cannot contain control characters.")
        }
        func size(_ field: HTTPField) -> Int { field.name.utf8.count + field.value.utf8.count }
        let user = headers.filter { $0.name.hasPrefix(Self.userPrefix) }
        guard user.reduce(0, { $0 + size($1) - Self.userPrefix.count }) <= S3Limits.userMetadata,
            headers.reduce(0, { $0 + size($1) }) <= S3Limits.storedHeaders
        else {
            throw S3Error(
                .metadataTooLarge,
                "User metadata is limited to 2 KiB, and all stored headers to 8 KiB.")
        }
        (self.headers, self.tags) = (headers, tags)
    }

    package init(of request: S3Request) throws(S3Error) {
        let names = Set(request.headers.map(\.name).filter(Self.isStored)).sorted()
        let headers = names.compactMap { name -> HTTPField? in
            let value = request[name] ?? ""
            let codings = name == "content-encoding" ? value.items(separatedBy: ",") : []
            guard codings.contains("aws-chunked") else { return HTTPField(name, value) }
            // That coding belongs to the request, not to the object.
            let others = codings.filter { $0 != "aws-chunked" }
            return others.isEmpty ? nil : HTTPField(name, others.joined(separator: ", "))
        }
        // The HTTP parser has replaced such bytes, so they cannot be stored as they were sent.
        if let field = headers.first(where: { $0.value.unicodeScalars.contains("\u{FFFD}") }) {
            throw S3Error(.invalidArgument, "The header \(field.name) is not UTF-8; encode it.")
        }
        try self.init(headers: headers, tags: try TagSet(of: request))
    }

    /// What still holds after the content has changed. Tools keep the mtime and the MD5 of their
    /// file in the user metadata.
    var outlivingContent: ObjectMetadata {
        var kept = self
        kept.headers.removeAll {
            $0.name.hasPrefix(Self.userPrefix) || $0.name == "content-encoding"
        }
        return kept
    }

    mutating func add(defaultType type: String) {
        guard !headers.contains(where: { $0.name == "content-type" }) else { return }
        headers.append(HTTPField("content-type", type))
    }

    private static func isStored(_ name: String) -> Bool {
        standardHeaders.contains(name) || name.hasPrefix(userPrefix)
    }

    func encode(into writer: inout ByteWriter) {
        writer.writeList(headers) { writer, field in
            writer.write(field.name)
            writer.write(field.value)
        }
        writer.writeList(tags.tags) { writer, tag in
            writer.writeBytes(tag.key)
            writer.writeBytes(tag.value)
        }
    }

    init(from reader: inout ByteReader) throws {
        let bound = S3Limits.storedHeaders
        let headers = try reader.readList(bound: bound) { (reader) throws(DecodeError) in
            HTTPField(try reader.readString(bound: bound), try reader.readString(bound: bound))
        }
        let tags = try reader.readList(bound: TagSet.objectLimit) { (reader) throws(DecodeError) in
            Tag(
                key: Array(try reader.readBytes(bound: bound)),
                value: Array(try reader.readBytes(bound: bound)))
        }
        try self.init(headers: headers, tags: try TagSet(tags))
    }
}
