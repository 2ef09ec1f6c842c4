// One operation of the S3 API for one access key: from a request to the store, and back.

import Base
import S3Protocol

/// What an operation does next.
enum Step {
    case respond(S3Response)
    /// The body of the response is a range of a file.
    case download(S3Response, StoredFile, Range<UInt64>)
    /// The writer takes the body of the request. `algorithm` is the checksum that it requires.
    case upload(
        any ContentWriter, algorithm: ChecksumAlgorithm?,
        finish: (ContentDigests) throws -> S3Response)
    /// The operation gives up its thread, and continues after the delay.
    case resume(after: Interval, () throws -> Step)

    /// Repeats `advance` until it returns a response.
    static func repeating(_ advance: @escaping () throws -> S3Response?) throws -> Step {
        try advance().map(Step.respond) ?? .resume(after: .zero) { try repeating(advance) }
    }
}

struct S3Call {
    let request: S3Request
    let store: ObjectStore
    let lifecycle: Lifecycle
    var address: ObjectAddress { request.address }
    var bucket: [UInt8] { request.address.bucket }

    init(request: S3Request, store: ObjectStore, lifecycle: Lifecycle) {
        var store = store
        store.acl = request["x-amz-acl"].flatMap(CannedACL.init)
        (self.request, self.store, self.lifecycle) = (request, store, lifecycle)
    }

    /// `document` is the body, unless that is content. `length` is the declared size of content.
    func start(_ operation: S3Operation, document: [UInt8], length: UInt64?) throws -> Step {
        do {
            return try perform(operation, document, length)
        } catch FileError.accessDenied where BucketPolicy.canOpen(operation) {
            // What a policy opens to everybody is open to other keys too.
            guard let step = try startPublicly(operation) else { throw FileError.accessDenied }
            return step
        }
    }

    /// Runs a read with the rights of everybody. Nil if the bucket's policy does not allow it.
    func startPublicly(_ operation: S3Operation) throws -> Step? {
        try store.publicView(of: bucket) { $0.allows(operation, request) }.map {
            try S3Call(request: request, store: $0, lifecycle: lifecycle)
                .perform(operation, [], nil)
        }
    }

    private func perform(_ operation: S3Operation, _ document: [UInt8], _ length: UInt64?) throws
        -> Step
    {
        try checkOwners()
        try checkCannedACL(of: operation)
        return switch operation {
        case .listBuckets: .respond(try listBuckets())
        case .createBucket: .respond(try createBucket(document))
        case .headBucket: .respond(try headBucket())
        case .deleteBucket: .respond(try deleteBucket())
        case .getBucketLocation: .respond(try bucketLocation())
        case .getBucketTagging: .respond(try bucketTags())
        case .putBucketTagging: .respond(try setBucketTags(document))
        case .deleteBucketTagging: .respond(try removeDocument(.tags))
        case .getBucketCors: .respond(try bucketRules())
        case .putBucketCors: .respond(try setBucketRules(document))
        case .deleteBucketCors: .respond(try removeDocument(.cors))
        case .getBucketAcl: .respond(try store.grants(ofBucket: bucket).response)
        case .putBucketAcl: .respond(try setBucketGrants(document))
        case .getObjectAcl: .respond(try store.grants(of: address).response)
        case .putObjectAcl: .respond(try setObjectGrants(document))
        case .getBucketPolicy: .respond(try bucketPolicy())
        case .putBucketPolicy: .respond(try setBucketPolicy(document))
        case .deleteBucketPolicy: .respond(try removeDocument(.policy))
        case .getBucketPolicyStatus: .respond(try policyStatus())
        case .getBucketLifecycle: .respond(try bucketLifecycle())
        case .putBucketLifecycle: .respond(try setBucketLifecycle(document))
        case .deleteBucketLifecycle: .respond(try setBucketLifecycle(nil))
        case .getBucketVersioning, .getBucketEncryption, .getBucketSetting:
            .respond(try bucketSetting())
        case .putBucketSetting: .respond(try setBucketSetting(document))
        case .deleteBucketSetting:
            .respond(try removeDocument(.setting(try BucketSetting(of: request))))
        case .listObjects: .respond(try listObjects())
        case .listObjectsV2: .respond(try listObjectsV2())
        case .listObjectVersions: .respond(try listVersions())
        case .listMultipartUploads: .respond(try listUploads())
        case .putObject, .postObject: try putObject(length: length)
        case .copyObject: try copyObject()
        case .getObject: try getObject()
        case .headObject: try headObject()
        case .getObjectAttributes: .respond(try objectAttributes())
        case .deleteObject: .respond(try deleteObject())
        case .deleteObjects: try deleteObjects(document)
        case .getObjectTagging: .respond(try store.info(of: address).metadata.tags.response)
        case .putObjectTagging: .respond(try setObjectTags(document))
        case .deleteObjectTagging: .respond(try setObjectTags(nil))
        case .listObjectAnnotations: .respond(try listAnnotations())
        case .createMultipartUpload: .respond(try createUpload())
        case .uploadPart: try uploadPart(length: length)
        case .uploadPartCopy: try copyPart()
        case .completeMultipartUpload: try completeUpload(document)
        case .abortMultipartUpload: .respond(try abortUpload())
        case .listParts: .respond(try listParts())
        }
    }

