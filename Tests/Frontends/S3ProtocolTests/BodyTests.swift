// Checksums, and each framing of a body split, truncated and damaged at every byte (G4).

import Base
import S3Protocol
import Testing

private let signedForm = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
private let forms = [signedForm, signedForm + "-TRAILER", "STREAMING-UNSIGNED-PAYLOAD-TRAILER"]

/// A PUT of `chunks` in one form of aws-chunked. A trailer has the CRC32C of `summed`.
private struct ChunkedPut {
    let request: Example
    var body: [UInt8] = []
    /// Of the request, each chunk and the trailer.
    var signatures: [String]

    init(_ form: String, _ chunks: [[UInt8]], summed: [UInt8]? = nil, more: [String: String] = [:])
    {
        let (isSigned, hasTrailer) = (form.hasPrefix(signedForm), form.hasSuffix("TRAILER"))
        let content = Array(chunks.joined())
        let headers = [
            "x-amz-content-sha256": form, "content-encoding": "aws-chunked",
            "x-amz-decoded-content-length": "\(content.count)",
        ]
        request = Example("PUT", "/examplebucket/chunkObject.txt", headers.merging(more) { $1 })
            .with("host", "s3.amazonaws.com")
            .with("x-amz-trailer", hasTrailer ? "x-amz-checksum-crc32c" : nil).signed()
            .with("transfer-encoding", "chunked")
        signatures = [String(request.headers["authorization"]!.suffix(64))]
        for chunk in chunks + [[]] {
            signatures.append(
                Example.signature(
                    "-PAYLOAD", signatures.last!, Example.emptyHash, Example.hash(chunk)))
            let suffix = isSigned ? ";chunk-signature=\(signatures.last!)" : ""
            body += "\(String(chunk.count, radix: 16))\(suffix)\r\n".utf8
            if !chunk.isEmpty { body += chunk + "\r\n".utf8 }
        }
        let trailer =
            "x-amz-checksum-crc32c:" + ChecksumAlgorithm.crc32c.hash(summed ?? content).base64
        if hasTrailer { body += "\(trailer)\r\n".utf8 }
        if hasTrailer, isSigned {
            signatures.append(
                Example.signature("-TRAILER", signatures.last!, Example.hash("\(trailer)\n".bytes)))
            body += "x-amz-trailer-signature:\(signatures.last!)\r\n".utf8
        }
        body += "\r\n".utf8
    }

    var plan: BodyPlan { get throws { try BodyPlan(try request.verify(), for: .putObject) } }
}

@Suite struct ChecksumTests {
    @Test("Each algorithm has its check value, however the input is split")
    func vectors() {
        let expected: [ChecksumAlgorithm: String] = [
            .crc32: "cbf43926", .crc32c: "e3069283", .crc64nvme: "ae8b14860a799888",
            .md5: "25f9e794323b453885f5181f1b624d0b",
            .sha1: "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
            .sha256: "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225",
            .sha512: "d9e6762dd1c8eaf6d61b3c6192fc408d4d6d5f1176d0c29169bc24e71c3f274a"
                + "d27fcd5811b313d681f7e55ec02d73d499c95455b6b5bb503acf574fba8ffe85",
            .xxhash64: "8cb841db40e6ae83", .xxhash3: "72dcb18b67a17dff",
            .xxhash128: "33119477ede5dcd5e9716427681d5860",
        ]
        var random = SeededRandom(seed: 1)
        let data = random.noise(2_100)
        for algorithm in ChecksumAlgorithm.allCases {
            #expect(algorithm.hash("123456789".bytes).hexadecimal == expected[algorithm])
            for split in stride(from: 0, through: data.count, by: 75) {
                var hasher = ContentHasher(algorithm)
                for piece in [data[..<split], data[split...]] {
                    piece.withUnsafeBytes { hasher.update($0) }
                }
                let value = hasher.finish()
                #expect(value == algorithm.hash(data), "\(algorithm) at \(split)")
            }
        }
    }

    @Test("The CRCs of parts combine to the CRC of the whole")
    func combination() {
        var random = SeededRandom(seed: 2)
        let parts = [1, 0, 70_001, 8, 8, 255, 0].map { random.noise($0) }
        for algorithm in ChecksumAlgorithm.allCases {
            let combined = algorithm.combine(parts.map { (algorithm.hash($0), UInt64($0.count)) })
            let isCRC = algorithm.name.hasPrefix("CRC")
            #expect(combined == (isCRC ? algorithm.hash(Array(parts.joined())) : nil))
        }
    }
}

@Suite struct BodyTests {
    private let chunks = ["a".bytes, "0\r\n\r\nlooks like the end".bytes, "\r\n".bytes]
    private var content: [UInt8] { Array(chunks.joined()) }

