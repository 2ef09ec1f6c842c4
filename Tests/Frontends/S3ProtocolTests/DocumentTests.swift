// XML documents, dates and stored records, from valid and from damaged input.

import Base
import S3Protocol
import Testing

private let tagging = """
    <?xml version="1.0"?><Tagging xmlns="urn:x"><TagSet><Tag><Key>a&amp;b</Key>\
    <Value><![CDATA[<c>]]>&#xE9;</Value></Tag><Tag><Key>k</Key></Tag></TagSet></Tagging>
    """
private let rules = """
    <CORSConfiguration><CORSRule><AllowedOrigin>https://*.example</AllowedOrigin>\
    <AllowedMethod>GET</AllowedMethod><ExposeHeader>etag</ExposeHeader>\
    <MaxAgeSeconds>60</MaxAgeSeconds></CORSRule></CORSConfiguration>
    """
private let partList = """
    <CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"00"</ETag></Part>\
    <Part><PartNumber>2</PartNumber><ETag>11</ETag></Part></CompleteMultipartUpload>
    """

@Suite struct XMLTests {
    @Test("Text survives writing and reading, byte for byte")
    func text() throws {
        for text in ["<a>&amp;]]>", "\"\u{301}<\u{338}", " \r\n\t ", "e\u{301}\u{E9}", "\u{1F600}"]
        {
            let body = S3Response(document: "Root") { $0.add("Key", text) }.body
            #expect(try XMLElement(document: body, root: "Root").require("Key").text == text.bytes)
        }
    }

    @Test("A DOCTYPE, deep nesting and too many elements are refused")
    func bounds() {
        func repeated(_ text: String, _ count: Int) -> String {
            .init(repeating: text, count: count)
        }
        let documents = [
            "", "<b/>", "<a>", "<a/><a/>", "<a>&e;</a>", "<!DOCTYPE a><a/>",
            "<!DOCTYPE a [<!ENTITY e \"x\">]><a>&e;</a>", repeated("<a>", 9) + repeated("</a>", 9),
            "<a>\(repeated("<b/>", 65_536))</a>",
        ]
        for document in documents {
            let code = refusal { _ = try XMLElement(document: document.bytes, root: "a") }
            #expect(code == .malformedXML, "\(document.prefix(40))")
        }
    }

    @Test("An element that could ask for more than the gateway does is refused (G3)")
    func unknownElements() {
        let document = rules.replacing("<MaxAge", with: "<Deny>a</Deny><MaxAge").bytes
        #expect(refusal { _ = try CORSRules(document: document) } == .malformedXML)
    }

    @Test(
        "A damaged document is refused, or reads back as it was understood",
        arguments: 0..<3 as Range<UInt64>)
    func fuzz(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let origin = [HTTPField("origin", "https://a.example")]
        let request = try S3Request(method: "GET", target: "/b/k", headers: origin)
        var accepted = (tags: 0, rules: 0, parts: 0)
        for _ in 0..<2_000 {
            if let tags = try? TagSet(document: random.damage(tagging.bytes), limit: 10) {
                accepted.tags += 1
                #expect(try TagSet(document: tags.response.body, limit: 10) == tags)
            }
            if let rules = try? CORSRules(document: random.damage(rules.bytes)) {
                accepted.rules += 1
                let body = rules.response.body
                #expect(try CORSRules(document: body).response.body == body)
                #expect(rules.headers(for: request)?.allSatisfy(\.isValid) != false)
            }
            if let list = try? PartList(of: request, document: random.damage(partList.bytes)) {
                accepted.parts += 1
                let numbers = list.entries.map(\.number)
                #expect(!numbers.isEmpty && numbers == Set(numbers).sorted())
            }
        }
        #expect(min(accepted.tags, accepted.rules, accepted.parts) > 50)
    }
}

@Test("Base64 is accepted only in its canonical form")
func base64() {
    #expect("foob".bytes.base64 == "Zm9vYg==" && [UInt8](base64: "Zm9vYg==") == "foob".bytes)
    for text in ["QQ", "QR==", "QQ===", "QUJD=", "====", "Q Q==", "-_-_"] {
        #expect([UInt8](base64: text) == nil, "\(text)")
    }
}

