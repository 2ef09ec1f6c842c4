// The operations that write, copy, tag and delete objects.

import Base
import MartletKit
import Platform
import S3Protocol

extension S3Call {
    /// The keys that one step of DeleteObjects removes, and the threads that it uses.
    private static let (deletedPerStep, deleters) = (64, 8)

    func putObject(length: UInt64?) throws -> Step {
        guard address.key.last != .slash || length ?? 0 == 0 else {
            throw S3Error.contentOfDirectory
        }
        let writer = try ObjectWriter(
            to: address, metadata: try ObjectMetadata(of: request),
            if: try Preconditions(of: request), in: store)
        return .upload(writer, algorithm: nil) { digests in
            let object = try writer.finish(digests)
            let checksum = object.content?.checksumHeaders ?? []
            let etag = HTTPField("etag", object.quotedETag)
            return S3Response(headers: [etag] + checksum + expiration(of: object))
        }
    }

    /// Opens the source of a copy, and checks the conditions on it.
    func openSource() throws -> CopySource {
        let source = try CopySource(try request.copySource(), in: store)
        let conditions = try Preconditions(of: request, prefix: "x-amz-copy-source-")
        guard try conditions.allowRead(of: source.info) else { throw Preconditions.failed }
        return source
    }

    private func replaces(_ header: String) throws -> Bool {
        let directive = request[header] ?? "COPY"
        guard directive == "COPY" || directive == "REPLACE" else {
            throw S3Error(.invalidArgument, "\(header) must be COPY or REPLACE.")
        }
        return directive == "REPLACE"
    }

    func copyObject() throws -> Step {
        let (source, given) = (try openSource(), try ObjectMetadata(of: request))
        let algorithm = try ChecksumAlgorithm.named(by: "x-amz-checksum-algorithm", of: request)
        let (isNew, hasNewTags) = try (
            replaces("x-amz-metadata-directive"), replaces("x-amz-tagging-directive")
        )
        let origin = source.address
        guard origin != address || isNew || hasNewTags || algorithm != nil else {
            throw S3Error(.invalidRequest, "A copy of an object to itself must replace metadata.")
        }
        var store = store
        if origin == address {
            try store.requireNoOpening(of: try store.locate(try store.existingPath(address)))
            let old = source.info.attributes
            if !store.caller.credentials.mayGive(to: .init(user: old.user, group: old.group)) {
                store = store.inStewardSession
            }
        }
        var metadata = isNew ? given : source.info.metadata(as: origin.key)
        metadata.tags = hasNewTags ? given.tags : source.info.metadata.tags
        let writer = try ObjectWriter(
            to: address, metadata: metadata, if: try Preconditions(of: request), in: store)
        if origin == address, let file = writer.cursor?.file {
            try store.copyAccess(of: source.info.attributes, to: file)
        } else if let file = writer.cursor?.file {
            try store.close(file, like: source)
        }
        let copy = try ObjectCopy(
            of: (source.info, source.file), to: writer, crossesBuckets: origin.bucket != bucket,
            algorithm: algorithm,
            in: store)
        return try .repeating {
            guard let object = try copy.advance() else { return nil }
            return S3Response(document: "CopyObjectResult") { xml in
                xml.add("ETag", object.quotedETag)
                xml.add("LastModified", object.modified.xmlDate)
                xml.addChecksum(of: object.content)
            }
        }
    }

    func setObjectTags(_ document: [UInt8]?) throws -> S3Response {
        let tags = try document.map { try TagSet(document: $0, limit: TagSet.objectLimit) }
        try store.setTags(tags ?? TagSet(), of: address)
        return tags == nil ? .noContent : S3Response()
    }

    func deleteObject() throws -> S3Response {
        try store.delete(address, if: try Preconditions(of: request))
        return .noContent
    }

    private struct Deletion: Sendable {
        var key: [UInt8]
        var version: [UInt8]?
        var conditions: Preconditions
        var failure: S3Error?
    }

    func deleteObjects(_ document: [UInt8]) throws -> Step {
        let root = try XMLElement(document: document, root: "Delete")
        try root.allow("Object", "Quiet")
        let (objects, isQuiet) = (root.all("Object"), root.first("Quiet")?.string == "true")
        guard (1...S3Limits.page).contains(objects.count) else {
            throw XMLElement.malformed("it must name 1 to \(S3Limits.page) objects")
        }
        var rest = try objects.map { object in
            try object.allow("Key", "VersionId", "ETag", "LastModifiedTime", "Size")
            return Deletion(
                key: try object.require("Key").text, version: object.first("VersionId")?.text,
                conditions: try Preconditions(of: object))
        }[...]
        _ = try store.bucket(bucket)
        var done: [Deletion] = []
        return try .repeating { [store, bucket, request] in
            let batch = Array(rest.prefix(Self.deletedPerStep))
            rest.removeFirst(batch.count)
            // Once the cell does not answer, waiting for each further key is of no use.
            let outage = done.last?.failure.flatMap { $0.code == .serviceUnavailable ? $0 : nil }
            done += RequestAuthor.inParallel(batch, threads: Self.deleters) { deletion in
                var result = deletion
                do {
                    if let outage { throw outage }
                    try S3Request.check(version: deletion.version)
                    let address = ObjectAddress(bucket: bucket, key: request.key(deletion.key))
                    try store.delete(address, if: deletion.conditions)
                } catch {
                    result.failure = S3Error(error)
                }
                return result
            }
            guard rest.isEmpty else { return nil }
            return Self.result(of: done.filter { !isQuiet || $0.failure != nil })
        }
    }

    private static func result(of deletions: [Deletion]) -> S3Response {
        S3Response(document: "DeleteResult") { xml in
            for deletion in deletions {
                xml.element(deletion.failure == nil ? "Deleted" : "Error") { xml in
                    xml.add("Key", deletion.key)
                    xml.add("VersionId", deletion.version)
                    xml.add("Code", deletion.failure?.code.rawValue)
                    xml.add("Message", deletion.failure?.message)
                }
            }
        }
    }
}