    @Test("The published examples of signed chunks and of a signed trailer decode")
    func published() throws {
        let chunks = [65_536, 1_024].map { [UInt8](repeating: UInt8(ascii: "a"), count: $0) }
        let more = ["x-amz-storage-class": "REDUCED_REDUNDANCY"]
        let plain = ChunkedPut(
            forms[0], chunks, more: more.merging(["content-length": "66824"]) { $1 })
        let trailed = ChunkedPut(forms[1], chunks, more: more)
        // Each signature depends on all before it.
        #expect(
            [plain.signatures.last, trailed.signatures.last] == [
                "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
                "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435",
            ])
        for put in [plain, trailed] {
            #expect(try put.request.content(of: [put.body[...]]) == Array(chunks.joined()))
        }
    }

    @Test("A body decodes wherever it is split, and fails wherever it ends", arguments: forms)
    func everyByte(form: String) throws {
        let put = ChunkedPut(form, chunks)
        let (body, plan) = (put.body, try put.plan)
        #expect(try decode(body.indices.map { body[$0...$0] }, by: plan) == content)
        for end in body.indices {
            #expect(try decode([body[..<end], body[end...]], by: plan) == content)
            #expect(refusal { _ = try decode([body[..<end]], by: plan) } != nil, "ends at \(end)")
        }
        #expect(refusal { _ = try decode([body[...], body[...]], by: plan) } != nil)
    }

    @Test("No byte of a body can change unnoticed", arguments: forms)
    func everyChange(form: String) throws {
        let put = ChunkedPut(form, chunks)
        let plan = try put.plan
        for position in put.body.indices {
            var body = put.body
            body[position] ^= 1
            #expect(refusal { _ = try decode([body[...]], by: plan) } != nil, "byte \(position)")
        }
    }

    @Test("A damaged body is refused, or has the right content", arguments: forms)
    func fuzz(form: String) throws {
        var random = SeededRandom(seed: 3)
        let put = ChunkedPut(form, chunks)
        let plan = try put.plan
        for _ in 0..<3_000 {
            let body = random.damage(put.body)
            let split = random.below(body.count + 1)
            if let decoded = try? decode([body[..<split], body[split...]], by: plan) {
                #expect(decoded == content, "\(String(utf8: body).debugDescription)")
            }
        }
    }

    @Test("A correctly signed body is refused if its length or its trailer is wrong")
    func declarations() {
        for form in forms {
            for length in [content.count - 1, content.count + 1] {
                let put = ChunkedPut(
                    form, chunks, more: ["x-amz-decoded-content-length": "\(length)"])
                let code = refusal { _ = try put.request.content(of: [put.body[...]]) }
                #expect(code == .incompleteBody)
            }
        }
        for form in forms.dropFirst() {
            let put = ChunkedPut(form, chunks, summed: [1])
            #expect(refusal { _ = try put.request.content(of: [put.body[...]]) } == .badDigest)
        }
        let bare = ChunkedPut(forms[2], []).request
        #expect(refusal { _ = try bare.content(of: ["0\r\n\r\n".bytes[...]]) } == .malformedTrailer)
    }

    @Test("A plain body must match each digest in the headers")
    func digests() throws {
        func check(_ name: String, _ digest: ([UInt8]) -> String, _ code: S3Error.Code) throws {
            let put = Example("PUT", "/a", ["x-amz-content-sha256": "UNSIGNED-PAYLOAD"])
                .with("content-length", "\(content.count)").with(name, digest(content)).signed()
            #expect(try put.content(of: [content[...]]) == content)
            #expect(refusal { _ = try put.content(of: [ArraySlice(content.reversed())]) } == code)
            #expect(refusal { _ = try put.content(of: [content.dropLast()]) } == .incompleteBody)
        }
        try check("x-amz-content-sha256", Example.hash, .contentHashMismatch)
        try check("content-md5", { ChecksumAlgorithm.md5.hash($0).base64 }, .badDigest)
        for algorithm in ChecksumAlgorithm.allCases {
            try check(algorithm.header, { algorithm.hash($0).base64 }, .badDigest)
        }
    }

    @Test("A checksum in a URL counts, unless it is an SDK's checksum of no content")
    func checksumsInURLs() throws {
        func put(_ checksum: String) -> Example {
            Example("PUT", "/a?x-amz-checksum-crc32=\(checksum)%3D%3D")
                .with("x-amz-content-sha256", "UNSIGNED-PAYLOAD").with("content-length", "1")
                .signed()
        }
        #expect(try put("AAAAAA").content(of: [[1]]) == [1])
        #expect(refusal { _ = try put("AAAAAQ").content(of: [[1]]) } == .badDigest)
    }
}
