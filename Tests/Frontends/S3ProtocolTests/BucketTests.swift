// Policies and lifecycle rules, from valid and from damaged input.

import Base
import S3Protocol
import Testing

private let policy = """
    {"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": "s3:ListBucket",
     "Resource": "arn:aws:s3:::b", "Condition": {"StringLike": {"s3:prefix": ["pub/*"]}}},
    {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"],
     "Resource": ["arn:aws:s3:::b/pub/*", "arn:aws:s3:::b/one"]}]}
    """

@Suite struct PolicyTests {
    private func allows(_ document: [UInt8], _ method: String, _ target: String) -> Bool {
        guard let policy = try? BucketPolicy(document: document, bucket: "b".bytes),
            let request = try? S3Request(method: method, target: target, headers: []),
            let operation = try? S3Operation(unsigned: request)
        else { return false }
        return policy.allows(operation, request)
    }

    @Test("A policy opens only its keys and listings, and only for reading (G1)")
    func scope() {
        for target in ["/b/pub/a", "/b/one?123", "/b?prefix=pub/", "/b?list-type=2&prefix=pub/x"] {
            #expect(allows(policy.bytes, "GET", target), "\(target)")
            for method in ["PUT", "POST", "DELETE"] {
                #expect(!allows(policy.bytes, method, target))
            }
        }
        let closed = [
            "/", "/b", "/b/pub", "/b/one2", "/b?prefix=pub", "/b?location", "/b/pub/a?acl",
            "/b/pub/a?tagging", "/b?uploads&prefix=pub/", "/b/pub/a?uploadId=1", "/b?policy",
            "/b?versions&prefix=pub/", "/b/pub/a?response-content-type=text/html",
        ]
        for target in closed { #expect(!allows(policy.bytes, "GET", target), "\(target)") }
    }

    @Test("Any other policy is refused (G3)")
    func refusals() {
        let changes: [(String, String, S3Error.Code)] = [
            ("Allow", "Deny", .notImplemented), ("[\"*\"]", "[\"*\", \"7\"]", .notImplemented),
            ("s3:GetObject", "s3:*", .notImplemented), ("Resource", "NotResource", .notImplemented),
            ("s3:prefix", "aws:Referer", .notImplemented), ("/one", "/*.png", .notImplemented),
            ("/one", "/${aws:userid}", .notImplemented), ("Like", "NotLike", .notImplemented),
            ("s3:ListBucket", "s3:GetObject", .notImplemented), (":::b", ":::c", .malformedPolicy),
            ("s3:GetObject", "s3:ListBucket", .malformedPolicy), ("2012", "2013", .malformedPolicy),
            ("{\"Effect\"", "{\"Effect\": \"Allow\", \"Effect\"", .malformedPolicy),
            ("}]}", "}]}" + String(repeating: " ", count: S3Limits.policy), .malformedPolicy),
        ]
        for (old, new, expected) in changes {
            let document = policy.replacing(old, with: new).bytes
            let code = refusal { _ = try BucketPolicy(document: document, bucket: "b".bytes) }
            #expect(code == expected, "\(new.prefix(30))")
        }
    }

    @Test("A repeated name is refused wherever it is, and however it is spelled (G3)")
    func repeatedNames() {
        let changes = [
            (#""Allow""#, #""Allow", "Effect": "Deny""#),
            (#""Allow""#, #""Allow", "\u0045ffect": "Deny""#),
            (#""Allow""#, #""Allow", "Sid": "\\", "Sid": "\"""#),
            (#"["pub/*"]"#, #"["*"], "s3:prefix": ["pub/*"]"#),
            ("}]}", #"}], "Statement": {"Effect": "Deny"}}"#),
        ]
        for (old, new) in changes {
            let document = policy.replacing(old, with: new).bytes
            let code = refusal { _ = try BucketPolicy(document: document, bucket: "b".bytes) }
            #expect(code == .malformedPolicy, "\(new)")
        }
        let separators = policy.replacing(#""Allow""#, with: #""Allow", "Sid": "\": \u003A\\""#)
        #expect(allows(separators.bytes, "GET", "/b/one"))
    }

    @Test("A policy must be JSON in UTF-8, of a bounded depth")
    func syntax() {
        func withID(_ value: String) -> [UInt8] { "{\"Id\": \(value), \(policy.dropFirst())".bytes }
        func nested(_ depth: Int) -> String {
            String(repeating: "[", count: depth) + String(repeating: "]", count: depth)
        }
        #expect(allows(withID("[1, true, null, \(nested(30))]"), "GET", "/b/one"))
        let stored = policy.replacing("b/one", with: #"b/\one"#).replacing(
            #""Allow""#, with: "\"Allow\", \"Sid\": \"a\tb\\\nc\u{1F}\"")
        #expect(stored.contains(#"\one"#) && allows(stored.bytes, "GET", "/b/one"))
        let invalid = [nested(32), nested(5_000), #""\u12""#, #"\1"#, "007", "1.5", "[1, ]"].map(
            withID)
        for document in invalid + [policy.bytes.flatMap { [$0, 0] }, policy.bytes + [0xFF], []] {
            let code = refusal { _ = try BucketPolicy(document: document, bucket: "b".bytes) }
            #expect(code == .malformedPolicy, "\(String(utf8: document.prefix(30)))")
        }
    }

    @Test("A damaged policy opens no other key")
    func fuzz() {
        var random = SeededRandom(seed: 1)
        var accepted = 0
        for _ in 0..<3_000 {
            let document = random.damage(policy.bytes)
            if allows(document, "GET", "/b/one") { accepted += 1 }
            let isWidened = document.firstRange(of: ":::b/*".bytes) != nil
            #expect(isWidened || !allows(document, "GET", "/b/secret"), "\(String(utf8: document))")
        }
        #expect(accepted > 50)
    }
}

private let lifecycle = """
    <LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><And><Prefix>logs/</Prefix>\
    <Tag><Key>k</Key><Value>v</Value></Tag><ObjectSizeLessThan>9</ObjectSizeLessThan></And>\
    </Filter><Expiration><Days>2</Days></Expiration></Rule>\
    <Rule><ID>rule-1</ID><Prefix>logs/old</Prefix><Status>Enabled</Status>\
    <Expiration><Date>2013-06-01T00:00:00Z</Date></Expiration><AbortIncompleteMultipartUpload>\
    <DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>\
    <Rule><Filter/><Status>Disabled</Status><Expiration><Days>1</Days></Expiration></Rule>\
    </LifecycleConfiguration>
    """

@Suite struct LifecycleTests {
    private static let noon = Example.now + .seconds(43_200)

    private func object(
        tags: String = "k=v&l=w", size: UInt64 = 8, modified: Timestamp = noon,
        flags: InodeFlags = .published
    ) throws -> ObjectInfo {
        let request = try S3Request(
            method: "PUT", target: "/b/k", headers: [HTTPField("x-amz-tagging", tags)])
        let attributes = Attributes(
            inode: .root, kind: .file, mode: 0, size: size, modified: modified,
            changed: Self.noon + LifecycleRules.day, flags: flags)
        let record = ObjectRecord(metadata: try ObjectMetadata(of: request), content: nil)
        return ObjectInfo(attributes, record)
    }

    @Test("An object expires at the midnight after its days, if it satisfies the whole filter")
    func expiry() throws {
        let rules = try LifecycleRules(document: lifecycle.bytes)
        func day(_ key: String, _ object: ObjectInfo) -> Substring? {
            rules.expiry(of: object, at: key.bytes)?.time.signatureDate.dropFirst(4)
        }
        let stored = rules.stored(for: "b".bytes)
        #expect(LifecycleRules(stored: stored, of: "b".bytes)?.prefixes == ["logs/".bytes])
        #expect(LifecycleRules(stored: stored, of: "backup".bytes)?.prefixes == nil)
        #expect(try day("logs/a", object()) == "0527T000000Z")
        #expect(try day("logs/old", object()) == "0527T000000Z")
        #expect(try day("logs/old", object(tags: "")) == "0601T000000Z")
        #expect(try day("log", object()) == nil && day("logs/a", object(size: 9)) == nil)
        #expect(try day("logs/a", object(tags: "k=w&l=v")) == nil)
        // `cp -p` has given this file an old mtime.
        #expect(try day("logs/a", object(modified: .zero, flags: [])) == "0528T000000Z")
        let distant = try object(modified: Timestamp(nanoseconds: .max))
        #expect(!rules.hasExpired(distant, at: "logs/a".bytes, now: Self.noon))
        let (upload, end) = (
            UploadID(initiated: Self.noon, nonce: 0), Example.now + .seconds(172_800)
        )
        #expect(rules.aborts(upload, of: "logs/old".bytes, now: end))
        #expect(!rules.aborts(upload, of: "logs/old".bytes, now: end + .seconds(-1)))
        #expect(!rules.aborts(upload, of: "logs/a".bytes, now: end))
    }

    @Test("The minimum size for transitions is stored with the rules (G21)")
    func transitionSize() throws {
        let name = "x-amz-transition-default-minimum-object-size"
        func shown(after value: String) throws -> String? {
            let request = try S3Request(
                method: "PUT", target: "/b?lifecycle", headers: [HTTPField(name, value)])
            let rules = try LifecycleRules(of: request, document: lifecycle.bytes)
            let found = LifecycleRules(stored: rules.stored(for: "b".bytes), of: "b".bytes)
            return found?.response.headers.first { $0.name == name }?.value
        }
        #expect(try shown(after: "") == "all_storage_classes_128K")
        #expect(try shown(after: "varies_by_storage_class") == "varies_by_storage_class")
        #expect(refusal { _ = try shown(after: "1") } == .invalidArgument)
    }

    @Test("A filter that could be misread is refused (G3)")
    func refusals() {
        let changes: [(String, String, S3Error.Code)] = [
            ("<Filter/>", "<Filter>logs/</Filter>", .malformedXML),
            ("<Filter/>", "<Filter><prefix>a</prefix></Filter>", .malformedXML),
            ("<Filter/>", "<Filter/><Prefix>a</Prefix>", .malformedXML),
            ("<Filter/>", "<Filter/><Filter><Prefix>a</Prefix></Filter>", .malformedXML),
            ("<Filter/>", "<Prefix><Key>a</Key></Prefix>", .malformedXML),
            ("<And>", "<Prefix>a</Prefix><And>", .malformedXML), ("Disabled", "No", .malformedXML),
            ("<Filter/>", "<Transition/>", .notImplemented), (">2<", ">0<", .invalidArgument),
            ("T00", "T01", .invalidArgument), ("<Filter/>", "<ID>rule-1</ID>", .invalidArgument),
            ("<Expiration><Days>1</Days></Expiration>", "", .invalidRequest),
        ]
        for (old, new, expected) in changes {
            let document = lifecycle.replacing(old, with: new).bytes
            #expect(refusal { _ = try LifecycleRules(document: document) } == expected, "\(new)")
        }
    }

    @Test("A damaged document is refused, or is stored as it was understood")
    func fuzz() throws {
        var random = SeededRandom(seed: 1)
        var accepted = 0
        let (sample, key) = (try object(), "logs/old".bytes)
        for _ in 0..<3_000 {
            guard let rules = try? LifecycleRules(document: random.damage(lifecycle.bytes)) else {
                continue
            }
            accepted += 1
            let stored = try LifecycleRules(document: rules.response.body)
            #expect(
                stored.response.body == rules.response.body && stored.prefixes == rules.prefixes)
            #expect(stored.header(for: sample, at: key) == rules.header(for: sample, at: key))
            #expect(rules.header(for: sample, at: key)?.isValid != false)
        }
        #expect(accepted > 50)
    }
}
