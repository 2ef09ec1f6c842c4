// Signature Version 4 in headers, URLs and forms, and Version 2 in URLs and forms.
//
// Invariants:
//  1. Only `verify` makes a `SignedRequest`, and only a `SignedRequest` can change anything (G1).
//  2. The signature covers every `x-amz-` header that the gateway acts on (G2).

package import Base

/// A request whose signature is correct.
package struct SignedRequest: Sendable {
    package let request: S3Request
    /// Verifies the signatures within the body. Only Version 4 has them.
    let chain: SignatureChain?

    fileprivate init(_ request: S3Request, _ chain: SignatureChain?) {
        (self.request, self.chain) = (request, chain)
    }
}

/// Each chunk of a body is signed together with the signature before it.
struct SignatureChain: Sendable {
    fileprivate let key: [UInt8]
    /// The time and the scope, one line each.
    fileprivate let context: String
    fileprivate var previous: String

    /// `kind` is PAYLOAD or TRAILER.
    mutating func verify(_ signature: String, of kind: String, hashes: String) throws(S3Error) {
        let text = "\(Signature.algorithm)-\(kind)\n\(context)\n\(previous)\n\(hashes)"
        guard Signature.matches(signature, text, key) else { throw Signature.mismatch }
        previous = signature
    }
}

