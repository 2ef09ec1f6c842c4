// The operations on buckets and their settings.

import Base
import MartletKit
import S3Protocol

extension S3Call {
    private static let region = "us-east-1"

    func listBuckets() throws -> S3Response {
        let limit = try request.number("max-buckets") ?? .max
        guard limit > 0 else { throw S3Error(.invalidArgument, "max-buckets must be positive.") }
        var page = ListingPage<Timestamp>(
            prefix: request.parameter("prefix") ?? [], marker: try continuation() ?? [],
            limit: limit)
        for (name, directory) in try store.buckets() {
            let bucket = directory.attributes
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
        var settings: [(document: BucketDocument, value: [UInt8]?)] = []
        if !document.isEmpty {
            let root = try XMLElement(document: document, root: "CreateBucketConfiguration")
            try root.allowOnce("LocationConstraint", "Tags")
            location = root.first("LocationConstraint")?.text ?? []
            if let list = root.first("Tags"), !list.children.isEmpty {
                let tags = try TagSet(list: list, limit: TagSet.bucketLimit)
                settings.append((document: .tags, value: tags.response.body))
            }
        }
        if let values = SettingValues(ownershipOf: request) {
            settings.append((document: .setting(values.setting), value: values.stored(for: bucket)))
        }
        for setting in settings { try store.requireStorable(setting.document, setting.value) }
        guard location.count <= StoredRecord.locationLength else {
            throw S3Error(.invalidArgument, "The name of a region is limited to 64 bytes.")
        }
        let region = String(utf8: location)
        // Amazon S3 accepts the repetition only in its first region.
        guard
            try store.createBucket(bucket, location: region) || ["", Self.region].contains(region)
        else { throw S3Error(.bucketAlreadyOwned, "The bucket exists already, and is yours.") }
        // A repetition sets them too, because its first attempt may have ended here.
        for setting in settings {
            try store.setDocument(setting.document, of: bucket, to: setting.value)
        }
        let path = String(utf8: bucket.percentEncoded(keepingSlash: false))
        return S3Response(headers: [HTTPField("location", "/" + path)])
    }

    private func region(of bucket: Description) -> String {
        if case .bucket(let location)? = StoredRecord(bucket.value) {
            location
        } else {
            Self.region
        }
    }

    func headBucket() throws -> S3Response {
        let found = try store.bucket(bucket)
        try store.requireOfBucket(.search, found.attributes)
        let header = HTTPField("x-amz-bucket-region", region(of: found))
        return S3Response(headers: header.isValid ? [header] : [])
    }

    func deleteBucket() throws -> S3Response {
        try store.deleteBucket(bucket)
        return .noContent
    }

    func bucketLocation() throws -> S3Response {
        let location = region(of: try store.bucket(bucket))
        return S3Response(document: "LocationConstraint") { xml in
            if location != Self.region { xml.write(location) }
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

    func bucketLifecycle() throws -> S3Response {
        guard let document = try store.document(.lifecycle, of: bucket),
            let rules = LifecycleRules(stored: document, of: bucket)
        else { throw S3Error(.noSuchLifecycle, "The bucket has no lifecycle configuration.") }
        return rules.response
    }

    func setBucketLifecycle(_ document: [UInt8]?) throws -> S3Response {
        let rules = try document.map { try LifecycleRules(of: request, document: $0) }
        let stored = rules?.stored(for: bucket)
        try store.setDocument(.lifecycle, of: bucket, to: stored)
        lifecycle.note(stored, of: bucket)
        guard let rules else { return .noContent }
        return S3Response(headers: [rules.transitionSize])
    }

    func bucketSetting() throws -> S3Response {
        let setting = try BucketSetting(of: request)
        _ = try store.bucket(bucket)
        return try store.values(of: setting, in: bucket)?.response ?? setting.initialResponse()
    }

    func setBucketSetting(_ document: [UInt8]) throws -> S3Response {
        let values = try SettingValues(try BucketSetting(of: request), document: document)
        try store.setDocument(.setting(values.setting), of: bucket, to: values.stored(for: bucket))
        return S3Response()
    }
}
