// The operations on ACLs and policies.

import Base
import S3Protocol

extension S3Call {
    private static let otherACL = S3Error(
        .notImplemented,
        "An ACL can only make an object private. Open objects with a bucket policy, or with modes "
            + "and ACLs in a mount.")

    func bucketGrants() throws -> AccessGrants {
        AccessGrants(owner: try store.bucket(bucket).attributes.user)
    }

    /// Routing has checked the value of a canned ACL.
    private func asks(for grants: AccessGrants, in document: [UInt8]) throws -> Bool {
        guard document.isEmpty else { return try grants.isStated(by: document) }
        guard request["x-amz-acl"] != nil else {
            throw S3Error(.invalidRequest, "The request needs an ACL in its body or in x-amz-acl.")
        }
        return true
    }

    func keepBucketGrants(_ document: [UInt8]) throws -> S3Response {
        guard try asks(for: try bucketGrants(), in: document) || request.isLenient else {
            throw Self.otherACL
        }
        return S3Response()
    }

    /// A lenient gateway cannot open an object again, so it does not close one either.
    func setObjectGrants(_ document: [UInt8]) throws -> S3Response {
        let owner = try store.info(of: address).attributes.user
        let isPrivate = try asks(for: AccessGrants(owner: owner), in: document)
        if request.isLenient || request["x-amz-acl"] ?? "private" != "private" {
            return S3Response()
        }
        if isPrivate {
            try store.makePrivate(address)
        } else if try !store.grants(of: address).isStated(by: document) {
            throw Self.otherACL
        }
        return S3Response()
    }

    /// A stored policy that has no effect, such as that of a renamed bucket, counts as absent.
    private func policyDocument() throws -> [UInt8]? {
        try store.document(.policy, of: bucket).flatMap {
            (try? BucketPolicy(document: $0, bucket: bucket)) == nil ? nil : $0
        }
    }

    func bucketPolicy() throws -> S3Response {
        guard let document = try policyDocument() else {
            throw S3Error(.noSuchPolicy, "The bucket has no policy.")
        }
        var response = S3Response(headers: [HTTPField("content-type", "application/json")])
        response.body = document
        return response
    }

    func policyStatus() throws -> S3Response {
        let isPublic = try policyDocument() != nil
        return S3Response(document: "PolicyStatus") { $0.add("IsPublic", isPublic) }
    }

    func setBucketPolicy(_ document: [UInt8]) throws -> S3Response {
        _ = try store.configurableBucket(bucket)
        _ = try BucketPolicy(document: document, bucket: bucket)
        try store.setDocument(.policy, of: bucket, to: document)
        return .noContent
    }
}
