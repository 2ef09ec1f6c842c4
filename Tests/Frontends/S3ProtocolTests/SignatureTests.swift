// Signatures against the examples of the Amazon S3 API reference, and the routing behind them.

import Base
import S3Protocol
import Testing

private let versionFourURL = Example(
    "GET",
    "/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524"
        + "%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400"
        + "&X-Amz-SignedHeaders=host"
        + "&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404")

private let versionTwoURL = {
    var example = Example(
        "GET",
        "/photos/puppy.jpg?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Expires=1175139620"
            + "&Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D",
        ["host": "johnsmith.s3.amazonaws.com"])
    example.now = Timestamp(nanoseconds: 1_175_139_000_000_000_000)
    return example
}()

private let published = [
    Example("GET", "/test.txt", ["range": "bytes=0-9"])
        .signed(known: "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"),
    Example("GET", "/?lifecycle")
        .signed(known: "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
    Example("GET", "/?max-keys=2&prefix=J")
        .signed(known: "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"),
    Example(
        "PUT", "/test$file.text",
        [
            "date": "Fri, 24 May 2013 00:00:00 GMT", "x-amz-storage-class": "REDUCED_REDUNDANCY",
            "x-amz-content-sha256": Example.hash("Welcome to Amazon S3.".bytes),
        ]
    ).signed(known: "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"),
    versionFourURL, versionTwoURL,
]

@Suite struct SignatureTests {
    @Test("The published examples verify, but not with another method, path or host")
    func examples() throws {
        for example in published {
            _ = try example.verify()
            var (method, path) = (example, example)
            method.method = "DELETE"
            path.target = "/x" + example.target.dropFirst()
            for changed in [method, path, example.with("host", "other.s3.amazonaws.com")] {
                #expect(refusal { _ = try changed.verify() } == .signatureMismatch)
            }
        }
    }

    @Test("An x-amz- header that is not signed is refused (G2)")
    func unsignedHeaders() {
        for example in published {
            for name in ["x-amz-copy-source", "x-amz-meta-a", "x-amz-trailer"] {
                let code = refusal { _ = try example.with(name, "bucket/key").verify() }
                #expect(code == .accessDenied || code == .signatureMismatch, "\(example.target)")
            }
            var longer = example
            longer.target += (example.target.contains("?") ? "&" : "?") + "x-amz-copy-source=b/k"
            #expect(refusal { _ = try longer.verify() } == .signatureMismatch)
        }
    }

    @Test("A URL of version 2 cannot be turned to a setting of its bucket")
    func unsignedSettings() {
        for name in ["policy", "publicAccessBlock", "ownershipControls"] {
            var longer = versionTwoURL
            longer.target += "&" + name
            #expect(refusal { _ = try longer.verify() } == .signatureMismatch, "\(name)")
        }
    }

    @Test("A header is valid for 15 minutes either way, and a URL until it expires")
    func times() {
        let cases: [(Example, Int64, S3Error.Code?)] = [
            (published[0], 900, nil), (published[0], 901, .timeTooSkewed),
            (published[0], -900, nil), (published[0], -901, .timeTooSkewed),
            (versionFourURL, 86_399, nil), (versionFourURL, 86_400, .accessDenied),
            (versionFourURL, -901, .accessDenied), (versionTwoURL, 619, nil),
            (versionTwoURL, 620, .accessDenied), (versionTwoURL, -8 * 86_400, .accessDenied),
        ]
        for (var example, seconds, expected) in cases {
            example.now = example.now + .seconds(seconds)
            #expect(refusal { _ = try example.verify() } == expected, "\(seconds)")
        }
    }

    @Test(
        "A damaged request is refused, or still has its address and operation",
        arguments: 0..<4 as Range<UInt64>)
    func fuzz(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var codes: Set<S3Error.Code?> = []
        for example in published {
            let original = try example.verify()
            for _ in 0..<300 {
                var damaged = example
                let names = example.headers.keys.sorted()
                if random.chance(1, of: 2) {
                    damaged.target = String(utf8: random.damage(example.target.bytes))
                } else {
                    let name = names[random.below(names.count)]
                    damaged.headers[name] = String(
                        utf8: random.damage(example.headers[name]!.bytes))
                }
                let code = refusal {
                    let signed = try damaged.verify()
                    #expect(signed.request.address == original.request.address, "\(damaged)")
                    let operation = try S3Operation(signed)
                    #expect(operation == (try? S3Operation(original)), "\(damaged)")
                }
                codes.insert(code)
            }
        }
        #expect(codes.isSuperset(of: [nil, .signatureMismatch, .invalidURI, .accessDenied]))
    }
}

@Suite struct RoutingTests {
    private func route(_ method: String, _ target: String, _ headers: [String: String] = [:]) throws
        -> S3Operation
    {
        try S3Operation(try Example(method, target, headers).signed().verify())
    }

    @Test("A header that promises something is refused where the operation would ignore it (G3)")
    func headers() throws {
        let everywhere = [
            "x-amz-server-side-encryption": "AES256", "x-amz-object-lock-mode": "COMPLIANCE",
            "x-amz-acl": "public-read", "x-amz-storage-class": "GLACIER",
            "x-amz-write-offset-bytes": "3", "x-amz-if-of-the-future": "1",
            "x-amz-checksum-of-the-future": "1", "x-amz-grant-read": "id=1", "x-amz-mfa": "1",
            "content-range": "bytes 0-1/5", "if-unmodified-since": "Fri, 24 May 2013 00:00:00 GMT",
        ]
        for (method, target) in [("PUT", "/a"), ("POST", "/a?uploads="), ("DELETE", "/a")] {
            _ = try route(
                method, target,
                ["x-amz-of-the-future": "1", "x-amz-object-annotation-directive": "EXCLUDE"])
            for (name, value) in everywhere {
                #expect(refusal { _ = try route(method, target, [name: value]) } == .notImplemented)
            }
        }
        #expect(
            try route("PUT", "/a", ["if-none-match": "*", "x-amz-acl": "private"]) == .putObject)
        for (method, target) in [("DELETE", "/a"), ("PUT", "/a?tagging=")] {
            let code = refusal { _ = try route(method, target, ["if-none-match": "*"]) }
            #expect(code == .notImplemented)
        }
    }

    @Test("An unknown subresource does not become the plain operation (G3)")
    func parameters() throws {
        for target in ["/a?retention=", "/a?renameObject=x", "/?analytics=", "/a?versionId=7"] {
            for method in ["PUT", "DELETE"] {
                #expect(refusal { _ = try route(method, target) } == .notImplemented, "\(target)")
            }
        }
        #expect(refusal { _ = try route("PUT", "/a?partNumber=1") } == .invalidArgument)
        #expect(try route("GET", "/a?nocache=17&versionId=null") == .getObject)
        #expect(try route("PUT", "/a?x-id=PutObject") == .putObject)
    }

    @Test("A lenient gateway accepts what has no effect, but no other promise")
    func lenient() throws {
        var put = Example("PUT", "///a", ["x-amz-acl": "public-read", "x-amz-storage-class": "X"])
        put.isLenient = true
        let signed = try put.signed().verify()
        #expect(try S3Operation(signed) == .putObject && signed.request.address.key == "a".bytes)
        let encrypted = try put.with("x-amz-server-side-encryption", "AES256").signed().verify()
        #expect(refusal { _ = try S3Operation(encrypted) } == .notImplemented)
        // This must not become DeleteBucket.
        (put.method, put.target) = ("DELETE", "//")
        #expect(try S3Operation(try put.signed().verify()) == .deleteObject)
    }

    @Test("In the source of a copy, a plus sign is a space")
    func copySource() throws {
        let copy = Example("PUT", "/a", ["x-amz-copy-source": "/b/a+b%2Bc"]).signed()
        #expect(try copy.verify().request.copySource().key == "a b+c".bytes)
    }

    @Test("A target can be a whole URL, but only of the signed host")
    func absoluteTarget() throws {
        func address(_ target: String) throws -> ObjectAddress {
            try S3Request(method: "GET", target: target, headers: [HTTPField("host", "h:9")])
                .address
        }
        #expect(try address("HTTP://H:9/b/k?x=http://y/") == address("/b/k"))
        #expect(try address("https://h:9") == address("/"))
        for target in ["http://other:9/b/k", "ftp://h:9/b/k", "h:9", "*", "http:/h:9/b"] {
            #expect(refusal { _ = try address(target) } == .invalidURI, "\(target)")
        }
    }

    @Test("A path is decoded once, and no component can leave the bucket (G5)")
    func paths() throws {
        func names(_ target: String) throws -> [[UInt8]] {
            try ObjectPath(try S3Request(method: "GET", target: target, headers: []).address).names
        }
        #expect(try names("/b/%252E%252E/a+b%2Fc") == ["%2E%2E", "a+b", "c"].map(\.bytes))
        #expect(try names("/b/a/%CC%81") == ["a", "\u{301}"].map(\.bytes))
        for key in ["..", "%2e%2E/a", "a%2F..%2Fb", "a//b", "/a", ".", "%00", ".martlet-uploads"] {
            #expect(refusal { _ = try names("/b/" + key) } == .invalidArgument, "\(key)")
        }
        #expect(refusal { _ = try names("/%2E%2E/a") } == .noSuchBucket)
        for key in ["%", "%4", "%zz", "%FF", "%C0%AE"] {
            #expect(refusal { _ = try names("/b/" + key) } == .invalidURI, "\(key)")
        }
    }
}
