// Routing: the operation of a request, and the parameters and headers that it may have.
//
// Invariant: a parameter or header is implemented or refused if ignoring it could give a wrong
// result, or less protection than the request asks for (G3).

/// The raw value is the name in the S3 API.
package enum S3Operation: String, Sendable, CaseIterable {
    case listBuckets = "ListBuckets"
    case createBucket = "CreateBucket"
    case headBucket = "HeadBucket"
    case deleteBucket = "DeleteBucket"
    case getBucketLocation = "GetBucketLocation"
    case getBucketTagging = "GetBucketTagging"
    case putBucketTagging = "PutBucketTagging"
    case deleteBucketTagging = "DeleteBucketTagging"
    case getBucketCors = "GetBucketCors"
    case putBucketCors = "PutBucketCors"
    case deleteBucketCors = "DeleteBucketCors"
    case getBucketVersioning = "GetBucketVersioning"
    case getBucketAcl = "GetBucketAcl"
    case putBucketAcl = "PutBucketAcl"
    case getBucketPolicy = "GetBucketPolicy"
    case putBucketPolicy = "PutBucketPolicy"
    case deleteBucketPolicy = "DeleteBucketPolicy"
    case getBucketPolicyStatus = "GetBucketPolicyStatus"
    case getBucketLifecycle = "GetBucketLifecycleConfiguration"
    case putBucketLifecycle = "PutBucketLifecycleConfiguration"
    case deleteBucketLifecycle = "DeleteBucketLifecycle"
    case getBucketEncryption = "GetBucketEncryption"
    /// These three stand for the other operations on a `BucketSetting`.
    case getBucketSetting = "GetBucketSetting"
    case putBucketSetting = "PutBucketSetting"
    case deleteBucketSetting = "DeleteBucketSetting"
    case listObjects = "ListObjects"
    case listObjectsV2 = "ListObjectsV2"
    case listObjectVersions = "ListObjectVersions"
    case listMultipartUploads = "ListMultipartUploads"
    case deleteObjects = "DeleteObjects"
    case putObject = "PutObject"
    case postObject = "PostObject"
    case copyObject = "CopyObject"
    case getObject = "GetObject"
    case headObject = "HeadObject"
    case getObjectAttributes = "GetObjectAttributes"
    case deleteObject = "DeleteObject"
    case getObjectTagging = "GetObjectTagging"
    case putObjectTagging = "PutObjectTagging"
    case deleteObjectTagging = "DeleteObjectTagging"
    case getObjectAcl = "GetObjectAcl"
    case putObjectAcl = "PutObjectAcl"
    case listObjectAnnotations = "ListObjectAnnotations"
    case createMultipartUpload = "CreateMultipartUpload"
    case uploadPart = "UploadPart"
    case uploadPartCopy = "UploadPartCopy"
    case completeMultipartUpload = "CompleteMultipartUpload"
    case abortMultipartUpload = "AbortMultipartUpload"
    case listParts = "ListParts"

    /// By the method and the subresource.
    private static let ofBuckets: [String: S3Operation] = [
        "PUT": .createBucket, "HEAD": .headBucket, "DELETE": .deleteBucket, "GET": .listObjects,
        "GET list-type": .listObjectsV2, "GET versions": .listObjectVersions,
        "GET uploads": .listMultipartUploads, "POST delete": .deleteObjects,
        "GET location": .getBucketLocation, "GET tagging": .getBucketTagging,
        "PUT tagging": .putBucketTagging, "DELETE tagging": .deleteBucketTagging,
        "GET cors": .getBucketCors, "PUT cors": .putBucketCors, "DELETE cors": .deleteBucketCors,
        "GET versioning": .getBucketVersioning, "GET acl": .getBucketAcl, "PUT acl": .putBucketAcl,
        "GET policy": .getBucketPolicy, "PUT policy": .putBucketPolicy,
        "DELETE policy": .deleteBucketPolicy, "GET policyStatus": .getBucketPolicyStatus,
        "GET lifecycle": .getBucketLifecycle, "PUT lifecycle": .putBucketLifecycle,
        "DELETE lifecycle": .deleteBucketLifecycle, "GET encryption": .getBucketEncryption,
    ].merging(BucketSetting.routes) { own, _ in own }
    private static let ofObjects: [String: S3Operation] = [
        "PUT": .putObject, "GET": .getObject, "HEAD": .headObject, "DELETE": .deleteObject,
        "GET attributes": .getObjectAttributes, "GET tagging": .getObjectTagging,
        "PUT tagging": .putObjectTagging, "DELETE tagging": .deleteObjectTagging,
        "GET acl": .getObjectAcl, "PUT acl": .putObjectAcl, "POST uploads": .createMultipartUpload,
        "PUT uploadId": .uploadPart, "POST uploadId": .completeMultipartUpload,
        "DELETE uploadId": .abortMultipartUpload, "GET uploadId": .listParts,
        "GET annotation": .listObjectAnnotations,
    ]
    /// The parameters that select no subresource, even if they are empty.
    private static let arguments = Set(
        ("prefix delimiter marker max-keys encoding-type continuation-token start-after "
            + "fetch-owner key-marker version-id-marker upload-id-marker max-uploads max-parts "
            + "part-number-marker max-buckets bucket-region partNumber versionId AWSAccessKeyId "
            + "Signature Expires content-type content-md5").items(separatedBy: " "))

    package init(_ signed: SignedRequest) throws(S3Error) { try self.init(routing: signed.request) }

    /// A request without a signature has only the operations that a policy can open (G1).
    package init(unsigned request: S3Request) throws(S3Error) {
        guard let found = try? Self(routing: request, isPublic: true), BucketPolicy.canOpen(found),
            !request.hasBody
        else { throw BucketPolicy.closed }
        // Anybody could otherwise have a public file served as a page with scripts.
        guard !request.query.contains(where: { $0.name.hasPrefix("response-") }) else {
            throw S3Error(.invalidRequest, "A response- parameter needs a signed request.")
        }
        self = found
    }

    private init(routing request: S3Request, isPublic: Bool = false) throws(S3Error) {
        guard ["GET", "PUT", "HEAD", "DELETE", "POST"].contains(request.method) else {
            throw S3Error(.methodNotAllowed, "S3 does not have this method.")
        }
        let address = request.address
        var subresources = Self.subresources(of: request)
        // The URLs of pages have parameters without values, such as `?123`.
        if isPublic, !address.key.isEmpty {
            subresources.removeAll { Self.ofObjects["GET \($0)"] == nil }
        }
        let route = ([request.method] + subresources).joined(separator: " ")
        let found =
            switch (address.bucket.isEmpty, address.key.isEmpty) {
            case (true, let isService): isService && route == "GET" ? Self.listBuckets : nil
            case (false, true): Self.ofBuckets[route]
            case (false, false): Self.ofObjects[route]
            }
        guard let found else {
            throw S3Error(.notImplemented, "The operation `\(route.prefix(80))` is not supported.")
        }
        switch (found, request["x-amz-copy-source"] != nil) {
        case (.putObject, true): self = .copyObject
        case (.uploadPart, true): self = .uploadPartCopy
        default: self = found
        }
        try S3Request.check(version: request.parameter("versionId"))
        if request.parameter("partNumber") != nil,
            ![.uploadPart, .uploadPartCopy, .getObject, .headObject].contains(self)
        {
            throw S3Error(.invalidArgument, "\(rawValue) has no parameter partNumber.")
        }
        try checkHeaders(of: request)
    }

    func checkHeaders(of request: S3Request) throws(S3Error) {
        for header in request.headers where !accepts(header) {
            guard isWithoutEffect(header) else {
                throw .unsupported("In \(rawValue), this value of the header \(header.name)")
            }
            guard request.isLenient else {
                throw S3Error(
                    .notImplemented,
                    "The value \(header.value.prefix(32)) of \(header.name) would have no effect. "
                        + "Omit it, or start the gateway with --lenient, which ignores it."
                        + (header.name == "x-amz-acl"
                            ? " To make objects public, set a bucket policy." : ""))
            }
        }
    }

    /// MinIO accepts these, so applications that were written for it send them.
    private func isWithoutEffect(_ header: HTTPField) -> Bool {
        switch header.name {
        case "x-amz-acl":
            CannedACL.publicNames.contains(header.value) || header.value == "bucket-owner-read"
        case "x-amz-storage-class", "x-amz-website-redirect-location": true
        default: false
        }
    }

    /// A read may have unknown parameters with values, such as those that defeat a cache.
    private static func subresources(of request: S3Request) -> [String] {
        let isRead = request.method == "GET" || request.method == "HEAD"
        return request.query.filter { parameter in
            let name = parameter.name
            if ["uploadId", "list-type", "annotationName"].contains(name) { return true }
            if arguments.contains(name) || name.hasPrefix("response-") { return false }
            if name.lowercased().hasPrefix("x-") { return false }
            let route = "GET \(name)"
            return !isRead || parameter.value.isEmpty || ofBuckets[route] ?? ofObjects[route] != nil
        }.map(\.name)
    }

    /// Whether the body is the content of an object or a part.
    package var hasContent: Bool { [.putObject, .postObject, .uploadPart].contains(self) }

    private func accepts(_ header: HTTPField) -> Bool {
        let creates = [.putObject, .postObject, .copyObject, .createMultipartUpload].contains(self)
        let writes = [.putObject, .copyObject, .completeMultipartUpload].contains(self)
        let reads = [.getObject, .headObject, .getObjectAttributes].contains(self)
        guard let name = header.name.after("x-amz-") else {
            switch header.name {
            case "if-match": return writes || self == .deleteObject || !changes
            case "if-none-match": return writes || !changes
            case "if-modified-since", "if-unmodified-since": return !changes
            case "content-range": return false
            default: return true
            }
        }
        switch name {
        case "sdk-checksum-algorithm", "checksum-mode", "checksum-algorithm", "checksum-type",
            "bypass-governance-retention", "expected-bucket-owner":
            return true
        case "security-token": return header.value.isEmpty
        case "acl": return header.value.isEmpty || CannedACL(rawValue: header.value) != nil
        case "storage-class": return header.value == "STANDARD" || header.value.isEmpty
        case "bucket-object-lock-enabled": return header.value.lowercased() == "false"
        case "object-ownership": return BucketSetting.ownerships.contains(header.value)
        case "tagging": return creates
        case "metadata-directive", "tagging-directive": return creates || self == .uploadPartCopy
        case "copy-source", "copy-source-if-match", "copy-source-if-none-match",
            "copy-source-if-modified-since", "copy-source-if-unmodified-since",
            "source-expected-bucket-owner":
            return self == .copyObject || self == .uploadPartCopy
        case "copy-source-range": return self == .uploadPartCopy
        case "if-match-size", "if-match-last-modified-time": return self == .deleteObject
        case "mp-object-size": return self == .completeMultipartUpload
        case "object-attributes", "max-parts", "part-number-marker": return reads
        default:
            // Some clients repeat an object's metadata with each part.
            return name.hasPrefix("meta-") || ChecksumAlgorithm(header: header.name) != nil
                || Self.demands.isDisjoint(with: name.items(separatedBy: "-"))
        }
    }

    /// Clients add headers with each feature of Amazon S3, so an unknown one is ignored. These
    /// words mark the exceptions: a protection, a condition, or a choice of other data.
    private static let demands = Set(
        ("encryption kms sse acl grant policy lock hold retain retention mfa "
            + "if match expected checksum source rename offset range append redirect")
            .items(separatedBy: " "))

    /// Whether the operation needs a key that may write.
    package var changes: Bool {
        !["Get", "Head", "List"].contains { rawValue.hasPrefix($0) }
    }
}
