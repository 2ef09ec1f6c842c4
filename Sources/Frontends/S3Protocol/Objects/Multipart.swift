// The records of a multipart upload, and the rules by which its parts become an object.

package import Base

/// The name of an upload's directory. Names sort by the time of initiation.
package struct UploadID: Hashable, Sendable {
    package let initiated: Timestamp
    package let nonce: UInt64

    package init(initiated: Timestamp, nonce: UInt64) {
        (self.initiated, self.nonce) = (initiated, nonce)
    }

    package init?(name: [UInt8]) {
        guard name.count == 32, let time = UInt64(String(utf8: name[..<16]), radix: 16),
            let nonce = UInt64(String(utf8: name[16...]), radix: 16)
        else { return nil }
        self.init(initiated: Timestamp(nanoseconds: Int64(bitPattern: time)), nonce: nonce)
        guard self.name == name else { return nil }
    }

    package var name: [UInt8] {
        [UInt64(bitPattern: initiated.nanoseconds), nonce].flatMap { number in
            withUnsafeBytes(of: number.bigEndian) { Array($0) }.hexadecimal.utf8
        }
    }

    package func hasExpired(at now: Timestamp) -> Bool { initiated + S3Limits.uploadLifetime < now }
}

extension S3Error {
    package static let noSuchUpload = S3Error(
        .noSuchUpload, "The upload does not exist. It was completed or aborted, or has expired.")
}

package struct UploadRecord: Hashable, Sendable {
    package var key: [UInt8]
    package var metadata: ObjectMetadata
    package var algorithm: ChecksumAlgorithm?
    package var isComposite: Bool

    package init(
        key: [UInt8], metadata: ObjectMetadata = ObjectMetadata(),
        algorithm: ChecksumAlgorithm? = nil, isComposite: Bool = false
    ) {
        (self.key, self.metadata) = (key, metadata)
        (self.algorithm, self.isComposite) = (algorithm, isComposite)
    }

    package init(of request: S3Request) throws(S3Error) {
        let algorithm = try ChecksumAlgorithm.named(by: "x-amz-checksum-algorithm", of: request)
        self.init(
            key: request.address.key, metadata: try ObjectMetadata(of: request),
            algorithm: algorithm,
            isComposite: try Self.isComposite(request["x-amz-checksum-type"], algorithm))
    }

    fileprivate static func isComposite(_ type: String?, _ algorithm: ChecksumAlgorithm?)
        throws(S3Error) -> Bool
    {
        let canCompose = algorithm != nil && algorithm != .crc64nvme
        switch type?.uppercased() {
        case nil: return canCompose
        case "COMPOSITE" where canCompose: return true
        case "FULL_OBJECT" where algorithm?.polynomial != nil: return false
        default:
            throw S3Error(
                .invalidRequest,
                "x-amz-checksum-type can be FULL_OBJECT for a CRC, and COMPOSITE for every "
                    + "algorithm but CRC64NVME.")
        }
    }
}

package struct PartRecord: Hashable, Sendable {
    package var digests: ContentDigests
    /// The offset of the part in the upload's data file; nil if the part's own file has it.
    package var slot: UInt64?

    package init(digests: ContentDigests, slot: UInt64?) {
        (self.digests, self.slot) = (digests, slot)
    }
    package var etag: String { digests.md5.hexadecimal }
}

