// The policy of a bucket. It can only open objects and listings to requests without a signature.
//
// Invariant: a policy is accepted only if each of its elements is implemented (G3).

import Base

package struct BucketPolicy: Sendable {
    /// A key, or with a final `*` all keys that start with it.
    private struct Pattern {
        var text: [UInt8] = []
        var isPrefix = true

        func matches(_ key: [UInt8]) -> Bool { isPrefix ? key.starts(with: text) : key == text }
    }

    private var objects: [Pattern] = []
    /// For the parameter `prefix` of a listing.
    private var listings: [Pattern] = []
    private var opensLocation = false

    /// It is the same for a missing bucket, so that the names of buckets stay secret.
    package static let closed = S3Error(
        .accessDenied, "No policy opens this to anonymous access; sign the request.")

    package static func canOpen(_ operation: S3Operation) -> Bool {
        [.getObject, .headObject, .listObjects, .listObjectsV2, .headBucket, .getBucketLocation]
            .contains(operation)
    }

    package func opens(_ key: [UInt8]) -> Bool { objects.contains { $0.matches(key) } }

    package func allows(_ operation: S3Operation, _ request: S3Request) -> Bool {
        switch operation {
        case .getObject, .headObject: opens(request.address.key)
        case .listObjects, .listObjectsV2: listings.contains { $0.matches(request.listedPrefix) }
        case .headBucket: listings.contains { $0.matches([]) }
        case .getBucketLocation: opensLocation
        default: false
        }
    }

    /// Also reads the stored document. That of a renamed or cloned bucket names another bucket.
    package init(document: [UInt8], bucket: [UInt8]) throws(S3Error) {
        guard document.count <= S3Limits.policy else {
            throw Self.malformed("it is limited to 20 KiB")
        }
        let root = try JSON(policy: document, malformed: Self.malformed)
        try Self.allow(["Version", "Id", "Statement"], in: root)
        guard
            ["2012-10-17", "2008-10-17"].contains((root["Version"] ?? .string("2008-10-17")).text),
            let statements = root["Statement"].map({ $0.items ?? [$0] }), !statements.isEmpty
        else { throw Self.malformed("it needs the Version 2012-10-17 and a Statement") }
        for statement in statements { try add(statement, bucket) }
    }

    private mutating func add(_ statement: JSON, _ bucket: [UInt8]) throws(S3Error) {
        try Self.allow(
            ["Sid", "Effect", "Principal", "Action", "Resource", "Condition"], in: statement)
        guard let effect = statement["Effect"]?.text, ["Allow", "Deny"].contains(effect),
            let principal = statement["Principal"]
        else { throw Self.malformed("a statement needs an Effect and a Principal") }
        guard effect == "Allow" else { throw Self.unsupported("the effect Deny") }
        if principal.text == nil { try Self.allow(["AWS"], in: principal) }
        guard try Self.texts(principal["AWS"] ?? principal, "Principal") == ["*"] else {
            throw Self.unsupported("a principal other than *")
        }
        let (namesBucket, keys) = try Self.resources(of: statement, bucket)
        let prefixes = try statement["Condition"].flatMap(Self.prefixes(of:))
        for action in try Self.texts(statement["Action"], "Action") {
            switch (action.lowercased(), prefixes) {
            case ("s3:listbucket", _): if namesBucket { listings += prefixes ?? [Pattern()] }
            case ("s3:getbucketlocation", nil): opensLocation = opensLocation || namesBucket
            case ("s3:getobject", nil): objects += keys
            // An object has no other versions.
            case ("s3:getobjectversion", nil): break
            case (_, nil): throw Self.unsupported("the action \(action.prefix(64))")
            default: throw Self.unsupported("a condition on \(action.prefix(64))")
            }
            guard action.lowercased().hasPrefix("s3:getobject") ? !keys.isEmpty : namesBucket else {
                throw Self.malformed(
                    "\(action) applies to no resource of its statement; objects are BUCKET/*, and "
                        + "listings are BUCKET")
            }
        }
    }

    private static func resources(of statement: JSON, _ bucket: [UInt8]) throws(S3Error) -> (
        namesBucket: Bool, keys: [Pattern]
    ) {
        var (namesBucket, keys) = (false, [Pattern]())
        for resource in try texts(statement["Resource"], "Resource") {
            let (name, key) = ArraySlice((resource.after("arn:aws:s3:::") ?? "").utf8).cut(at: "/")
            guard name.elementsEqual(bucket) else {
                throw malformed(
                    "each resource must start with arn:aws:s3:::\(String(utf8: bucket))")
            }
            if let key { keys.append(try pattern(key)) } else { namesBucket = true }
        }
        return (namesBucket, keys)
    }

    /// Nil for an empty condition.
    private static func prefixes(of condition: JSON) throws(S3Error) -> [Pattern]? {
        try allow(["StringEquals", "StringLike"], in: condition)
        let (exact, like) = (condition["StringEquals"], condition["StringLike"])
        guard exact == nil || like == nil else { throw unsupported("two conditions") }
        guard let test = exact ?? like else { return nil }
        try allow(["s3:prefix"], in: test)
        return try texts(test["s3:prefix"], "s3:prefix").map { (text) throws(S3Error) in
            like == nil
                ? Pattern(text: Array(text.utf8), isPrefix: false)
                : try pattern(ArraySlice(text.utf8))
        }
    }

    private static func pattern(_ text: ArraySlice<UInt8>) throws(S3Error) -> Pattern {
        let (start, rest) = text.cut(at: "*")
        guard rest?.isEmpty != false, !start.contains(UInt8(ascii: "?")),
            !zip(start, start.dropFirst()).contains(where: { [$0, $1].elementsEqual("${".utf8) })
        else { throw unsupported("a variable, or a wildcard other than a final *") }
        return Pattern(text: Array(start), isPrefix: rest != nil)
    }

    private static func texts(_ value: JSON?, _ name: String) throws(S3Error) -> [String] {
        let items = value.map { $0.items ?? [$0] } ?? []
        let texts = items.compactMap(\.text)
        guard !texts.isEmpty, texts.count == items.count else {
            throw malformed("\(name) must be a string or a list of strings")
        }
        return texts
    }

    private static func allow(_ names: [String], in value: JSON) throws(S3Error) {
        guard case .object(let fields) = value else {
            throw malformed("an object with distinct names is expected")
        }
        if let other = fields.first(where: { !names.contains($0.0) }) {
            throw unsupported("the element \(other.0.prefix(64))")
        }
    }

    private static func malformed(_ reason: String) -> S3Error {
        S3Error(.malformedPolicy, "The policy is not valid: \(reason).")
    }
    private static func unsupported(_ subject: String) -> S3Error {
        S3Error(
            .notImplemented,
            "The policy has \(subject). A policy can only allow s3:GetObject, s3:ListBucket and "
                + "s3:GetBucketLocation to everyone; use keys, modes and ACLs for other access.")
    }
}

extension S3Request {
    package var listedPrefix: [UInt8] {
        let prefix = parameter("prefix") ?? []
        return isLenient ? Array(prefix.drop { $0 == .slash }) : prefix
    }
}
