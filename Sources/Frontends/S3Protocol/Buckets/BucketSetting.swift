// The settings of a bucket that are a few named values. A GET returns what a PUT has accepted.
//
// Invariant: a value is accepted only if the gateway enforces it, or it keeps a feature off (G3).

/// The raw value is the parameter of its requests.
package enum BucketSetting: String, Sendable, CaseIterable {
    case accelerate, encryption, logging, notification, ownershipControls, publicAccessBlock
    case replication, requestPayment, versioning, website
    case objectLock = "object-lock"

    fileprivate struct Field {
        let name: String
        let choices: [String]
        /// Its value if a document omits it.
        var initial: String?
    }
    fileprivate struct Schema {
        let root: String
        /// The only child of the root, if the fields are within one.
        var wrapper: String?
        var fields: [Field] = []
        /// The error of a GET, for a setting that can be absent. Only such a one has a DELETE.
        var absence: S3Error.Code?
        /// The subject of messages, if the gateway lacks the feature.
        var missingFeature: String?
    }

    static let ownerships = ["ObjectWriter", "BucketOwnerPreferred", "BucketOwnerEnforced"]

    fileprivate var schema: Schema {
        switch self {
        case .accelerate:
            Schema(
                root: "AccelerateConfiguration",
                fields: [Field(name: "Status", choices: ["Suspended"])],
                missingFeature: "Acceleration")
        case .encryption:
            Schema(
                root: "ServerSideEncryptionConfiguration", absence: .noSuchEncryption,
                missingFeature: "Encryption")
        case .logging: Schema(root: "BucketLoggingStatus", missingFeature: "Logging")
        case .notification:
            Schema(root: "NotificationConfiguration", missingFeature: "Notification")
        case .objectLock:
            Schema(
                root: "ObjectLockConfiguration", absence: .noSuchObjectLock,
                missingFeature: "Object lock")
        case .ownershipControls:
            Schema(
                root: "OwnershipControls", wrapper: "Rule",
                fields: [Field(name: "ObjectOwnership", choices: Self.ownerships)],
                absence: .noSuchOwnership)
        case .publicAccessBlock:
            Schema(
                root: "PublicAccessBlockConfiguration",
                fields: PublicAccessBlock.allCases.map {
                    Field(name: $0.rawValue, choices: ["false", "true"], initial: "false")
                }, absence: .noSuchAccessBlock)
        case .replication:
            Schema(
                root: "ReplicationConfiguration", absence: .noSuchReplication,
                missingFeature: "Replication")
        case .requestPayment:
            Schema(
                root: "RequestPaymentConfiguration",
                fields: [Field(name: "Payer", choices: ["BucketOwner"], initial: "BucketOwner")],
                missingFeature: "Payment by requesters")
        case .versioning:
            Schema(
                root: "VersioningConfiguration",
                fields: [
                    Field(name: "Status", choices: ["Suspended", "Disabled"]),
                    Field(name: "MfaDelete", choices: ["Disabled"]),
                ], missingFeature: "Versioning")
        case .website:
            Schema(
                root: "WebsiteConfiguration", absence: .noSuchWebsite, missingFeature: "A website")
        }
    }

    static var routes: [String: S3Operation] {
        var routes: [String: S3Operation] = [:]
        for setting in allCases {
            let name = setting.rawValue
            (routes["GET \(name)"], routes["PUT \(name)"]) = (.getBucketSetting, .putBucketSetting)
            if setting.schema.absence != nil { routes["DELETE \(name)"] = .deleteBucketSetting }
        }
        return routes
    }

    /// For a request that routing has found to be about a setting.
    package init(of request: S3Request) throws(S3Error) {
        guard let setting = request.query.compactMap({ Self(rawValue: $0.name) }).first else {
            throw .unsupported("This setting")
        }
        self = setting
    }

    /// The response to a GET, if the bucket has stored nothing.
    package func initialResponse() throws(S3Error) -> S3Response {
        guard let code = schema.absence else { return SettingValues(self).response }
        let lack = schema.missingFeature.map { "\($0) is not configured, and not supported." }
        throw S3Error(code, lack ?? "The bucket has no \(schema.root).")
    }
}

