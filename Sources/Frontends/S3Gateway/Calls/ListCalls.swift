// The listings of objects and of uploads.

import Base
import S3Protocol

/// The parameters that all listings share.
private struct ListOptions {
    let prefix, delimiter: [UInt8]
    let limit: Int
    private let isEncoded: Bool

    init(_ request: S3Request, limit name: String = "max-keys") throws(S3Error) {
        prefix = request.listedPrefix
        delimiter = request.parameter("delimiter") ?? []
        limit = min(try request.number(name) ?? S3Limits.page, S3Limits.page)
        let encoding = request.text("encoding-type") ?? ""
        guard encoding == "url" || encoding.isEmpty else {
            throw S3Error(.invalidArgument, "encoding-type can only be url.")
        }
        isEncoded = !encoding.isEmpty
    }

    func page<Item>(after marker: [UInt8]?, includesMarker: Bool = false) -> ListingPage<Item> {
        ListingPage(
            prefix: prefix, delimiter: delimiter, marker: marker ?? [],
            includesMarker: includesMarker, limit: limit)
    }

    func encoded(_ key: [UInt8]?) -> [UInt8]? {
        isEncoded ? key?.percentEncoded(keepingSlash: true) : key
    }

    /// Writes everything but the items and the markers.
    func write<Item>(_ page: ListingPage<Item>, to xml: inout XMLWriter, encodesPrefix: Bool = true)
    {
        xml.add("Prefix", encodesPrefix ? encoded(prefix) : prefix)
        if !delimiter.isEmpty { xml.add("Delimiter", encoded(delimiter)) }
        if isEncoded { xml.add("EncodingType", "url") }
        xml.add("IsTruncated", page.isTruncated)
        for common in page.commonPrefixes {
            xml.element("CommonPrefixes") { $0.add("Prefix", encoded(common)) }
        }
    }

    func write(
        _ page: ListingPage<ObjectInfo>, as element: String, withOwners: Bool = true,
        to xml: inout XMLWriter
    ) {
        xml.add("MaxKeys", limit)
        for (key, object) in page.items {
            xml.element(element) { xml in
                xml.add("Key", encoded(key))
                if element == "Version" {
                    xml.add("VersionId", "null")
                    xml.add("IsLatest", true)
                }
                xml.add("LastModified", object.modified.xmlDate)
                xml.add("ETag", object.quotedETag)
                if let content = object.content, let checksum = content.digests.checksum {
                    xml.add("ChecksumAlgorithm", checksum.algorithm.name)
                    xml.add("ChecksumType", content.checksumType)
                }
                xml.add("Size", object.size)
                if withOwners { xml.add("Owner", user: object.attributes.user) }
                xml.add("StorageClass", "STANDARD")
            }
        }
    }
}

extension S3Call {
    /// A continuation token is the last key of the page before, in Base64.
    func continuation() throws -> [UInt8]? {
        guard let token = request.text("continuation-token"), !token.isEmpty else { return nil }
        guard let key = [UInt8](base64: token), key.isUTF8 else {
            throw S3Error(.invalidArgument, "The continuation token is not from a listing.")
        }
        return key
    }

    func listObjects() throws -> S3Response {
        let (options, marker) = (try ListOptions(request), request.parameter("marker"))
        let page = try store.list(bucket, options.page(after: marker))
        return S3Response(document: "ListBucketResult") { xml in
            xml.add("Name", bucket)
            xml.add("Marker", options.encoded(marker ?? []))
            if page.isTruncated { xml.add("NextMarker", options.encoded(page.last)) }
            options.write(page, as: "Contents", withOwners: !store.isAnonymous, to: &xml)
            // Clients do not decode the prefix of this version, as Amazon S3 does not encode it.
            options.write(page, to: &xml, encodesPrefix: !options.prefix.allSatisfy(\.isXMLText))
        }
    }

    func listObjectsV2() throws -> S3Response {
        guard request.text("list-type") == "2" else {
            throw S3Error(.invalidArgument, "list-type can only be 2.")
        }
        let (options, start) = (try ListOptions(request), request.parameter("start-after"))
        let page = try store.list(bucket, options.page(after: try continuation() ?? start))
        return S3Response(document: "ListBucketResult") { xml in
            xml.add("Name", bucket)
            xml.add("KeyCount", page.count)
            xml.add("StartAfter", options.encoded(start))
            xml.add("ContinuationToken", request.parameter("continuation-token"))
            if page.isTruncated { xml.add("NextContinuationToken", page.last?.base64) }
            let withOwners =
                request.text("fetch-owner")?.lowercased() == "true" && !store.isAnonymous
            options.write(page, as: "Contents", withOwners: withOwners, to: &xml)
            options.write(page, to: &xml)
        }
    }

    func listVersions() throws -> S3Response {
        let (options, marker) = (try ListOptions(request), request.parameter("key-marker"))
        try S3Request.check(version: request.parameter("version-id-marker"))
        let page = try store.list(bucket, options.page(after: marker))
        return S3Response(document: "ListVersionsResult") { xml in
            xml.add("Name", bucket)
            xml.add("KeyMarker", options.encoded(marker ?? []))
            xml.add("VersionIdMarker", request.parameter("version-id-marker") ?? [])
            if page.isTruncated {
                xml.add("NextKeyMarker", options.encoded(page.last))
                xml.add("NextVersionIdMarker", "null")
            }
            options.write(page, as: "Version", to: &xml)
            options.write(page, to: &xml)
        }
    }

    func listUploads() throws -> S3Response {
        let options = try ListOptions(request, limit: "max-uploads")
        let marker = request.parameter("key-marker") ?? []
        let idMarker = request.parameter("upload-id-marker") ?? []
        var page: ListingPage<ListedUpload> = options.page(
            after: marker, includesMarker: !idMarker.isEmpty)
        let uploads = try store.uploads(in: bucket) { [page] key, id in
            key.starts(with: page.prefix) && !key.lexicographicallyPrecedes(page.next)
                && (key != marker || idMarker.lexicographicallyPrecedes(id.name))
        }
        for upload in uploads where page.wants(keysBelow: upload.record.key) {
            if try store.isOpen(upload.directory) { page.add(upload.record.key, upload) }
        }
        return S3Response(document: "ListMultipartUploadsResult") { xml in
            xml.add("Bucket", bucket)
            xml.add("KeyMarker", options.encoded(marker))
            xml.add("UploadIdMarker", idMarker)
            xml.add("NextKeyMarker", options.encoded(page.last))
            xml.add("NextUploadIdMarker", page.items.last?.item.id.name)
            xml.add("MaxUploads", options.limit)
            for (key, upload) in page.items {
                xml.element("Upload") { xml in
                    xml.add("Key", options.encoded(key))
                    xml.add("UploadId", upload.id.name)
                    xml.add("Initiated", upload.id.initiated.xmlDate)
                    xml.addFacts(of: upload.record, owner: upload.directory.user)
                }
            }
            options.write(page, to: &xml)
        }
    }
}

extension UInt8 {
    fileprivate var isXMLText: Bool { self >= 0x20 || [0x09, 0x0A, 0x0D].contains(self) }
}
