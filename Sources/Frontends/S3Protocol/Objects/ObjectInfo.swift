// A file or a directory as an S3 object.

package import Base

package struct ObjectInfo: Sendable {
    package let attributes: Attributes
    package let metadata: ObjectMetadata
    /// Nil if a mount has written the content.
    package private(set) var content: ObjectContent?
    private let contentVersion: UInt32

    private static let empty = ContentDigests(size: 0, md5: ChecksumAlgorithm.md5.hash([]))

    package init(_ attributes: Attributes, _ record: ObjectRecord?, contentVersion: UInt32 = 0) {
        (self.attributes, self.contentVersion) = (attributes, contentVersion)
        let (stored, given) = (record?.content, record?.metadata ?? ObjectMetadata())
        if attributes.kind == .directory {
            content = stored?.digests.size == 0 ? stored : ObjectContent(Self.empty)
        } else {
            // A copy that a mount has made is not published, so its mtime must vouch for it (G15).
            let isCurrent =
                stored?.digests.size == attributes.size && !attributes.flags.contains(.rewritten)
                && (attributes.flags.contains(.published)
                    || stored?.modified == attributes.modified)
            content = isCurrent ? stored : nil
        }
        metadata = content == nil ? given.outlivingContent : given
    }

    /// The object of a file, or of a directory that is a key: one that was put as such, or an
    /// empty one that a mount made. Nil for everything else.
    package init?(_ description: Description) {
        let (stored, kind) = (StoredRecord(description.value), description.attributes.kind)
        guard kind == .file || kind == .directory else { return nil }
        let version = description.contentVersion
        if case .object(let record)? = stored {
            self.init(description.attributes, record, contentVersion: version)
        } else if kind == .file || description.isEmpty && stored != .implicitDirectory {
            self.init(description.attributes, nil, contentVersion: version)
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

    /// From when a lifecycle rule counts. `cp -p` gives a new file an old mtime, so a file of a
    /// mount counts from its last change. Nil for a directory that was not put as a key.
    var ageStart: Timestamp? {
        if isDirectory { return content?.modified == .zero ? nil : modified }
        return attributes.flags.contains(.published) ? modified : max(modified, attributes.changed)
    }

    /// For a caller who may not read the file. A digest would confirm a guess of its content.
    package var withoutDigests: ObjectInfo {
        var object = self
        if !isDirectory { object.content = nil }
        return object
    }

    /// The stored metadata, and for a file of a mount the type that its extension implies.
    package func metadata(as key: [UInt8]) -> ObjectMetadata {
        var result = metadata
        if content == nil, let type = ContentType.implied(by: key) { result.add(defaultType: type) }
        return result
    }

    /// Without quotes. The suffix of the second form tells clients that it is not an MD5.
    package var etag: String {
        if let content { return content.etag }
        var identity = ByteWriter(capacity: 24)
        identity.write(attributes.inode)
        identity.write(attributes.size)
        identity.write(attributes.modified)
        if contentVersion != 0 { identity.write(contentVersion) }
        return ChecksumAlgorithm.md5.hash(identity.bytes).hexadecimal + "-1"
    }
    package var quotedETag: String { "\"\(etag)\"" }
}