/// The flags of the setting `publicAccessBlock`. The raw value is the name of the element.
package enum PublicAccessBlock: String, Sendable, CaseIterable {
    case newACLs = "BlockPublicAcls"
    /// This is always in effect, because no request can store a public ACL.
    case existingACLs = "IgnorePublicAcls"
    case newPolicy = "BlockPublicPolicy"
    case existingPolicy = "RestrictPublicBuckets"

    package var refusal: S3Error {
        S3Error(.accessDenied, "The bucket's public access block has \(rawValue); turn that off.")
    }
}

/// The valid values of one setting.
package struct SettingValues: Equatable, Sendable {
    package let setting: BucketSetting
    /// By the names of the fields.
    private var values: [String: String] = [:]

    fileprivate init(_ setting: BucketSetting) {
        self.setting = setting
        for field in setting.schema.fields { values[field.name] = field.initial }
    }

    package init(_ setting: BucketSetting, document: [UInt8]) throws(S3Error) {
        self.init(setting)
        do throws(S3Error) {
            try read(document)
        } catch {
            guard let feature = setting.schema.missingFeature else { throw error }
            throw S3Error(.notImplemented, "\(feature) is not supported.")
        }
    }

    /// The ownership control that a CreateBucket asks for.
    package init?(ownershipOf request: S3Request) {
        guard let value = request["x-amz-object-ownership"],
            BucketSetting.ownerships.contains(value)
        else { return nil }
        self.init(.ownershipControls)
        values["ObjectOwnership"] = value
    }

    /// Nil if the values are invalid, or belong to another bucket (G16). A block of public access
    /// holds under any name, because it can only close a bucket.
    package init?(_ setting: BucketSetting, stored: [UInt8], of bucket: [UInt8]) {
        let (name, document) = stored[...].cut(at: "/")
        guard let document, name.elementsEqual(bucket) || setting == .publicAccessBlock,
            let found = try? Self(setting, document: Array(document))
        else { return nil }
        self = found
    }

    /// Nil if a bucket that has stored nothing gives the same response.
    package func stored(for bucket: [UInt8]) -> [UInt8]? {
        if setting.schema.absence == nil, self == Self(setting) { return nil }
        return bucket + [.slash] + response.body
    }

    private mutating func read(_ document: [UInt8]) throws(S3Error) {
        let schema = setting.schema
        var parent = try XMLElement(document: document, root: schema.root)
        // A GET could not return such a document.
        if schema.fields.isEmpty, schema.absence != nil { throw .unsupported(schema.root) }
        if let wrapper = schema.wrapper {
            try parent.allowOnce(wrapper)
            parent = try parent.require(wrapper)
            for field in schema.fields { _ = try parent.require(field.name) }
        }
        guard parent.text.allSatisfy({ $0 <= 0x20 }) else {
            throw XMLElement.malformed("\(parent.name) has text")
        }
        // Clients write both `true` and `TRUE`, and both `MfaDelete` and `MFADelete`.
        var unread = schema.fields
        for element in parent.children {
            let (name, text) = (element.name.lowercased(), element.string.lowercased())
            guard let index = unread.firstIndex(where: { $0.name.lowercased() == name }) else {
                throw XMLElement.malformed("\(element.name.prefix(64)) is unknown or repeated")
            }
            let field = unread.remove(at: index)
            guard element.children.isEmpty,
                let value = field.choices.first(where: { $0.lowercased() == text })
            else {
                let choices = field.choices.joined(separator: " or ")
                throw XMLElement.malformed("\(field.name) must be \(choices)")
            }
            values[field.name] = value
        }
    }

    package var response: S3Response {
        let schema = setting.schema
        func write(_ xml: inout XMLWriter) {
            for field in schema.fields { xml.add(field.name, values[field.name]) }
        }
        return S3Response(document: schema.root) { xml in
            if let wrapper = schema.wrapper { xml.element(wrapper, write) } else { write(&xml) }
        }
    }

    package func has(_ flag: PublicAccessBlock) -> Bool { values[flag.rawValue] == "true" }

    /// Whether each upload counts as one with the ACL `bucket-owner-full-control`.
    package var enforcesOwner: Bool { values["ObjectOwnership"] == "BucketOwnerEnforced" }
}