@Suite struct DateTests {
    @Test("The spellings of clients are read, and times outside the calendar or UTC are refused")
    func spellings() {
        let valid = [
            "19941106T084937Z", "1994-11-06T08:49:37Z", "1994-11-06T08:49:37.123456789012Z",
            "Sun, 6 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:37 -0000",
        ]
        for text in valid { #expect(Timestamp(date: text)?.seconds == 784_111_777, "\(text)") }
        #expect(Timestamp(date: "9999-12-31T23:59:59Z")?.xmlDate == "2262-04-11T23:47:16.000Z")
        let invalid = [
            "19941106T994937Z", "19941106T084937Zx", "1994-02-31T08:49:37Z", "1994-1-1T1:1:1Z",
            "1994-11-06T08:49:37+01:00", "Sun, 06 Nov 1994 08:49:37 CET", "",
        ]
        for text in invalid { #expect(Timestamp(date: text) == nil, "\(text)") }
    }

    @Test("Each form of a date reads back, and damaged ones do not trap")
    func dates() {
        let leapDay = Timestamp(nanoseconds: 951_868_799_000_000_000)
        #expect(leapDay.httpDate == "Tue, 29 Feb 2000 23:59:59 GMT")
        #expect(leapDay.xmlDate == "2000-02-29T23:59:59.000Z")
        var random = SeededRandom(seed: 1)
        for _ in 0..<2_000 {
            let seconds = Int64(random.below(18_000_000_000)) - 9_000_000_000
            let time = Timestamp(nanoseconds: seconds * 1_000_000_000)
            for text in [time.httpDate, time.xmlDate, time.signatureDate] {
                #expect(Timestamp(date: text) == time, "\(text)")
                if let other = Timestamp(date: String(utf8: random.damage(text.bytes))) {
                    #expect(Timestamp(date: other.httpDate) == other)
                }
            }
        }
    }
}

@Suite struct StoredRecordTests {
    private func samples() throws -> [StoredRecord] {
        let headers = ["content-type": "text/plain", "x-amz-meta-a": "b", "x-amz-tagging": "k=v"]
        let request = try Example("POST", "/key", headers)
            .with("x-amz-checksum-algorithm", "CRC32").signed().verify().request
        let upload = try UploadRecord(of: request)
        let parts = [5, 5, 2].map { (size: UInt64) in
            let digests = ContentDigests(
                size: size, md5: ChecksumAlgorithm.md5.hash([]),
                checksum: ContentChecksum(.crc32, [1, 2, 3, 4]))
            return PartRecord(digests: digests, slot: 10)
        }
        var content = try PartList((1...3).map { .init(number: $0, etag: parts[0].etag) }).content(
            of: upload, parts: Dictionary(uniqueKeysWithValues: zip(1..., parts)), smallest: 5)
        content.upload = UploadID(initiated: Example.now, nonce: 7)
        return [.implicitDirectory, .bucket(location: "eu"), .upload(upload), .part(parts[0])]
            + [nil, ObjectContent(parts[0].digests), content].map {
                .object(ObjectRecord(metadata: upload.metadata, content: $0))
            }
    }

    @Test("A record reads back, but not with a byte more or less")
    func roundTrip() throws {
        for record in try samples() {
            let bytes = record.bytes
            #expect(StoredRecord(bytes) == record)
            #expect(StoredRecord(bytes + [0]) == nil)
            for end in bytes.indices { #expect(StoredRecord(Array(bytes[..<end])) == nil) }
        }
    }

    @Test("Whatever a mount writes into the attribute is absent, or safe to send (G6)")
    func fuzz() throws {
        var random = SeededRandom(seed: 1)
        var accepted = 0
        for sample in try samples() {
            for _ in 0..<2_000 {
                guard let record = StoredRecord(random.damage(sample.bytes)) else { continue }
                #expect(StoredRecord(record.bytes) == record)
                guard case .object(let object) = record else { continue }
                accepted += 1
                for field in object.metadata.headers {
                    #expect(
                        !(field.name + field.value).utf8.contains {
                            $0 == 0 || $0 == 10 || $0 == 13
                        })
                    #expect(
                        ObjectMetadata.standardHeaders.contains(field.name)
                            || field.name.after("x-amz-meta-") != nil)
                }
                guard let content = object.content, !content.partSizes.isEmpty else { continue }
                #expect(content.partSizes.reduce(0, +) == content.digests.size)
            }
        }
        #expect(accepted > 300)
    }
}
