// The operations on buckets, and the fixed answers about features that are off.

import Base
import MartletKit
import S3Protocol

extension S3Call {
    func listBuckets() throws -> S3Response {
        let limit = try request.number("max-buckets") ?? .max
        guard limit > 0 else { throw S3Error(.invalidArgument, "max-buckets must be positive.") }
        var page = ListingPage<Timestamp>(
            prefix: request.parameter("prefix") ?? [], marker: try continuation() ?? [],
            limit: limit)
        for (name, bucket) in try store.buckets() {
            page.add(name, bucket.born == .zero ? bucket.modified : bucket.born)
        }
        return S3Response(document: "ListAllMyBucketsResult") { xml in
            xml.add("Owner", user: store.caller.credentials.user)
            xml.element("Buckets") { xml in
                for (name, created) in page.items {
                    xml.element("Bucket") { xml in
                        xml.add("Name", name)
                        xml.add("CreationDate", created.xmlDate)
                    }
                }
            }
            xml.add("Prefix", request.parameter("prefix"))
            if page.isTruncated { xml.add("ContinuationToken", page.last?.base64) }
        }
    }

    func createBucket(_ document: [UInt8]) throws -> S3Response {
        var location: [UInt8] = []
        if !document.isEmpty {
            let root = try XMLElement(document: document, root: "CreateBucketConfiguration")
            if root.first("Tags")?.children.isEmpty == false {
                throw S3Error.unsupported("Tagging within CreateBucket")
            }
            try root.allow("LocationConstraint", "Tags")
            location = root.first("LocationConstraint")?.text ?? []
        }
        guard location.count <= StoredRecord.locationLength else {
            throw S3Error(.invalidArgument, "The name of a region is limited to 64 bytes.")
        }
        try store.createBucket(bucket, location: String(utf8: location))
        let path = String(utf8: bucket.percentEncoded(keepingSlash: false))
        return S3Response(headers: [HTTPField("location", "/" + path)])
    }

    func headBucket() throws -> S3Response {
        try store.caller.require(.search, on: try store.bucket(bucket).attributes)
        return S3Response()
    }

    func deleteBucket() throws -> S3Response {
        try store.deleteBucket(bucket)
        return .noContent
    }

    func bucketLocation() throws -> S3Response {
        let record = StoredRecord(try store.bucket(bucket).value)
        return S3Response(document: "LocationConstraint") { xml in
            if case .bucket(let location)? = record, location != "us-east-1" { xml.write(location) }
        }
    }

    func bucketTags() throws -> S3Response {
        guard let document = try store.document(.tags, of: bucket),
            let tags = try? TagSet(document: document, limit: TagSet.bucketLimit)
        else { throw S3Error(.noSuchTagSet, "The bucket has no tags.") }
        return tags.response
    }

    func setBucketTags(_ document: [UInt8]) throws -> S3Response {
        let tags = try TagSet(document: document, limit: TagSet.bucketLimit)
        try store.setDocument(.tags, of: bucket, to: tags.tags.isEmpty ? nil : tags.response.body)
        return .noContent
    }

    func bucketRules() throws -> S3Response {
        guard let rules = try store.rules(of: bucket) else {
            throw S3Error(.noSuchCORS, "The bucket has no CORS configuration.")
        }
        return rules.response
    }

    func setBucketRules(_ document: [UInt8]) throws -> S3Response {
        try store.setDocument(
            .cors, of: bucket, to: try CORSRules(document: document).response.body)
        return S3Response()
    }

    func removeDocument(_ document: BucketDocument) throws -> S3Response {
        try store.setDocument(document, of: bucket, to: nil)
        return .noContent
    }

    func versioning() throws -> S3Response {
        _ = try store.bucket(bucket)
        return S3Response(document: "VersioningConfiguration") { _ in }
    }

    func absent(_ code: S3Error.Code, _ subject: String) throws -> Step {
        _ = try store.bucket(bucket)
        throw S3Error(code, "The bucket has no \(subject); the gateway does not support one.")
    }

    private func owner() throws -> UInt32 {
        try
            (address.key.isEmpty
            ? store.bucket(bucket).attributes : store.info(of: address).attributes)
            .user
    }

    /// The ACL of S3 is always `private`. Modes and POSIX ACLs decide who has access.
    func accessList() throws -> S3Response {
        let owner = try owner()
        let type =
            "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"CanonicalUser\""
        return S3Response(document: "AccessControlPolicy") { xml in
            xml.add("Owner", user: owner)
            xml.element("AccessControlList") { xml in
                xml.element("Grant") { xml in
                    xml.element("Grantee", attributes: type) { $0.addIdentity(of: owner) }
                    xml.add("Permission", "FULL_CONTROL")
                }
            }
        }
    }

    /// Accepts only the ACL that is in effect. Routing has checked the header's value.
    func keepAccessList(_ document: [UInt8]) throws -> S3Response {
        _ = try owner()
        guard document.isEmpty, request["x-amz-acl"] != nil else {
            throw S3Error.unsupported("An ACL other than the canned `private`")
        }
        return S3Response()
    }
}

extension ObjectStore {
    /// Rules that a mount has made invalid count as absent.
    func rules(of bucket: [UInt8]) throws -> CORSRules? {
        try document(.cors, of: bucket).flatMap { try? CORSRules(document: $0) }
    }
}
