// GetObject, HeadObject, GetObjectAttributes and ListObjectAnnotations.

import Base
import S3Protocol

extension ObjectContent {
    var checksumHeaders: [HTTPField] {
        guard let algorithm = digests.checksum?.algorithm, let checksumText else { return [] }
        return [
            HTTPField(algorithm.header, checksumText),
            HTTPField("x-amz-checksum-type", checksumType),
        ]
    }
}

extension S3Call {
    func getObject() throws -> Step {
        let (object, file) = try store.open(address)
        let (response, range) = try head(of: object)
        guard let file, !range.isEmpty else { return .respond(response) }
        return .download(response, file, range)
    }

    func headObject() throws -> Step {
        guard S3cmdDigest.isWanted(by: request), !store.isAnonymous else {
            return .respond(try head(of: try store.info(of: address)).response)
        }
        let (object, file) = try store.open(address)
        let response = try head(of: object).response
        guard object.content == nil, let file else { return .respond(response) }
        let digest = S3cmdDigest(of: object, file)
        return try .repeating {
            guard let header = try digest.advance() else { return nil }
            var complete = response
            complete.headers.append(header)
            return complete
        }
    }

    /// The response without its body, and the range of the object that the body has.
    private func head(of object: ObjectInfo) throws -> (response: S3Response, range: Range<UInt64>)
    {
        var response = S3Response(headers: [
            HTTPField("etag", object.quotedETag),
            HTTPField("last-modified", object.modified.httpDate),
        ])
        let stored = try storedHeaders(of: object)
        guard try Preconditions(of: request).allowRead(of: object) else {
            response.status = 304
            response.headers += stored.filter { ["cache-control", "expires"].contains($0.name) }
            return (response, 0..<0)
        }
        response.headers += stored + expiration(of: object)
        response.headers.append(HTTPField("accept-ranges", "bytes"))
        if case let count = object.metadata.tags.tags.count, count > 0, !store.isAnonymous {
            response.headers.append(HTTPField("x-amz-tagging-count", "\(count)"))
        }
        var range = try selectedRange(of: object)
        if let number = try request.number("partNumber") {
            range = try selectPart(number, of: object, &response.headers)
        } else if range == nil, wantsChecksum {
            response.headers += object.content?.checksumHeaders ?? []
        }
        if let range, !range.isEmpty {
            response.status = 206
            let text = "bytes \(range.lowerBound)-\(range.upperBound - 1)/\(object.size)"
            response.headers.append(HTTPField("content-range", text))
        }
        let sent = range ?? 0..<object.size
        response.headers.append(HTTPField("content-length", "\(sent.upperBound - sent.lowerBound)"))
        return (response, sent)
    }

    private var wantsChecksum: Bool { request["x-amz-checksum-mode"]?.uppercased() == "ENABLED" }

    private static var sandbox: String {
        "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads"
    }

    /// The object's own headers, with the overrides of the request.
    private func storedHeaders(of object: ObjectInfo) throws -> [HTTPField] {
        var headers = object.metadata(as: address.key).headers
        for parameter in request.query {
            guard let name = parameter.name.after("response-") else { continue }
            let field = HTTPField(name, String(utf8: parameter.value))
            guard ObjectMetadata.standardHeaders.contains(name), field.isValid else {
                throw S3Error(.invalidArgument, "A response- parameter is not a valid header.")
            }
            headers.removeAll { $0.name == name }
            headers.append(field)
        }
        if !headers.contains(where: { $0.name == "content-type" }) {
            headers.append(HTTPField("content-type", "application/octet-stream"))
        }
        // A browser must not take an upload for a page if its type says otherwise.
        if store.isAnonymous { headers.append(HTTPField("x-content-type-options", "nosniff")) }
        // The scripts of an uploaded page or SVG must not run in the gateway's origin.
        let type = headers.first { $0.name == "content-type" }?.value.lowercased() ?? ""
        if type.contains("html") || type.contains("xml") {
            headers.append(HTTPField("content-security-policy", Self.sandbox))
        }
        return headers
    }

    private func selectedRange(of object: ObjectInfo) throws -> Range<UInt64>? {
        guard let header = request["range"] else { return nil }
        guard request.parameter("partNumber") == nil else {
            throw S3Error(.invalidRequest, "A request cannot have both Range and partNumber.")
        }
        if let validator = request["if-range"], validator != object.quotedETag,
            Timestamp(date: validator)?.seconds != object.modified.seconds
        {
            return nil
        }
        return try ByteRange.parse(header, size: object.size)
    }

