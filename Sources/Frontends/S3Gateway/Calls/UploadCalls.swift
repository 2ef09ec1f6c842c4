// The operations of multipart uploads.

import Base
import Platform
import S3Protocol

extension XMLWriter {
    mutating func addFacts(of upload: UploadRecord, owner: UInt32) {
        add("Initiator", user: owner)
        add("Owner", user: owner)
        add("StorageClass", "STANDARD")
        guard let algorithm = upload.algorithm else { return }
        add("ChecksumAlgorithm", algorithm.name)
        add("ChecksumType", upload.checksumType)
    }
}

extension UploadRecord {
    fileprivate var checksumType: String { isComposite ? "COMPOSITE" : "FULL_OBJECT" }
}

extension S3Call {
    /// How long a part waits for part 1 to fix the stride, and how often it looks.
    private static let strideWait = (total: Interval.seconds(1), pause: Interval.milliseconds(25))

    private var uploadID: UploadID? { request.parameter("uploadId").flatMap(UploadID.init(name:)) }

    private func addNames(to xml: inout XMLWriter) {
        xml.add("Bucket", bucket)
        xml.add("Key", address.key)
    }

    func createUpload() throws -> S3Response {
        let record = try UploadRecord(of: request)
        let id = try store.createUpload(record, in: bucket)
        var response = S3Response(document: "InitiateMultipartUploadResult") { xml in
            addNames(to: &xml)
            xml.add("UploadId", id.name)
        }
        if let algorithm = record.algorithm {
            response.headers += [
                HTTPField("x-amz-checksum-algorithm", algorithm.name),
                HTTPField("x-amz-checksum-type", record.checksumType),
            ]
        }
        return response
    }

    private func withPart(
        length: UInt64?, since start: Instant = BootClock.now(),
        _ body: @escaping (PartWriter) throws -> Step
    ) throws -> Step {
        let writer = try PartWriter(
            number: try request.number("partNumber") ?? 0, length: length, of: uploadID, address,
            waits: BootClock.now() - start < Self.strideWait.total, in: store)
        if let writer { return try body(writer) }
        return .resume(after: Self.strideWait.pause) {
            try withPart(length: length, since: start, body)
        }
    }

    func uploadPart(length: UInt64?) throws -> Step {
        try withPart(length: length) { writer in
            .upload(writer, algorithm: writer.algorithm) { digests in
                let etag = HTTPField("etag", "\"\(try writer.finish(digests).etag)\"")
                return S3Response(headers: [etag] + (digests.checksum.map { [$0.header] } ?? []))
            }
        }
    }

    func copyPart() throws -> Step {
        let source = try openSource()
        let object = source.info
        let range =
            try request["x-amz-copy-source-range"].map {
                try ByteRange.parse(copied: $0, size: object.size)
            } ?? 0..<object.size
        let length = range.upperBound - range.lowerBound
        guard length <= S3Limits.content else {
            throw S3Error(.entityTooLarge, "A part is limited to 5 GiB; copy smaller ranges.")
        }
        return try withPart(length: length) { writer in
            try writer.close(like: source)
            let copy = PartCopy(of: source.file.map { ReadCursor($0, range) }, to: writer)
            return try .repeating {
                guard let part = try copy.advance() else { return nil }
                return S3Response(document: "CopyPartResult") { xml in
                    xml.add("ETag", "\"\(part.etag)\"")
                    xml.add("LastModified", WallClock.now().xmlDate)
                    xml.add(part.digests.checksum)
                }
            }
        }
    }

    func completeUpload(_ document: [UInt8]) throws -> Step {
        let completion = UploadCompletion(
            of: uploadID, address, parts: try PartList(of: request, document: document),
            if: try Preconditions(of: request), in: store)
        return try .repeating {
            guard let object = try completion.advance() else { return nil }
            return S3Response(document: "CompleteMultipartUploadResult") { xml in
                xml.add("Location", request.url)
                addNames(to: &xml)
                xml.add("ETag", object.quotedETag)
                xml.addChecksum(of: object.content)
            }
        }
    }

    func abortUpload() throws -> S3Response {
        try store.abortUpload(uploadID, of: address)
        return .noContent
    }

    func listParts() throws -> S3Response {
        let page = PartPage(
            marker: try request.number("part-number-marker"), limit: try request.number("max-parts")
        )
        let upload = try Upload(uploadID, of: address, in: store)
        let parts = try upload.parts()
        return S3Response(document: "ListPartsResult") { xml in
            addNames(to: &xml)
            xml.add("UploadId", upload.id.name)
            xml.addFacts(of: upload.record, owner: upload.directory.user)
            page.write(parts.keys.sorted(), to: &xml) { number, xml in
                guard let part = parts[number] else { return }
                xml.add("LastModified", part.attributes.modified.xmlDate)
                xml.add("ETag", "\"\(part.record.etag)\"")
                xml.add("Size", part.record.digests.size)
                xml.add(part.record.digests.checksum)
            }
        }
    }
}

/// UploadPartCopy. The data passes through the gateway, because the part needs its MD5.
private final class PartCopy {
    private let writer: PartWriter
    private var source: ReadCursor?
    private var digester: ContentDigester

    init(of source: ReadCursor?, to writer: PartWriter) {
        (self.source, self.writer) = (source, writer)
        digester = ContentDigester(writer.algorithm)
    }

    /// Copies one piece. Returns the part's record after the last one.
    func advance() throws -> PartRecord? {
        try source?.readPiece { bytes in
            digester.update(bytes)
            try writer.write(bytes)
        }
        guard source?.rest.isEmpty ?? true else { return nil }
        try source?.file.requireUnchanged()
        return try writer.finish(digester.finish())
    }
}
