// Requests with the example key of the Amazon S3 API reference, and the damage that fuzzers do.

import Base
import S3Protocol
import Testing

extension String {
    var bytes: [UInt8] { Array(utf8) }
}

/// The code of the `S3Error` that `body` throws; nil if it returns.
func refusal(_ body: () throws -> Void) -> S3Error.Code? {
    do {
        try body()
        return nil
    } catch {
        #expect(error is S3Error)
        return (error as? S3Error)?.code
    }
}

struct Example {
    static let accessKey = "AKIAIOSFODNN7EXAMPLE"
    static let secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
    static let time = "20130524T000000Z"
    static let scope = "20130524/us-east-1/s3/aws4_request"
    static let now = Timestamp(nanoseconds: 1_369_353_600_000_000_000)
    static let emptyHash = hash([])
    static let key = scope.split(separator: "/").reduce("AWS4\(secret)".bytes) {
        Digest(hmacOf: Array($1.utf8), key: $0).bytes
    }

    var method: String
    var target: String
    var headers: [String: String]
    var now = Self.now
    var isLenient = false

    init(_ method: String, _ target: String, _ headers: [String: String] = [:]) {
        (self.method, self.target) = (method, target)
        self.headers = ["host": "examplebucket.s3.amazonaws.com"].merging(headers) { $1 }
    }

    static func hash(_ bytes: [UInt8]) -> String { Digest(sha256: bytes).bytes.hexadecimal }

    /// `kind` is empty for a request, and `-PAYLOAD` or `-TRAILER` within its body.
    static func signature(_ kind: String, _ lines: String...) -> String {
        let text = (["AWS4-HMAC-SHA256" + kind, time, scope] + lines).joined(separator: "\n")
        return Digest(hmacOf: text.bytes, key: key).bytes.hexadecimal
    }

    /// Signs all headers. Without a `known` signature, the target must be in canonical form.
    func signed(known: String? = nil) -> Example {
        var signed = self
        signed.headers.merge(["x-amz-date": Self.time, "x-amz-content-sha256": Self.emptyHash]) {
            given, _ in given
        }
        let fields = signed.headers.sorted { $0.key < $1.key }
        let names = fields.map(\.key).joined(separator: ";")
        let parts = target.split(separator: "?").map(String.init) + [""]
        let canonical =
            [method, parts[0], parts[1]] + fields.map { "\($0):\($1)" }
            + ["", names, signed.headers["x-amz-content-sha256"]!]
        let value = known ?? Self.signature("", Self.hash(canonical.joined(separator: "\n").bytes))
        signed.headers["authorization"] =
            "AWS4-HMAC-SHA256 Credential=\(Self.accessKey)/\(Self.scope),"
            + "SignedHeaders=\(names),Signature=\(value)"
        return signed
    }

    func with(_ name: String, _ value: String?) -> Example {
        var changed = self
        changed.headers[name] = value
        return changed
    }

    func verify() throws -> SignedRequest {
        let request = try S3Request(
            method: method, target: target,
            headers: headers.map { HTTPField($0, $1) }.sorted { $0.name < $1.name },
            domain: "s3.amazonaws.com", isLenient: isLenient)
        guard let signature = try Signature(of: request, at: now) else { throw BucketPolicy.closed }
        guard signature.accessKey == Self.accessKey else { throw S3Error(.invalidAccessKey, "") }
        return try signature.verify(request, key: signature.signingKey(secret: Self.secret))
    }

    /// Decodes a body that arrives in these pieces.
    func content(of pieces: [ArraySlice<UInt8>]) throws -> [UInt8] {
        try decode(pieces, by: try BodyPlan(try verify(), for: .putObject))
    }
}

func decode(_ pieces: [ArraySlice<UInt8>], by plan: BodyPlan) throws -> [UInt8] {
    var decoder = BodyDecoder(plan)
    var content: [UInt8] = []
    for piece in pieces {
        try piece.withUnsafeBytes { bytes in try decoder.decode(bytes) { content += $0 } }
    }
    let hashes = Dictionary(uniqueKeysWithValues: plan.hashes.map { ($0, $0.hash(content)) })
    let digests = try decoder.finish(hashes: hashes)
    #expect(digests.size == content.count)
    return content
}

extension SeededRandom {
    mutating func noise(_ count: Int) -> [UInt8] {
        (0..<count).map { _ in UInt8(truncatingIfNeeded: next()) }
    }

    /// Replaces, removes or repeats up to three short runs of bytes.
    mutating func damage(_ original: [UInt8]) -> [UInt8] {
        let words = "0|-1|ffffffffffffffff|99999999999999999999|\r\n|%|%00|/|;|,|=|&|<|>|\"|\u{301}"
            .utf8.split(separator: UInt8(ascii: "|")).map(Array.init)
        var bytes = original
        for _ in 0...below(3) {
            let start = below(bytes.count + 1)
            let run = start..<min(bytes.count, start + below(chance(1, of: 4) ? 24 : 3))
            let replacements = [[], noise(run.count), words[below(words.count)]]
            let choice = below(4)
            bytes.replaceSubrange(
                run, with: choice < 3 ? replacements[choice] : Array(bytes[run]) + bytes[run])
        }
        return bytes
    }
}