    private func selectPart(_ number: Int, of object: ObjectInfo, _ headers: inout [HTTPField])
        throws -> Range<UInt64>
    {
        let sizes = object.content?.partSizes ?? []
        guard (1...max(1, sizes.count)).contains(number) else {
            throw S3Error(.invalidPart, "The object has no part \(number).")
        }
        guard let content = object.content, !sizes.isEmpty else {
            if wantsChecksum { headers += object.content?.checksumHeaders ?? [] }
            return 0..<object.size
        }
        headers.append(HTTPField("x-amz-mp-parts-count", "\(sizes.count)"))
        if wantsChecksum, let checksum = content.checksum(ofPart: number - 1) {
            headers += [checksum.header, HTTPField("x-amz-checksum-type", content.checksumType)]
        }
        let start = sizes[..<(number - 1)].reduce(0, +)
        return start..<start + sizes[number - 1]
    }

    /// An object has none. AWS CLI 2 asks for them before it copies all properties of an object.
    func listAnnotations() throws -> S3Response {
        _ = try store.info(of: address)
        return S3Response(document: "ListObjectAnnotationsOutput") { xml in
            xml.element("Annotations") { _ in }
            xml.add("Bucket", bucket)
            xml.add("Key", address.key)
            xml.add("AnnotationCount", 0)
        }
    }

    func objectAttributes() throws -> S3Response {
        let wanted = (request["x-amz-object-attributes"] ?? "").items(separatedBy: ",")
        let known = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]
        guard !wanted.isEmpty, wanted.allSatisfy(known.contains) else {
            throw S3Error(
                .invalidArgument,
                "x-amz-object-attributes must list some of \(known.joined(separator: ", ")).")
        }
        let page = PartPage(
            marker: try request.number(header: "x-amz-part-number-marker").map {
                Int(clamping: $0)
            },
            limit: try request.number(header: "x-amz-max-parts").map { Int(clamping: $0) })
        let object = try store.info(of: address)
        guard try Preconditions(of: request).allowRead(of: object) else {
            return S3Response(status: 304)
        }
        var response = S3Response(document: "GetObjectAttributesResponse") { xml in
            if wanted.contains("ETag") { xml.add("ETag", object.etag) }
            if wanted.contains("Checksum"), let content = object.content,
                let checksum = content.digests.checksum
            {
                xml.element("Checksum") { xml in
                    xml.add(checksum.algorithm.element, content.checksumText)
                    xml.add("ChecksumType", content.checksumType)
                }
            }
            if wanted.contains("ObjectParts"), let content = object.content,
                !content.partSizes.isEmpty
            {
                xml.element("ObjectParts") { xml in
                    xml.add("PartsCount", content.partSizes.count)
                    page.write(Array(1...content.partSizes.count), to: &xml) { number, xml in
                        xml.add("Size", content.partSizes[number - 1])
                        xml.add(content.checksum(ofPart: number - 1))
                    }
                }
            }
            if wanted.contains("StorageClass") { xml.add("StorageClass", "STANDARD") }
            if wanted.contains("ObjectSize") { xml.add("ObjectSize", object.size) }
        }
        response.headers.append(HTTPField("last-modified", object.modified.httpDate))
        return response
    }
}

/// One page of the parts of an upload or an object.
struct PartPage {
    private let marker: Int
    private let limit: Int

    init(marker: Int?, limit: Int?) {
        (self.marker, self.limit) = (marker ?? 0, min(limit ?? S3Limits.page, S3Limits.page))
    }

    /// `numbers` are in ascending order.
    func write(_ numbers: [Int], to xml: inout XMLWriter, _ part: (Int, inout XMLWriter) -> Void) {
        let rest = numbers.drop { $0 <= marker }
        xml.add("PartNumberMarker", marker)
        xml.add("NextPartNumberMarker", rest.prefix(limit).last ?? marker)
        xml.add("MaxParts", limit)
        xml.add("IsTruncated", limit > 0 && rest.count > limit)
        for number in rest.prefix(limit) {
            xml.element("Part") { xml in
                xml.add("PartNumber", number)
                part(number, &xml)
            }
        }
    }
}
