// A file or a directory as an S3 object.

package import Base

package struct ObjectInfo: Sendable {
    package let attributes: Attributes
    package let metadata: ObjectMetadata
    /// Nil if a mount has written the content.
    package let content: ObjectContent?

    private static let empty = ContentDigests(size: 0, md5: ChecksumAlgorithm.md5.hash([]))

    package init(_ attributes: Attributes, _ record: ObjectRecord?) {
        self.attributes = attributes
        metadata = record?.metadata ?? ObjectMetadata()
        let stored = record?.content
        if attributes.kind == .directory {
            content = stored?.digests.size == 0 ? stored : ObjectContent(Self.empty)
        } else {
            let isCurrent =
                stored?.digests.size == attributes.size && stored?.modified == attributes.modified
                && !attributes.flags.contains(.rewritten)
            content = isCurrent ? stored : nil
        }
    }

    /// The object of a file, or of a directory that is a key: one that was put as such, or an
    /// empty one that a mount made. Nil for everything else.
    package init?(_ description: Description) {
        let (stored, kind) = (StoredRecord(description.value), description.attributes.kind)
        guard kind == .file || kind == .directory else { return nil }
        if case .object(let record)? = stored {
            self.init(description.attributes, record)
        } else if kind == .file || description.isEmpty && stored != .implicitDirectory {
            self.init(description.attributes, nil)
        } else {
            return nil
        }
    }

    package var isDirectory: Bool { attributes.kind == .directory }
    package var size: UInt64 { isDirectory ? 0 : attributes.size }

    /// The mtime of a directory follows its entries, so its key has the time of the PUT instead.
    package var modified: Timestamp {
        guard isDirectory, let time = content?.modified, time != .zero else {
            return attributes.modified
        }
        return time
    }

    /// Without quotes. The suffix of the second form tells clients that it is not an MD5.
    package var etag: String {
        if let content { return content.etag }
        var identity = ByteWriter(capacity: 24)
        identity.write(attributes.inode)
        identity.write(attributes.size)
        identity.write(attributes.modified)
        return ChecksumAlgorithm.md5.hash(identity.bytes).hexadecimal + "-1"
    }
    package var quotedETag: String { "\"\(etag)\"" }
}
