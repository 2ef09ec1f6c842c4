// What the gateway stores in the extended attribute of a file or directory. FORMATS.md has the
// format.
//
// Invariant: users of a mount can write the attribute, so decoding validates everything. An
// attribute that is not valid counts as absent (G6).

package import Base

package enum StoredRecord: Hashable, Sendable {
    /// A directory that exists only because of the keys below it.
    case implicitDirectory
    case object(ObjectRecord)
    case bucket(location: String)
    case upload(UploadRecord)
    case part(PartRecord)

    package static let attribute = ExtendedAttribute.object
    package static let locationLength = 64

    package var bytes: [UInt8] {
        var writer = ByteWriter(capacity: 128)
        switch self {
        case .implicitDirectory: writer.write(1 as UInt8)
        case .object(let record):
            writer.write(ExtendedAttribute.objectTag)
            record.metadata.encode(into: &writer)
            writer.writeOptional(record.content) { $1.encode(into: &$0) }
        case .bucket(let location):
            writer.write(3 as UInt8)
            writer.write(location)
        case .upload(let record):
            writer.write(4 as UInt8)
            writer.writeBytes(record.key)
            record.metadata.encode(into: &writer)
            writer.writeOptional(record.algorithm) { $0.write($1.rawValue) }
            writer.write(record.isComposite)
        case .part(let record):
            writer.write(5 as UInt8)
            record.digests.encode(into: &writer)
            writer.writeOptional(record.slot) { $0.write($1) }
        }
        return writer.bytes
    }

    package init?(_ bytes: [UInt8]?) {
        guard let bytes else { return nil }
        var reader = ByteReader(bytes)
        guard let record = try? Self(from: &reader), reader.remaining == 0 else { return nil }
        self = record
    }

    private init(from reader: inout ByteReader) throws {
        let tag = try reader.read(UInt8.self)
        switch tag {
        case 1: self = .implicitDirectory
        case ExtendedAttribute.objectTag, ExtendedAttribute.rewrittenObjectTag:
            let metadata = try ObjectMetadata(from: &reader)
            let content = try reader.readOptional(ObjectContent.init(from:))
            let holds = tag == ExtendedAttribute.objectTag
            self = .object(ObjectRecord(metadata: metadata, content: holds ? content : nil))
        case 3: self = .bucket(location: try reader.readString(bound: Self.locationLength))
        case 4:
            self = .upload(
                UploadRecord(
                    key: Array(try reader.readBytes(bound: S3Limits.key)),
                    metadata: try ObjectMetadata(from: &reader),
                    algorithm: try reader.readBool() ? try reader.readCase("checksum") : nil,
                    isComposite: try reader.readBool()))
        case 5:
            let digests = try ContentDigests(from: &reader)
            let slot: UInt64? = try reader.readBool() ? try reader.read() : nil
            guard slot ?? 0 <= Limits.fileSize, digests.size <= S3Limits.content else {
                throw DecodeError.invalid(field: "part", value: digests.size)
            }
            self = .part(PartRecord(digests: digests, slot: slot))
        default: throw DecodeError.invalid(field: "S3 record", value: UInt64(tag))
        }
    }
}

package struct ObjectRecord: Hashable, Sendable {
    package var metadata: ObjectMetadata
    /// Nil if the gateway has not seen the content.
    package var content: ObjectContent?

    package init(metadata: ObjectMetadata, content: ObjectContent?) {
        (self.metadata, self.content) = (metadata, content)
    }
}

/// The digests of an object. `ObjectInfo` decides whether they still hold.
package struct ObjectContent: Hashable, Sendable {
    /// Larger lists of the parts' checksums are not kept, because the masters hold them in memory.
    static let partChecksumLimit = 8 << 10

    /// For an object with parts, the MD5 is that of the parts' MD5s.
    package var digests: ContentDigests
    package var modified = Timestamp.zero
    /// Empty unless a multipart upload made the object.
    package var partSizes: [UInt64] = []
    /// The checksums of all parts in a row, or nothing.
    var partChecksums: [UInt8] = []
    /// Whether the checksum is that of the parts' checksums.
    package var isComposite = false
    /// The upload that made the object, by which a repeated Complete recognizes it.
    package var upload: UploadID?

    package init(_ digests: ContentDigests) { self.digests = digests }

    private var suffix: String { partSizes.isEmpty ? "" : "-\(partSizes.count)" }
    package var etag: String { digests.md5.hexadecimal + suffix }
    package var checksumText: String? {
        digests.checksum.map { $0.value.base64 + (isComposite ? suffix : "") }
    }
    package var checksumType: String { isComposite ? "COMPOSITE" : "FULL_OBJECT" }

    package func checksum(ofPart index: Int) -> ContentChecksum? {
        guard let algorithm = digests.checksum?.algorithm, !partChecksums.isEmpty else {
            return nil
        }
        let value = partChecksums.dropFirst(index * algorithm.length).prefix(algorithm.length)
        return ContentChecksum(algorithm, Array(value))
    }

    /// The sizes of parts are run-length encoded.
    fileprivate func encode(into writer: inout ByteWriter) {
        digests.encode(into: &writer)
        writer.write(modified)
        var rest = partSizes[...]
        while let size = rest.first {
            let count = rest.prefix { $0 == size }.count
            writer.writeVarint(UInt64(count))
            writer.writeVarint(size)
            rest.removeFirst(count)
        }
        writer.writeVarint(0)
        guard !partSizes.isEmpty else { return }
        writer.writeBytes(partChecksums)
        writer.write(isComposite)
        writer.writeOptional(upload) { writer, id in
            writer.write(id.initiated)
            writer.write(id.nonce)
        }
    }

    fileprivate init(from reader: inout ByteReader) throws(DecodeError) {
        digests = try ContentDigests(from: &reader)
        modified = try reader.readTimestamp()
        while case let count = try reader.readVarint(), count > 0 {
            let size = try reader.readVarint()
            guard count <= S3Limits.parts - partSizes.count, size <= S3Limits.content else {
                throw .invalid(field: "parts", value: count)
            }
            partSizes += repeatElement(size, count: Int(count))
        }
        guard !partSizes.isEmpty else { return }
        partChecksums = Array(try reader.readBytes(bound: Self.partChecksumLimit))
        isComposite = try reader.readBool()
        if try reader.readBool() {
            upload = UploadID(initiated: try reader.readTimestamp(), nonce: try reader.read())
        }
        let expected = partSizes.count * (digests.checksum?.algorithm.length ?? 0)
        guard partSizes.reduce(0, +) == digests.size, [0, expected].contains(partChecksums.count)
        else { throw .invalid(field: "parts", value: UInt64(partSizes.count)) }
    }
}

extension ContentDigests {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.write(size)
        writer.append(md5)
        writer.writeOptional(checksum) { writer, checksum in
            writer.write(checksum.algorithm.rawValue)
            writer.append(checksum.value)
        }
    }

    fileprivate init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(size: try reader.read(), md5: Array(try reader.take(16)))
        guard try reader.readBool() else { return }
        let algorithm: ChecksumAlgorithm = try reader.readCase("checksum")
        checksum = ContentChecksum(algorithm, Array(try reader.take(algorithm.length)))
    }
}
