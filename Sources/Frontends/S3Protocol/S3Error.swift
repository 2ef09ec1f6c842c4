// The errors of the S3 API.

/// A refused request. Clients act on `code`; `message` gives the cause and the remedy to people.
package struct S3Error: Error, Sendable {
    /// The raw value is the code of the API.
    package enum Code: String, Sendable {
        case accessDenied = "AccessDenied"
        case accessForbidden = "AccessForbidden"
        case authorizationHeaderMalformed = "AuthorizationHeaderMalformed"
        case authorizationQueryMalformed = "AuthorizationQueryParametersError"
        case badDigest = "BadDigest"
        case badRequest = "BadRequest"
        case bucketAlreadyExists = "BucketAlreadyExists"
        case bucketAlreadyOwned = "BucketAlreadyOwnedByYou"
        case bucketNotEmpty = "BucketNotEmpty"
        case contentHashMismatch = "XAmzContentSHA256Mismatch"
        case entityTooLarge = "EntityTooLarge"
        case entityTooSmall = "EntityTooSmall"
        case formTooLarge = "MaxPostPreDataLengthExceededError"
        case headersTooLarge = "RequestHeaderSectionTooLarge"
        case incompleteBody = "IncompleteBody"
        case insufficientStorage = "InsufficientStorage"
        case internalError = "InternalError"
        case invalidAccessKey = "InvalidAccessKeyId"
        case invalidArgument = "InvalidArgument"
        case invalidBucketName = "InvalidBucketName"
        case invalidBucketState = "InvalidBucketState"
        case invalidDigest = "InvalidDigest"
        case invalidPart = "InvalidPart"
        case invalidPartOrder = "InvalidPartOrder"
        case invalidPolicyDocument = "InvalidPolicyDocument"
        case invalidRange = "InvalidRange"
        case invalidRequest = "InvalidRequest"
        case invalidTag = "InvalidTag"
        case invalidURI = "InvalidURI"
        case keyConflict = "KeyConflict"
        case keyTooLong = "KeyTooLongError"
        case malformedForm = "MalformedPOSTRequest"
        case malformedPolicy = "MalformedPolicy"
        case malformedTrailer = "MalformedTrailerError"
        case malformedXML = "MalformedXML"
        case messageTooLong = "MaxMessageLengthExceeded"
        case metadataTooLarge = "MetadataTooLarge"
        case methodNotAllowed = "MethodNotAllowed"
        case missingContentLength = "MissingContentLength"
        case noSuchAccessBlock = "NoSuchPublicAccessBlockConfiguration"
        case noSuchBucket = "NoSuchBucket"
        case noSuchCORS = "NoSuchCORSConfiguration"
        case noSuchEncryption = "ServerSideEncryptionConfigurationNotFoundError"
        case noSuchKey = "NoSuchKey"
        case noSuchLifecycle = "NoSuchLifecycleConfiguration"
        case noSuchObjectLock = "ObjectLockConfigurationNotFoundError"
        case noSuchOwnership = "OwnershipControlsNotFoundError"
        case noSuchPolicy = "NoSuchBucketPolicy"
        case noSuchReplication = "ReplicationConfigurationNotFoundError"
        case noSuchTagSet = "NoSuchTagSet"
        case noSuchUpload = "NoSuchUpload"
        case noSuchWebsite = "NoSuchWebsiteConfiguration"
        case notImplemented = "NotImplemented"
        case preconditionFailed = "PreconditionFailed"
        case quotaExceeded = "QuotaExceeded"
        case requestTimeout = "RequestTimeout"
        case serviceUnavailable = "ServiceUnavailable"
        case signatureMismatch = "SignatureDoesNotMatch"
        case slowDown = "SlowDown"
        case timeTooSkewed = "RequestTimeTooSkewed"

        package var status: Int {
            switch self {
            case .accessDenied, .accessForbidden, .invalidAccessKey, .quotaExceeded,
                .signatureMismatch, .timeTooSkewed:
                403
            case .noSuchBucket, .noSuchCORS, .noSuchEncryption, .noSuchKey, .noSuchLifecycle,
                .noSuchPolicy, .noSuchTagSet, .noSuchUpload, .noSuchAccessBlock, .noSuchObjectLock,
                .noSuchOwnership, .noSuchReplication, .noSuchWebsite:
                404
            case .methodNotAllowed: 405
            case .bucketAlreadyExists, .bucketAlreadyOwned, .bucketNotEmpty, .invalidBucketState,
                .keyConflict:
                409
            case .missingContentLength: 411
            case .preconditionFailed: 412
            case .invalidRange: 416
            case .internalError: 500
            case .notImplemented: 501
            case .serviceUnavailable, .slowDown: 503
            case .insufficientStorage: 507
            default: 400
            }
        }
    }

    package let code: Code
    package let message: String
    /// Further headers of the response.
    package var headers: [HTTPField] = []

    package init(_ code: Code, _ message: String) { (self.code, self.message) = (code, message) }

    /// `feature` is the subject of the message.
    package static func unsupported(_ feature: String) -> S3Error {
        S3Error(.notImplemented, "\(feature) is not supported; send the request without it.")
    }

    package func response(requestID: String) -> S3Response {
        var response = S3Response(document: "Error", hasNamespace: false) { xml in
            xml.add("Code", code.rawValue)
            xml.add("Message", message)
            xml.add("RequestId", requestID)
        }
        response.status = code.status
        response.headers += headers
        return response
    }
}
