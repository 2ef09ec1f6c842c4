// The settings of a bucket whose features are always off. A request to keep one off succeeds.

package struct FixedSetting: Sendable {
    private let subject: String
    /// The root element of its document.
    private let root: String
    /// The error of a GET, for a setting that can be absent. Only such a one has a DELETE.
    private var absence: S3Error.Code?
    /// The values that the leaves of a document may have. A GET returns `shown`.
    private var accepted: [String] = []
    private var shown: (name: String, value: String)?

    /// An ACL grants nothing, so each of these is in effect.
    static let ownerships = ["ObjectWriter", "BucketOwnerPreferred", "BucketOwnerEnforced"]

    /// By their parameters.
    private static let all: [String: FixedSetting] = [
        "accelerate": .init(
            subject: "Acceleration", root: "AccelerateConfiguration", accepted: ["Suspended"]),
        "encryption": .init(
            subject: "Encryption", root: "ServerSideEncryptionConfiguration",
            absence: .noSuchEncryption),
        "logging": .init(subject: "Logging", root: "BucketLoggingStatus"),
        "notification": .init(subject: "Notification", root: "NotificationConfiguration"),
        "object-lock": .init(
            subject: "Object lock", root: "ObjectLockConfiguration", absence: .noSuchObjectLock),
        "ownershipControls": .init(
            subject: "Ownership control", root: "OwnershipControls", absence: .noSuchOwnership,
            accepted: ownerships),
        "publicAccessBlock": .init(
            subject: "A block of public access", root: "PublicAccessBlockConfiguration",
            absence: .noSuchAccessBlock, accepted: ["false"]),
        "replication": .init(
            subject: "Replication", root: "ReplicationConfiguration", absence: .noSuchReplication),
        "requestPayment": .init(
            subject: "Payment by requesters", root: "RequestPaymentConfiguration",
            accepted: ["BucketOwner"], shown: ("Payer", "BucketOwner")),
        "versioning": .init(
            subject: "Versioning", root: "VersioningConfiguration",
            accepted: ["Suspended", "Disabled"]),
        "website": .init(
            subject: "A website", root: "WebsiteConfiguration", absence: .noSuchWebsite),
    ]

    static var routes: [String: S3Operation] {
        var routes: [String: S3Operation] = [:]
        for (name, setting) in all {
            (routes["GET \(name)"], routes["PUT \(name)"]) = (.getBucketSetting, .putBucketSetting)
            if setting.absence != nil { routes["DELETE \(name)"] = .deleteBucketSetting }
        }
        return routes
    }

    /// The response to a request that routing has found to be about a fixed setting.
    package static func respond(to request: S3Request, document: [UInt8]) throws(S3Error)
        -> S3Response
    {
        guard let setting = request.query.lazy.compactMap({ all[$0.name] }).first else {
            throw .unsupported("This setting")
        }
        switch request.method {
        case "DELETE": return .noContent
        case "PUT":
            guard let element = try? XMLElement(document: document, root: setting.root),
                element.children.allSatisfy(setting.accepts)
            else { throw S3Error(.notImplemented, "\(setting.subject) is not supported.") }
            return S3Response()
        default:
            if let code = setting.absence {
                throw S3Error(code, "\(setting.subject) is not configured, and not supported.")
            }
            return S3Response(document: setting.root) { xml in
                if let (name, value) = setting.shown { xml.add(name, value) }
            }
        }
    }

    private func accepts(_ element: XMLElement) -> Bool {
        element.children.isEmpty
            ? accepted.contains(element.string) : element.children.allSatisfy(accepts)
    }
}