/// The request of CompleteMultipartUpload.
package struct PartList: Sendable {
    package struct Entry: Sendable {
        package var number: Int
        var etag: String
        var checksums: [(algorithm: ChecksumAlgorithm, value: String)] = []

        package init(number: Int, etag: String) { (self.number, self.etag) = (number, etag) }
    }
    /// In ascending order.
    package private(set) var entries: [Entry]
    private var checksum: (algorithm: ChecksumAlgorithm, value: String)?
    private var checksumType: String?
    private var size: UInt64?

    package init(_ entries: [Entry]) { self.entries = entries }

    package init(of request: S3Request, document: [UInt8]) throws(S3Error) {
        let root = try XMLElement(document: document, root: "CompleteMultipartUpload")
        try root.allow("Part")
        _ = try root.require("Part")
        entries = []
        for part in root.children {
            var entry = Entry(
                number: Int(clamping: try part.require("PartNumber").number()),
                etag: Preconditions.unquoted(try part.require("ETag").string))
            entry.checksums = part.children.compactMap { child in
                let algorithm = child.name.after("Checksum").flatMap(ChecksumAlgorithm.init(name:))
                return child.text.isEmpty ? nil : algorithm.map { ($0, child.string) }
            }
            // A client that has sent a part twice may list it twice. The later entry counts.
            if entries.last?.number == entry.number { entries.removeLast() }
            guard entries.last?.number ?? -1 < entry.number else {
                throw S3Error(.invalidPartOrder, "The parts must be listed in ascending order.")
            }
            entries.append(entry)
        }
        checksum = try request.checksum()
        checksumType = request["x-amz-checksum-type"]
        size = try request.number(header: "x-amz-mp-object-size")
    }

    /// The ETag of the object that this list makes; nil if an entry has no valid ETag.
    package var etag: String? {
        let hashes = entries.compactMap { [UInt8](hexadecimal: $0.etag) }
        guard hashes.count == entries.count else { return nil }
        return ChecksumAlgorithm.md5.hash(Array(hashes.joined())).hexadecimal + "-\(entries.count)"
    }

    /// Checks the list against the uploaded parts, and returns the digests of the object.
    package func content(of upload: UploadRecord, parts: [Int: PartRecord], smallest: UInt64)
        throws(S3Error) -> ObjectContent
    {
        let listed = try entries.map { (entry) throws(S3Error) in
            guard let part = parts[entry.number], part.etag == entry.etag.lowercased(),
                entry.checksums.allSatisfy({
                    part.digests.checksum?.header == HTTPField($0.header, $1)
                })
            else {
                throw S3Error(
                    .invalidPart,
                    "Part \(entry.number) was not uploaded, or has another ETag or checksum.")
            }
            return part.digests
        }
        guard listed.dropLast().allSatisfy({ $0.size >= smallest }) else {
            throw S3Error(.entityTooSmall, "Every part but the last must have at least 5 MiB.")
        }
        var content = ObjectContent(
            ContentDigests(
                size: listed.reduce(0) { $0 + $1.size },
                md5: ChecksumAlgorithm.md5.hash(listed.flatMap(\.md5))))
        content.partSizes = listed.map(\.size)
        guard size ?? content.digests.size == content.digests.size else {
            throw S3Error(.invalidRequest, "The parts do not add up to x-amz-mp-object-size.")
        }
        try addChecksum(to: &content, of: listed, upload)
        return content
    }

    private func addChecksum(
        to content: inout ObjectContent, of parts: [ContentDigests], _ upload: UploadRecord
    ) throws(S3Error) {
        guard let algorithm = upload.algorithm ?? checksum?.algorithm else { return }
        let values = parts.compactMap { $0.checksum?.algorithm == algorithm ? $0.checksum : nil }
            .map(\.value)
        guard values.count == parts.count, checksum?.algorithm ?? algorithm == algorithm else {
            throw S3Error(
                .invalidRequest, "The upload, its parts and the object need one kind of checksum.")
        }
        content.isComposite = upload.isComposite
        if checksumType != nil || upload.algorithm == nil {
            content.isComposite = try UploadRecord.isComposite(checksumType, algorithm)
        }
        guard upload.algorithm == nil || content.isComposite == upload.isComposite else {
            throw S3Error(.badDigest, "x-amz-checksum-type differs from that of the upload.")
        }
        let joined = Array(values.joined())
        let whole = content.isComposite ? nil : Array(zip(values, parts.map(\.size)))
        let value = whole.flatMap { algorithm.combine($0) } ?? algorithm.hash(joined)
        content.digests.checksum = ContentChecksum(algorithm, value)
        if joined.count <= ObjectContent.partChecksumLimit { content.partChecksums = joined }
        if let claimed = checksum?.value, claimed != content.checksumText, claimed != value.base64 {
            throw S3Error(.badDigest, "The parts do not match \(algorithm.header).")
        }
    }

    /// Whether the upload's data file can become the object. Each listed slot must be at its final
    /// offset. No copied part may overwrite a recorded slot, because the upload stays open if its
    /// completion fails (G10).
    package func fitsInPlace(_ parts: [Int: PartRecord]) -> Bool {
        let slots = parts.values
            .compactMap { part in part.slot.map { $0..<$0 + part.digests.size } }
            .sorted { $0.lowerBound < $1.lowerBound }
        var offset: UInt64 = 0
        for entry in entries {
            guard let part = parts[entry.number] else { return false }
            let range = offset..<offset + part.digests.size
            offset = range.upperBound
            let next = slots.sortedIndex { $0.upperBound <= range.lowerBound }
            let isFree = next == slots.count || !slots[next].overlaps(range)
            guard part.slot.map({ $0 == range.lowerBound }) ?? isFree else { return false }
        }
        return true
    }
}