    /// The ID of an owner is the number of a Unix user. MinIO ignores these headers.
    private func checkOwners() throws {
        func check(_ header: String, _ bucket: @autoclosure () throws -> [UInt8]) throws {
            guard let expected = request[header], !request.isLenient else { return }
            guard expected == "\(try store.bucket(try bucket()).attributes.user)" else {
                throw S3Error(.accessDenied, "The bucket's owner is not the user in \(header).")
            }
        }
        try check("x-amz-expected-bucket-owner", bucket)
        try check("x-amz-source-expected-bucket-owner", try request.copySource().bucket)
    }

    func expiration(of object: ObjectInfo) -> [HTTPField] {
        guard !store.isAnonymous else { return [] }
        return lifecycle.rules(of: bucket)?.header(for: object, at: address.key).map { [$0] } ?? []
    }
}

extension XMLWriter {
    mutating func add(_ checksum: ContentChecksum?) {
        if let checksum { add(checksum.algorithm.element, checksum.value.base64) }
    }
    mutating func addChecksum(of content: ObjectContent?) {
        guard let content, let algorithm = content.digests.checksum?.algorithm else { return }
        add(algorithm.element, content.checksumText)
        add("ChecksumType", content.checksumType)
    }
}

extension S3Error {
    /// The error that clients expect for a failure of the store.
    init(_ error: any Error) {
        // A request with a body would change the snapshot.
        guard let failure = error is SessionPool.SessionNeeded ? .readOnly : error as? FileError
        else {
            self = error as? S3Error ?? S3Error(.internalError, "The request failed: \(error).")
            return
        }
        let (code, message): (Code, String) =
            switch failure {
            case .accessDenied, .notPermitted:
                (.accessDenied, "The mode, the ACL or a flag of a file or directory denies access.")
            case .readOnly:
                (.accessDenied, "Snapshots, mirrors and demoted volumes are read-only.")
            case .quota:
                (
                    .quotaExceeded,
                    "The quota of the volume or of the key's user or group is exceeded."
                )
            case .noSpace: (.insufficientStorage, "The cell is full; see `martlet health`.")
            case .tooLarge: (.entityTooLarge, "The object exceeds the largest size of a file.")
            case .listTooLong, .range: (.metadataTooLarge, "The file has too much metadata.")
            case .tooManyLinks: (.invalidRequest, "The directory has too many subdirectories.")
            case .timedOut, .interrupted, .busy:
                (.serviceUnavailable, "The cell did not answer in time; see `martlet health`.")
            case _ where failure.isRace || failure == .crossDevice:
                (.serviceUnavailable, "Another client has changed the key's path; try again.")
            default: (.internalError, "The cell failed (\(failure)); see `martlet health`.")
            }
        self.init(code, message)
    }
}
