// POST forms and their policies, from valid and from damaged input.

import Base
import S3Protocol
import Testing

private struct Form {
    static let usual = """
        {"bucket": "b"}, ["starts-with", "$key", "up/"], ["content-length-range", 2, 300],
        ["starts-with", "$Content-Type", "image/"]
        """
    var conditions = usual
    var expiration = "2013-05-24T00:00:01.000Z"
    var fields = ["key": "up/${filename}", "Content-Type": "image/png"]
    var content = "content".bytes
    var fileName = "C:\\dir\\a;\"b.png"
    var end = "\r\n--edge--\r\n"

    func with(_ name: String, _ value: String?, allowing condition: String? = nil) -> Form {
        var form = self
        form.fields[name] = value
        if let condition { form.conditions += "," + condition }
        return form
    }

    var body: [UInt8] {
        let signing = [
            "x-amz-algorithm": "AWS4-HMAC-SHA256",
            "x-amz-credential": "\(Example.accessKey)/\(Example.scope)",
        ]
        let named = signing.sorted { $0.key < $1.key }.map { ", {\"\($0)\": \"\($1)\"}" }.joined()
        let policy = "{\"expiration\": \"\(expiration)\", \"conditions\": [\(conditions)\(named)]}"
        let text = policy.bytes.base64
        let signature = Digest(hmacOf: text.bytes, key: Example.key).bytes.hexadecimal
        let all = fields.merging(signing) { own, _ in own }
            .merging(["policy": text, "x-amz-signature": signature]) { own, _ in own }
        let start = "--edge\r\nContent-Disposition: form-data; name="
        let parts = all.sorted { $0.key < $1.key }.map { "\(start)\"\($0)\"\r\n\r\n\($1)\r\n" }
        let file = "\(start)file; filename=\"\(fileName)\"\r\nContent-Type: text/html\r\n\r\n"
        return (parts.joined() + file).bytes + content + end.bytes
    }

    /// Takes the body in pieces of `size` bytes, as the gateway does.
    static func receive(_ body: [UInt8], size: Int = .max) throws -> (PostUpload, [UInt8]) {
        let type = HTTPField("content-type", "Multipart/Form-Data; boundary=\"edge\"")
        let request = try S3Request(method: "POST", target: "/b", headers: [type])
        guard var form = try FormParser(of: request) else { throw BucketPolicy.closed }
        var rest = body[...]
        while form.fileName == nil, !rest.isEmpty {
            let count = try rest.prefix(size).withUnsafeBytes { bytes in
                var unread = bytes
                try form.read(&unread) { _ in Issue.record("content before the signature") }
                return bytes.count - unread.count
            }
            rest.removeFirst(count)
        }
        if form.fileName == nil { try form.finish() }
        let signature = try Signature(of: form)
        let signed = try signature.verify(
            request, key: signature.signingKey(secret: Example.secret))
        let upload = try PostUpload(signed, form, at: Example.now)
        let pieces = stride(from: 0, to: rest.count, by: size).map {
            rest.dropFirst($0).prefix(size)
        }
        return (upload, try decode(pieces, by: upload.plan))
    }

    var code: S3Error.Code? { refusal { _ = try Self.receive(body) } }
}

@Suite struct FormTests {
    @Test("The file is the same wherever the body is split, even if it resembles the boundary")
    func pieces() throws {
        var random = SeededRandom(seed: 1)
        let words = ["\r", "\n", "\r\n", "\r\n-", "\r\n--", "\r\n--edg", "--edge", "x", "\r\r"]
        var form = Form()
        form.end = "\r\n--edge\r\nContent-Disposition: form-data; name=submit\r\n\r\n\r\n--edge--"
        for _ in 0..<200 {
            let text = (0..<20).map { _ in words[random.below(words.count)] }.joined()
            form.content = text.bytes
            if form.content.firstRange(of: "\r\n--edge".bytes) != nil { continue }
            let (upload, content) = try Form.receive(form.body, size: 1 + random.below(30))
            #expect(content == form.content)
            #expect(upload.request.address.key == "up/a;\"b.png".bytes)
            #expect(upload.request.headers == [HTTPField("content-type", "image/png")])
        }
    }