/// The signature that a request claims to have.
package struct Signature: Sendable {
    private enum Form {
        case version4(time: String, headers: [String], payload: String, isInURL: Bool)
        case version2(expires: String)
        /// The signed text is the policy of a POST form.
        case policy(String)
    }
    static let algorithm = "AWS4-HMAC-SHA256"
    static let emptyHash = Digest(sha256: []).bytes.hexadecimal
    static let mismatch = S3Error(
        .signatureMismatch,
        "The signature is wrong. Check the secret key, and that no proxy changes the request.")

    package let accessKey: String
    /// DATE/REGION/s3/aws4_request; empty for Version 2.
    package let scope: String
    private let value: String
    private let form: Form

    /// Reads the signature, and checks that it is valid at the time `now`. Nil if there is none.
    package init?(of request: S3Request, at now: Timestamp) throws(S3Error) {
        let header = request["authorization"].flatMap { $0.isEmpty ? nil : $0 }
        let isVersion4 = request.parameter("X-Amz-Algorithm") != nil
        let isVersion2 = request.parameter("AWSAccessKeyId") != nil
        switch (header, isVersion4, isVersion2) {
        case (let header?, false, false): try self.init(header: header, request, now)
        case (nil, true, false): try self.init(version4URL: request, now)
        case (nil, false, true): try self.init(version2URL: request, now)
        case (nil, false, false): return nil
        default: throw S3Error(.invalidArgument, "A request can have only one signature.")
        }
    }

    /// The policy has the time limit, and `PostUpload` checks it.
    package init(of form: FormParser) throws(S3Error) {
        let isVersion4 = form["x-amz-algorithm"] ?? form["x-amz-signature"] != nil
        let credential = form[isVersion4 ? "x-amz-credential" : "awsaccesskeyid"]
        guard isVersion4 || credential ?? form["policy"] != nil else {
            throw S3Error(.accessDenied, "An upload needs a form with a signed policy.")
        }
        guard let credential, let policy = form["policy"],
            let value = form[isVersion4 ? "x-amz-signature" : "signature"],
            !isVersion4 || form["x-amz-algorithm"] == Self.algorithm,
            let parts = isVersion4 ? Self.parts(ofCredential: credential) : (credential, "")
        else {
            throw S3Error(
                .invalidArgument,
                "Before its file, a form needs policy, x-amz-signature, x-amz-algorithm with "
                    + "\(Self.algorithm), and x-amz-credential with "
                    + "KEY/DATE/REGION/s3/aws4_request.")
        }
        (accessKey, scope) = parts
        (self.value, self.form) = (value, .policy(policy))
    }

    private static func parts(ofCredential text: String) -> (key: String, scope: String)? {
        let parts = Array(text.utf8)
            .split(separator: .slash, omittingEmptySubsequences: false).map { String(utf8: $0) }
        guard parts.count == 5, parts[3] == "s3", parts[4] == "aws4_request" else { return nil }
        return (parts[0], parts[1...].joined(separator: "/"))
    }

    private init(header: String, _ request: S3Request, _ now: Timestamp) throws(S3Error) {
        guard let list = header.after(Self.algorithm + " ") else {
            throw Self.refusal(ofScheme: header)
        }
        let items = list.items(separatedBy: ",")
        func item(_ prefix: String) -> String? { items.lazy.compactMap { $0.after(prefix) }.first }
        guard let time = (request["x-amz-date"] ?? request["date"]).flatMap(Timestamp.init(date:))
        else { throw S3Error(.accessDenied, "The request needs a valid x-amz-date or Date.") }
        guard time <= now + S3Limits.clockSkew, now <= time + S3Limits.clockSkew else {
            throw S3Error(
                .timeTooSkewed,
                "The request's time differs from the gateway's, \(now.xmlDate), by more than 15 "
                    + "minutes. Correct the clocks.")
        }
        let payload = request["x-amz-content-sha256"]
        guard payload != nil || !request.hasBody else {
            throw S3Error(.invalidRequest, "A request with a body needs x-amz-content-sha256.")
        }
        try self.init(
            credential: item("Credential="), headers: item("SignedHeaders="),
            value: item("Signature="), time: time, payload: payload ?? Self.emptyHash,
            isInURL: false)
    }

    private static func refusal(ofScheme text: String) -> S3Error {
        if text.hasPrefix("AWS4-ECDSA") { return .unsupported("Signature Version 4A") }
        return S3Error(
            text.hasPrefix("AWS ") ? .invalidRequest : .invalidArgument,
            "The authorization mechanism is not supported. Please use \(algorithm).")
    }

    private init(version4URL request: S3Request, _ now: Timestamp) throws(S3Error) {
        let algorithm = request.text("X-Amz-Algorithm") ?? ""
        guard algorithm == Self.algorithm else { throw Self.refusal(ofScheme: algorithm) }
        guard let time = request.text("X-Amz-Date").flatMap(Timestamp.init(date:)),
            let seconds = request.text("X-Amz-Expires").flatMap({ Int32($0) })
        else {
            throw S3Error(.authorizationQueryMalformed, "X-Amz-Date or X-Amz-Expires is not valid.")
        }
        guard time <= now + S3Limits.clockSkew else {
            throw S3Error(.accessDenied, "The URL is not valid yet. Check the clocks.")
        }
        try Self.check(start: time, end: time + .seconds(Int64(seconds)), now)
        try self.init(
            credential: request.text("X-Amz-Credential"),
            headers: request.text("X-Amz-SignedHeaders"), value: request.text("X-Amz-Signature"),
            time: time, payload: request.text("X-Amz-Content-Sha256") ?? BodyDecoder.unsigned,
            isInURL: true)
    }

    private init(version2URL request: S3Request, _ now: Timestamp) throws(S3Error) {
        guard let key = request.text("AWSAccessKeyId"), let value = request.text("Signature"),
            let expires = request.text("Expires"), let seconds = UInt32(expires)
        else { throw S3Error(.accessDenied, "The URL needs Signature and a numeric Expires.") }
        try Self.check(
            start: now + S3Limits.clockSkew, end: .zero + .seconds(Int64(seconds)), now)
        (accessKey, scope, self.value, form) = (key, "", value, .version2(expires: expires))
    }

    private static func check(start: Timestamp, end: Timestamp, _ now: Timestamp) throws(S3Error) {
        guard now < end else { throw S3Error(.accessDenied, "Request has expired") }
        guard end - start <= S3Limits.urlLifetime else {
            throw S3Error(.accessDenied, "A URL can be valid for at most seven days.")
        }
    }

    private init(
        credential: String?, headers: String?, value: String?, time: Timestamp, payload: String,
        isInURL: Bool
    ) throws(S3Error) {
        let (time, headers) = (time.signatureDate, headers?.items(separatedBy: ";") ?? [])
        guard let parts = credential.flatMap(Self.parts(ofCredential:)),
            parts.scope.utf8.starts(with: time.utf8.prefix(8) + [.slash]), headers.contains("host"),
            let value
        else {
            throw S3Error(
                isInURL ? .authorizationQueryMalformed : .authorizationHeaderMalformed,
                "A signature needs the credential KEY/DATE/REGION/s3/aws4_request with the "
                    + "request's date, signed headers that include host, and a value.")
        }
        (accessKey, scope, self.value) = (parts.key, parts.scope, value)
        form = .version4(time: time, headers: headers, payload: payload, isInURL: isInURL)
    }

    /// The key for `verify`. It depends only on the secret and the scope, so it can be cached.
    package func signingKey(secret: String) -> [UInt8] {
        if scope.isEmpty { return Array(secret.utf8) }
        return scope.utf8.split(separator: .slash, omittingEmptySubsequences: false)
            .reduce(Array("AWS4\(secret)".utf8)) { Digest(hmacOf: Array($1), key: $0).bytes }
    }

    package func verify(_ request: S3Request, key: [UInt8]) throws(S3Error) -> SignedRequest {
        var adopted = request
        try adopted.adoptHeadersInQuery()
        func signsVersion2(_ text: [UInt8]) -> Bool {
            [UInt8](base64: value).map { ContentHasher.isHMACSHA1($0, of: text, key: key) } == true
        }
        switch form {
        case .policy(let text):
            guard scope.isEmpty ? signsVersion2(Array(text.utf8)) : Self.matches(value, text, key)
            else { throw Self.mismatch }
            return SignedRequest(request, nil)
        case .version2(let expires):
            guard Self.version2Texts(of: adopted, expires).contains(where: signsVersion2) else {
                throw Self.mismatch
            }
            return SignedRequest(adopted, nil)
        case .version4(let time, let headers, let payload, let isInURL):
            let context = "\(time)\n\(scope)"
            let rest = Self.canonicalRest(of: request, headers, payload, isInURL: isInURL)
            func isSigned(_ path: [UInt8]) -> Bool {
                var text = Array("\(request.method)\n".utf8)
                text += path
                text += rest
                let hash = Digest(sha256: text).bytes.hexadecimal
                return Self.matches(value, "\(Self.algorithm)\n\(context)\n\(hash)", key)
            }
            // Clients differ in what they escape. Both forms decode to the same path.
            guard
                isSigned(request.path.percentEncoded(keepingSlash: true))
                    || isSigned(request.rawPath)
            else { throw Self.mismatch }
            try Self.requireSigned(request.headers, among: headers, payload: payload)
            let chain = SignatureChain(key: key, context: context, previous: value)
            return SignedRequest(adopted, chain)
        }
    }

    /// An added `x-amz-copy-source` would turn a presigned PUT into a copy of any object (G2).
    private static func requireSigned(_ fields: [HTTPField], among names: [String], payload: String)
        throws(S3Error)
    {
        for field in fields where field.name.hasPrefix("x-amz-") && !names.contains(field.name) {
            if field == HTTPField("x-amz-content-sha256", payload) { continue }
            throw S3Error(.accessDenied, "The header \(field.name) is not signed; sign it.")
        }
    }

    fileprivate static func matches(_ signature: String, _ text: String, _ key: [UInt8]) -> Bool {
        [UInt8](hexadecimal: signature).flatMap { Digest(bytes: $0) }
            == Digest(hmacOf: Array(text.utf8), key: key)
    }

    /// The canonical request after its path.
    private static func canonicalRest(
        of request: S3Request, _ headers: [String], _ payload: String, isInURL: Bool
    ) -> [UInt8] {
        let parameters = request.query.filter { !isInURL || $0.name != "X-Amz-Signature" }
            .map { [Array($0.name.utf8), $0.value].map { $0.percentEncoded(keepingSlash: false) } }
            .sorted { $0.lexicographicallyPrecedes($1) { $0.lexicographicallyPrecedes($1) } }
            .map { $0[0] + [UInt8(ascii: "=")] + $0[1] }
        let newline = UInt8(ascii: "\n")
        var text = [newline]
        text.reserveCapacity(512)
        text += parameters.joined(separator: [UInt8(ascii: "&")])
        text.append(newline)
        for name in headers {
            text += name.utf8
            text.append(UInt8(ascii: ":"))
            // Blanks are trimmed, and each run of them becomes one space.
            var (isFirst, followsBlank) = (true, false)
            for byte in (request[name] ?? "").utf8 {
                if !byte.isBlank {
                    if followsBlank, !isFirst { text.append(0x20) }
                    text.append(byte)
                    isFirst = false
                }
                followsBlank = byte.isBlank
            }
            text.append(newline)
        }
        text += "\n\(headers.joined(separator: ";"))\n\(payload)".utf8
        return text
    }

    /// The parameters that Version 2 signs, as far as the gateway acts on them.
    private static let subresources = Set(
        ("acl cors delete lifecycle location partNumber policy tagging uploadId uploads versionId "
            + "versioning versions accelerate logging notification object-lock replication "
            + "requestPayment website ownershipControls publicAccessBlock").items(separatedBy: " "))

    /// The texts that a client may have signed. The path of a bucket may end in a slash.
    private static func version2Texts(of request: S3Request, _ expires: String) -> [[UInt8]] {
        var lines = [request.method, request["content-md5"] ?? "", request["content-type"] ?? ""]
        lines.append(expires)
        for name in Set(request.headers.map(\.name)).sorted() where name.hasPrefix("x-amz-") {
            lines.append("\(name):\(request[name] ?? "")")
        }
        let parameters = request.query
            .filter { subresources.contains($0.name) || $0.name.hasPrefix("response-") }
            .sorted { $0.name < $1.name }
            .map { $0.value.isEmpty ? $0.name : "\($0.name)=\(String(utf8: $0.value))" }
        let query = parameters.isEmpty ? "" : "?" + parameters.joined(separator: "&")
        let bucket = request.isVirtualHosted ? [.slash] + request.address.bucket : []
        var paths = [bucket + request.rawPath]
        if request.address.key.isEmpty, request.rawPath.last != .slash {
            paths.append(paths[0] + [.slash])
        }
        return paths.map { Array((lines.joined(separator: "\n") + "\n").utf8) + $0 + query.utf8 }
    }
}

extension S3Request {
    package var hasBody: Bool {
        self["transfer-encoding"] != nil || self["content-length"] ?? "0" != "0"
    }
}
