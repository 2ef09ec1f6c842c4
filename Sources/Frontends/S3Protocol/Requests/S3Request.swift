// The head of a request. The path is decoded once, here, and so is the source of a copy.

import Base

/// A bucket, and a key in it. Neither has been checked against the rules for names.
package struct ObjectAddress: Hashable, Sendable {
    /// Empty for the service.
    package var bucket: [UInt8]
    /// Empty for the bucket itself.
    package var key: [UInt8]

    package init(bucket: [UInt8], key: [UInt8] = []) { (self.bucket, self.key) = (bucket, key) }

    /// `path` is decoded, and may start with a slash.
    fileprivate init(path: [UInt8]) {
        let (bucket, key) = path.dropFirst(path.first == .slash ? 1 : 0).cut(at: "/")
        self.init(bucket: Array(bucket), key: Array(key ?? []))
    }
}

package struct S3Request: Sendable {
    package struct Parameter: Sendable {
        package let name: String
        package let value: [UInt8]
    }

    package let method: String
    /// The path as it was sent, and decoded.
    let rawPath: [UInt8]
    let path: [UInt8]
    package let query: [Parameter]
    package private(set) var headers: [HTTPField]
    package private(set) var address: ObjectAddress
    /// Whether the host name gave the bucket.
    package let isVirtualHosted: Bool
    /// Whether canned ACLs, storage classes and leading slashes are accepted without effect.
    package let isLenient: Bool
    package var isEncrypted = false

    /// With a `domain`, the host BUCKET.DOMAIN names a bucket.
    package init(
        method: String, target: String, headers: [HTTPField], domain: String? = nil,
        isLenient: Bool = false
    ) throws(S3Error) {
        let host = headers.first { $0.name == "host" }?.value
        let (rawPath, rawQuery) = try Self.split(target, host: host)
        (self.method, self.headers, self.rawPath) = (method, headers, Array(rawPath))
        path = try Self.decode(path: rawPath)
        query = try Self.decode(query: rawQuery ?? [])
        let bucket = domain.flatMap { domain in host.flatMap { Self.bucket(in: $0, domain) } }
        (isVirtualHosted, self.isLenient) = (bucket != nil, isLenient)
        address =
            bucket.map { [path] in ObjectAddress(bucket: $0, key: Array(path.dropFirst())) }
            ?? ObjectAddress(path: path)
        address.key = key(address.key)
        guard self["transfer-encoding"]?.lowercased() ?? "chunked" == "chunked" else {
            throw .unsupported("A Transfer-Encoding other than chunked")
        }
    }

    /// The path and the query. A client that talks to a proxy sends the whole URL.
    private static func split(_ target: String, host: String?) throws(S3Error) -> (
        ArraySlice<UInt8>, ArraySlice<UInt8>?
    ) {
        let (path, query) = ArraySlice(target.utf8).cut(at: "?")
        if path.first == .slash { return (path, query) }
        let (scheme, rest) = path.cut(at: ":")
        guard let rest, rest.starts(with: "//".utf8),
            ["http", "https"].contains(String(utf8: scheme).lowercased())
        else { throw invalidURI }
        // The signature covers the header, so the URL must not name another host.
        let authority = rest.dropFirst(2).prefix { $0 != .slash }
        guard String(utf8: authority).lowercased() == host?.lowercased() else { throw invalidURI }
        return (authority.endIndex < rest.endIndex ? rest[authority.endIndex...] : [.slash], query)
    }

    /// The key that a text of this request stands for. Slashes alone never stand for the bucket.
    package func key(_ text: [UInt8]) -> [UInt8] {
        guard isLenient, let start = text.firstIndex(where: { $0 != .slash }) else { return text }
        return Array(text[start...])
    }

    /// The request that the fields of a POST form stand for.
    func replacing(key text: [UInt8], fields: [HTTPField]) -> S3Request {
        var request = self
        request.headers =
            fields + headers.filter { ["host", "x-forwarded-proto"].contains($0.name) }
        request.address.key = key(text)
        return request
    }

    /// The URL of the object, as the client has reached the gateway.
    package var url: String {
        let isSecure = isEncrypted || self["x-forwarded-proto"] == "https"
        let path = (isVirtualHosted ? [] : address.bucket + [.slash]) + address.key
        return "\(isSecure ? "https" : "http")://\(self["host"] ?? "")/"
            + String(utf8: path.percentEncoded(keepingSlash: true))
    }

    private static let invalidURI = S3Error(.invalidURI, "Couldn't parse the specified URI.")

    private static func decode(path: ArraySlice<UInt8>, isQuery: Bool = false) throws(S3Error)
        -> [UInt8]
    {
        guard let bytes = path.percentDecoded(isQuery: isQuery), bytes.isUTF8 else {
            throw invalidURI
        }
        return bytes
    }

    static func decode(query: ArraySlice<UInt8>) throws(S3Error) -> [Parameter] {
        try query.split(separator: UInt8(ascii: "&")).map { (item) throws(S3Error) in
            let (name, value) = item.cut(at: "=")
            guard let name = name.percentDecoded(isQuery: true), name.isUTF8,
                let value = (value ?? []).percentDecoded(isQuery: true), value.isUTF8
            else { throw invalidURI }
            return Parameter(name: String(utf8: name), value: value)
        }
    }

    private static func bucket(in host: String, _ domain: String) -> [UInt8]? {
        let (name, suffix) = (ArraySlice(host.lowercased().utf8).cut(at: ":").0, ".\(domain)".utf8)
        guard name.count > suffix.count, name.suffix(suffix.count).elementsEqual(suffix) else {
            return nil
        }
        return name.dropLast(suffix.count)
    }

    /// The value of a header. Repeated headers are joined with commas.
    package subscript(name: String) -> String? {
        var joined: String?
        for header in headers where header.name == name {
            joined = joined.map { "\($0),\(header.value)" } ?? header.value
        }
        return joined
    }

    package func parameter(_ name: String) -> [UInt8]? { query.first { $0.name == name }?.value }
    package func text(_ name: String) -> String? { parameter(name).map { String(utf8: $0) } }

    /// The value of a numeric parameter.
    package func number(_ name: String) throws(S3Error) -> Int? {
        try Self.number(text(name), name).map { Int(clamping: $0) }
    }
    package func number(header name: String) throws(S3Error) -> UInt64? {
        try Self.number(self[name], name)
    }
    private static func number(_ text: String?, _ name: String) throws(S3Error) -> UInt64? {
        guard let text else { return nil }
        guard let number = UInt64(digits: text.utf8) else {
            throw S3Error(.invalidArgument, "\(name) must be an integer that is not negative.")
        }
        return number
    }

    /// A presigned URL can carry `x-amz-` headers as parameters. This makes headers of them.
    mutating func adoptHeadersInQuery() throws(S3Error) {
        for parameter in query {
            let field = HTTPField(parameter.name.lowercased(), String(utf8: parameter.value))
            guard field.name.hasPrefix("x-amz-"), !Self.signing.contains(field.name),
                !headers.contains(field), field != Self.placeholder
            else { continue }
            guard field.isValid else {
                throw S3Error(.invalidArgument, "A parameter is not valid as a header.")
            }
            headers.append(field)
        }
    }
    /// The SDK for JavaScript puts the checksum of no content into each URL for an upload. If it
    /// were enforced, those URLs could upload only empty objects.
    private static let placeholder = HTTPField("x-amz-checksum-crc32", "AAAAAA==")
    static let signing: Set<String> = [
        "x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-expires", "x-amz-signature",
        "x-amz-signedheaders",
    ]

    /// The object that `x-amz-copy-source` names. As in Amazon S3, `+` stands for a space.
    package func copySource() throws(S3Error) -> ObjectAddress {
        let (path, query) = ArraySlice((self["x-amz-copy-source"] ?? "").utf8).cut(at: "?")
        var source = ObjectAddress(path: try Self.decode(path: path, isQuery: true))
        source.key = key(source.key)
        let parameters = try Self.decode(query: query ?? [])
        guard !source.bucket.isEmpty, !source.key.isEmpty,
            parameters.allSatisfy({ $0.name == "versionId" })
        else { throw S3Error(.invalidArgument, "x-amz-copy-source must be BUCKET/KEY.") }
        for parameter in parameters { try Self.check(version: parameter.value) }
        return source
    }

    package static func check(version: [UInt8]?) throws(S3Error) {
        guard let version, !version.isEmpty, !version.elementsEqual("null".utf8) else { return }
        throw .unsupported("A version other than null")
    }
}