    @Test("A form needs a condition for each field, and must satisfy all conditions (G2)")
    func policy() {
        #expect(Form().code == nil)
        #expect(Form().with("x-ignore-me", "1").code == nil)
        #expect(Form().with("bucket", "other").code == nil)
        let denied = [
            Form().with("key", "other/a"), Form().with("Content-Type", nil),
            Form().with("Content-Type", "image/png, text/html"), Form().with("x-amz-meta-a", "b"),
            Form().with("success_action_redirect", "https://a.example/"),
            Form().with("acl", "private", allowing: "[\"eq\", \"$acl\", \"privat\"]"),
            Form(conditions: Form.usual.replacing("\"b\"", with: "\"c\"")),
            Form(conditions: Form.usual.replacing("{\"bucket\": \"b\"},", with: "")),
            Form(expiration: "2013-05-24T00:00:00Z"),
        ]
        for (index, form) in denied.enumerated() { #expect(form.code == .accessDenied, "\(index)") }
        let copy = Form().with(
            "x-amz-copy-source", "b/k", allowing: #"{"x-amz-copy-source":"b/k"}"#)
        #expect(copy.code == .notImplemented)
        #expect(Form().with("policy", "e30=").code == .signatureMismatch)
    }

    @Test("A policy may escape a dollar sign, but may not repeat a name")
    func policySyntax() {
        #expect(
            Form().with("x-amz-meta-a", "$5", allowing: #"{"x-amz-meta-a": "\$5"}"#).code == nil)
        let backslash = Form().with("x-amz-meta-a", #"\$5"#, allowing: #"{"x-amz-meta-a": "\\$5"}"#)
        #expect(backslash.code == nil)
        let twice = #"{"x-amz-meta-a": "1", "x-amz-meta-a": "2"}"#
        #expect(Form().with("x-amz-meta-a", "1", allowing: twice).code == .invalidPolicyDocument)
    }

    @Test("A bad form gets the error of Amazon S3")
    func errors() {
        #expect(Form(content: [1]).code == .entityTooSmall)
        #expect(Form(content: [UInt8](repeating: 1, count: 300)).code == nil)
        #expect(Form(content: [UInt8](repeating: 1, count: 301)).code == .entityTooLarge)
        #expect(Form(end: "").code == .malformedForm)
        #expect(Form(end: "\r\n--edge").code == .malformedForm)
        let second = "\r\n--edge\r\nContent-Disposition: form-data; name=file\r\n\r\n\r\n--edge--"
        #expect(Form(end: second).code == .invalidArgument)
        #expect(Form().with("key", nil).code == .invalidArgument)
        #expect(Form().with("KEY", "up/twice").code == .invalidArgument)
        let filler = String(repeating: "x", count: S3Limits.form)
        #expect(Form().with("x-ignore-me", filler).code == .formTooLarge)
        #expect(Form(end: "\r\n--edge--" + filler).code == .formTooLarge)
        #expect(Form(expiration: "tomorrow").code == .invalidPolicyDocument)
        for condition in ["{}", "[\"content-length-range\", -1, 5]", "[\"eq\", \"key\", \"a\"]"] {
            #expect(Form().with("acl", nil, allowing: condition).code == .invalidPolicyDocument)
        }
    }

    @Test("A redirect stays one header, and only leads to an HTTP URL")
    func redirects() throws {
        func response(_ url: String) throws -> S3Response {
            let any = "[\"starts-with\", \"$success_action_redirect\", \"\"]"
            let form = Form().with("success_action_redirect", url, allowing: any)
            return try Form.receive(form.body).0
                .response(for: S3Response(headers: [HTTPField("etag", "\"e\"")]))
        }
        let found = try response("https://a.example/\u{E9}\r\nx: y?a=b#end")
        let url = "https://a.example/%C3%A9%0D%0Ax:%20y?a=b&bucket=b&key=up%2Fa%3B%22b.png"
        #expect(found.status == 303 && found.headers.last?.value == url + "&etag=%22e%22#end")
        #expect(try response("javascript:alert(1)").status == 204)
    }

    @Test("A damaged form or policy is refused, or stays within its limits", arguments: 0..<2)
    func fuzz(seed: Int) {
        var random = SeededRandom(seed: UInt64(seed))
        var codes: Set<S3Error.Code?> = []
        let body = Form().body
        for _ in 0..<1_000 {
            let (damaged, size) = (random.damage(body), 1 + random.below(2_000))
            let code = refusal {
                let (upload, content) = try Form.receive(damaged, size: size)
                #expect(upload.request.address.key.starts(with: "up/".bytes))
                #expect(upload.request["content-type"]?.hasPrefix("image/") == true)
                #expect((2...300).contains(content.count))
            }
            let conditions = String(utf8: random.damage(Form.usual.bytes))
            codes.formUnion([code, Form(conditions: conditions).code])
        }
        let expected: Set<S3Error.Code?> = [
            nil, .malformedForm, .signatureMismatch, .accessDenied, .invalidPolicyDocument,
        ]
        #expect(codes.isSuperset(of: expected))
    }
}
