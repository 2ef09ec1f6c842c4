// PostObject: a form that satisfies its signed policy, as the PutObject that it stands for.

package import Base

package struct PostUpload: Sendable {
    /// It has the form's key, and its fields as headers.
    package let request: S3Request
    package let plan: BodyPlan
    private let redirect: [UInt8]?
    private let status: String?

    /// `signed` has been verified with the signature of `form`, whose file has just begun.
    package init(_ signed: SignedRequest, _ form: FormParser, at now: Timestamp) throws(S3Error) {
        let policy = try PostPolicy(base64: form["policy"] ?? "")
        let name = Array((form.fileName ?? "").utf8)
        guard name.count <= S3Limits.key else {
            throw S3Error(.keyTooLong, "The file's name is limited to \(S3Limits.key) bytes.")
        }
        var fields = form.fields.mapValues { Self.expanded($0, name) }
        guard let key = fields["key"], !key.isEmpty else {
            throw S3Error(.invalidArgument, "The form needs the field `key` before its file.")
        }
        fields["bucket"] = String(utf8: signed.request.address.bucket)
        try policy.check(fields, at: now)
        request = signed.request.replacing(key: Array(key.utf8), fields: try Self.headers(fields))
        try S3Operation.postObject.checkHeaders(of: request)
        plan = try BodyPlan(request, form: form, sizes: policy.sizes)
        redirect = (fields["success_action_redirect"] ?? fields["redirect"]).flatMap(Self.url)
        status = fields["success_action_status"]
    }

    private static func expanded(_ text: String, _ name: [UInt8]) -> String {
        let variable = "${filename}".utf8
        var (rest, bytes) = (ArraySlice(text.utf8), [UInt8]())
        while let byte = rest.first {
            let isVariable = rest.starts(with: variable)
            bytes += isVariable ? name : [byte]
            rest.removeFirst(isVariable ? variable.count : 1)
        }
        return String(utf8: bytes)
    }

    private static func headers(_ fields: [String: String]) throws(S3Error) -> [HTTPField] {
        var headers: [HTTPField] = []
        for (name, value) in fields.sorted(by: { $0.key < $1.key }) where !value.isEmpty {
            if name == "acl" {
                headers.append(HTTPField("x-amz-acl", value))
            } else if name == "tagging" {
                let tags = try TagSet(document: Array(value.utf8), limit: TagSet.objectLimit)
                headers.append(HTTPField("x-amz-tagging", tags.header))
            } else if name.hasPrefix("x-amz-") && !S3Request.signing.contains(name)
                || name == "content-md5" || ObjectMetadata.standardHeaders.contains(name)
            {
                headers.append(HTTPField(name, value))
            }
        }
        return headers
    }

    /// Escapes what a header cannot carry. Like Amazon S3, it ignores what is no HTTP URL.
    private static func url(_ text: String) -> [UInt8]? {
        guard ["http://", "https://"].contains(where: text.lowercased().hasPrefix),
            text.utf8.count <= S3Limits.storedHeaders
        else { return nil }
        return text.utf8.flatMap { byte in
            (0x21...0x7E).contains(byte) ? [byte] : [byte].percentEncoded(keepingSlash: true)
        }
    }

    /// `stored` is the response of PutObject.
    package func response(for stored: S3Response) -> S3Response {
        let (address, etag) = (request.address, stored.headers.first { $0.name == "etag" }?.value)
        var (response, location) = (S3Response(status: status == "200" ? 200 : 204), request.url)
        if let redirect {
            let (url, fragment) = redirect[...].cut(at: "#")
            let values = [address.bucket, address.key, Array((etag ?? "").utf8)]
            let query = zip(["bucket", "key", "etag"], values).map {
                "\($0)=\(String(utf8: $1.percentEncoded(keepingSlash: false)))"
            }
            response.status = 303
            location =
                String(utf8: url) + (url.contains(UInt8(ascii: "?")) ? "&" : "?")
                + query.joined(separator: "&") + (fragment.map { "#" + String(utf8: $0) } ?? "")
        } else if status == "201" {
            response = S3Response(document: "PostResponse", hasNamespace: false) { xml in
                xml.add("Location", location)
                xml.add("Bucket", address.bucket)
                xml.add("Key", address.key)
                xml.add("ETag", etag)
            }
            response.status = 201
        }
        response.headers += stored.headers + [HTTPField("location", location)]
        return response
    }
}
