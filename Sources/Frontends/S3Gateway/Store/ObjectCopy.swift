// CopyObject: a clone where the masters allow one, and otherwise a copy in steps.

import Base
import Client
import ClientData
package import S3Protocol

/// The open source of a copy.
struct CopySource {
    let address: ObjectAddress
    let info: ObjectInfo
    let file: StoredFile?
    /// Only the policy of its bucket admits the caller.
    private(set) var isPublic = false

    init(_ address: ObjectAddress, in store: ObjectStore) throws {
        let opened: (info: ObjectInfo, file: StoredFile?)
        do {
            opened = try store.open(address)
        } catch FileError.accessDenied {
            let view = try store.publicView(of: address.bucket) { $0.opens(address.key) }
            guard let view else { throw FileError.accessDenied }
            (opened, isPublic) = (try view.open(address), true)
        }
        (self.address, info, file) = (address, opened.info, opened.file)
    }
}

package final class ObjectCopy {
    private let writer: ObjectWriter
    private var source: ReadCursor?
    /// The digests of the source, unless they have to be computed from the data.
    private var content: ObjectContent?
    private var digester: ContentDigester?

    /// `algorithm` asks for a checksum of the copy. `crossesBuckets` is true if the source is in
    /// another bucket.
    package init(
        of source: (info: ObjectInfo, file: StoredFile?), to writer: ObjectWriter,
        crossesBuckets: Bool = false, algorithm: ChecksumAlgorithm? = nil, in store: ObjectStore
    ) throws {
        let (info, checksum) = (source.info, source.info.content?.digests.checksum)
        let needsChecksum = algorithm != nil && algorithm != checksum?.algorithm
        self.writer = writer
        content = info.content
        content?.upload = nil
        guard writer.cursor != nil || info.size == 0 else { throw S3Error.contentOfDirectory }
        // The previous release leaves the write permits of the source bucket's keys valid (V34).
        let mayShare = try !crossesBuckets || source.file?.fileSystem.isUpgraded() == true
        if let file = source.file, let target = writer.cursor?.file, !needsChecksum, mayShare,
            info.size >= store.tuning.frozenSize, try Self.clone(file, into: target)
        {
            writer.cursor?.offset = info.size
            return
        }
        self.source = source.file.map { ReadCursor($0, 0..<info.size) }
        if needsChecksum || content == nil { digester = ContentDigester(algorithm) }
    }

    private static func clone(_ source: StoredFile, into target: StoredFile) throws -> Bool {
        guard source.fileSystem === target.fileSystem else { return false }
        do {
            try source.fileSystem.publisher.clone(source.handle, into: target.handle)
            return true
        } catch FileError.notSupported, FileError.stale {
            return false
        }
    }

    /// Copies one piece. Returns the new object after the last one.
    package func advance() throws -> ObjectInfo? {
        if digester != nil {
            try source?.readPiece { bytes in
                digester?.update(bytes)
                try writer.write(bytes)
            }
        } else if var target = writer.cursor {
            try source?.copyPiece(to: &target)
            writer.cursor = target
        }
        guard source?.rest.isEmpty ?? true else { return nil }
        try source?.file.requireUnchanged()
        if let digests = digester?.finish() { content = ObjectContent(digests) }
        return try writer.finish(content: content)
    }
}
