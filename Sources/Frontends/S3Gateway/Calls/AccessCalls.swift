// The operations on ACLs and policies.

import Base
import S3Protocol

extension S3Call {
    private static let otherACL = S3Error(
        .notImplemented,
        "An ACL can only make a bucket or an object private. Open objects with a bucket policy, "
            + "or with modes and ACLs in a mount.")

    /// Only a lenient gateway lets such a header pass, and it then has no effect. A bucket that
    /// blocks public ACLs refuses it all the same (G21).
    func checkCannedACL(of operation: S3Operation) throws {
        guard let name = request["x-amz-acl"], CannedACL.publicNames.contains(name),
            operation.changes, operation != .createBucket
        else { return }
        try requireUnblocked(.newACLs)
    }

    private func requireUnblocked(_ flag: PublicAccessBlock) throws {
        if try store.blocks(flag, in: bucket) { throw flag.refusal }
    }

    func setBucketGrants(_ document: [UInt8]) throws -> S3Response {
        try setGrants(document) {
            try store.configurableBucket(bucket)
        } present: {
            try store.grants(ofBucket: bucket)
        }
    }

    func setObjectGrants(_ document: [UInt8]) throws -> S3Response {
        if store.acl == .bucketOwnerFullControl { try store.admitOwner(to: address) }
        return try setGrants(document) {
            try store.info(of: address).attributes
        } present: {
            try store.grants(of: address)
        }
    }

    /// A request can ask for `private`, or for the grants that hold already. Routing has checked
    /// the value of a canned ACL.
    private func setGrants(
        _ document: [UInt8], of find: () throws -> Attributes, present: () throws -> AccessGrants
    ) throws -> S3Response {
        let closed = AccessGrants(owner: try find().user)
        guard !document.isEmpty || request["x-amz-acl"] != nil else {
            throw S3Error(.invalidRequest, "The request needs an ACL in its body or in x-amz-acl.")
        }
        if !document.isEmpty, try AccessGrants.arePublic(in: document) {
            try requireUnblocked(.newACLs)
        }
        if try document.isEmpty ? store.acl == .private : closed.isStated(by: document) {
            try store.makePrivate(find)
        } else if try !document.isEmpty && !request.isLenient && !present().isStated(by: document) {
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
        // Clients cannot parse a returned policy that has a byte order mark.
        let document = Array(document.trimmingPrefix("\u{FEFF}".utf8))
        _ = try BucketPolicy(document: document, bucket: bucket)
        // Every valid policy is public.
        try requireUnblocked(.newPolicy)
        try store.setDocument(.policy, of: bucket, to: document)
        return .noContent
    }
}
