// Buckets, and the documents that are stored with them.

package import Base
import Client
import MartletKit
import Platform
import S3Protocol

/// A document in an extended attribute of a bucket.
enum BucketDocument {
    case tags, cors, policy, lifecycle
    case setting(BucketSetting)

    private var name: String {
        switch self {
        case .tags: "tags"
        case .cors: "cors"
        case .policy: "policy"
        case .lifecycle: "lifecycle"
        case .setting(let setting): setting.rawValue
        }
    }

    /// Whoever may write to a directory can set its `user` attributes. Only root can set the
    /// others, which can open, close or remove objects (G16).
    var needsRoot: Bool {
        switch self {
        case .tags, .cors: false
        case .policy, .lifecycle, .setting: true
        }
    }
    var attribute: [UInt8] {
        let prefix = needsRoot ? ExtendedAttribute.bucketRulePrefix : Array("user.martlet.s3.".utf8)
        return prefix + name.utf8
    }
}

extension ObjectStore {
    func bucket(_ name: [UInt8]) throws -> Description {
        try locate(try ObjectPath(ObjectAddress(bucket: name))).trail[0]
    }

    /// The directory of the buckets; nil if the key is limited to one bucket.
    private func root() throws -> Attributes? {
        guard case .all(let path) = scope else { return nil }
        let trail = try trail(to: path).trail
        guard trail.count > path.count, trail[path.count].attributes.kind == .directory else {
            throw S3Error(.serviceUnavailable, "The gateway's --root is gone; create it again.")
        }
        return trail[path.count].attributes
    }

    /// The buckets that the caller may list, in the order of their names.
    package func buckets(attribute: [UInt8] = StoredRecord.attribute) throws -> [(
        name: [UInt8], directory: Description
    )] {
        switch scope {
        case .single(let name), .part(let name, _, _):
            return [(name, try walk([], in: name, attribute: attribute).trail[0])]
        case .all: break
        }
        guard let root = try root() else { return [] }
        try caller.require([.read, .search], on: root)
        var found: [(name: [UInt8], directory: Description)] = []
        try readPages(of: root.inode) { entries in
            let names = entries.filter { $0.kind == .directory }.map(\.name)
                .filter(ObjectPath.isBucket)
            let described = try describe(names, in: root.inode, attribute: attribute)
            let closed = try closed(among: names, described, in: root.inode)
            for case (let name, let bucket?) in zip(names, described) where !closed.contains(name) {
                found.append((name, bucket))
            }
            return true
        }
        return found.sorted { $0.name.lexicographicallyPrecedes($1.name) }
    }

    /// Returns false if the bucket exists and the caller may write to it.
    @discardableResult package func createBucket(_ name: [UInt8], location: String = "") throws
        -> Bool
    {
        let taken = S3Error(.bucketAlreadyExists, "The name is in use; choose another one.")
        return try retrying {
            do {
                try requireOfBucket([.write, .search], try bucket(name).attributes)
                return false
            } catch FileError.accessDenied {
                throw taken
            } catch let error as S3Error where error.code == .noSuchBucket {
                try ObjectPath.checkNew(bucket: name)
            }
            guard let root = try root() else { return false }
            if let other = try describe([name], in: root.inode)[0],
                other.attributes.kind != .directory
            {
                throw taken
            }
            try caller.requireChange(in: root, of: nil)
            let value = location.isEmpty ? nil : StoredRecord.bucket(location: location).bytes
            let directory = NewDirectory(name: name, mode: newMode(of: .directory), value: value)
            _ = try fileSystem.publisher.publish(nil, publication(in: root, creating: [directory]))
            return true
        }
    }

    /// A key for a prefix needs no right to its bucket, of which it sees only that prefix.
    func requireOfBucket(_ wanted: Rights, _ bucket: Attributes) throws {
        if scope.prefix == nil { try (sponsor ?? caller).require(wanted, on: bucket) }
    }

    /// Also discards the uploads of a bucket that has no objects.
    package func deleteBucket(_ name: [UInt8]) throws {
        try retrying {
            let bucket = try bucket(name).attributes
            guard let root = try root() else {
                throw S3Error(.accessDenied, "A key for one bucket cannot delete that bucket.")
            }
            try caller.requireChange(in: root, of: bucket)
            guard bucket.volume == root.volume else {
                throw S3Error(
                    .invalidBucketState, "The bucket is a volume; use `martlet volume remove`.")
            }
            let notEmpty = S3Error(
                .bucketNotEmpty,
                "The bucket is not empty. It may have files that only a mount can see, or the "
                    + "directory of a client key.")
            guard try list(name, ListingPage(limit: 1)).count == 0,
                try removeUnusedEntries(of: bucket, except: ObjectPath.uploads)
            else { throw notEmpty }
            try discardUploads(in: name) { _, _ in true }
            guard try removeUnusedEntries(of: bucket) else { throw notEmpty }
            try fileSystem.publisher.remove(
                root.inode, name, if: .unchanged(try fileSystem.attributes(bucket.inode)),
                by: removals.continued())
        }
    }

    func document(_ document: BucketDocument, of name: [UInt8]) throws -> [UInt8]? {
        guard scope.prefix == nil else { throw Self.outsideKey }
        let bucket = try walk([], in: name, attribute: document.attribute).trail[0]
        try caller.require(.read, on: bucket.attributes)
        return bucket.value
    }

    /// Rules that a mount has made invalid count as absent.
    func rules(of bucket: [UInt8]) throws -> CORSRules? {
        try document(.cors, of: bucket).flatMap { try? CORSRules(document: $0) }
    }
    func policy(of bucket: [UInt8]) throws -> (policy: BucketPolicy, bucket: Attributes)? {
        let found = try walk([], in: bucket, attribute: BucketDocument.policy.attribute).trail[0]
        let policy = found.value.flatMap { BucketPolicy.cached(document: $0, bucket: bucket) }
        return policy.map { ($0, found.attributes) }
    }

    func values(of setting: BucketSetting, in bucket: [UInt8]) throws -> SettingValues? {
        let attribute = BucketDocument.setting(setting).attribute
        let stored = try walk([], in: bucket, attribute: attribute).trail[0].value
        return stored.flatMap { SettingValues(setting, stored: $0, of: bucket) }
    }
    func blocks(_ flag: PublicAccessBlock, in bucket: [UInt8]) throws -> Bool {
        try values(of: .publicAccessBlock, in: bucket)?.has(flag) == true
    }

    func configurableBucket(_ name: [UInt8]) throws -> Attributes {
        let bucket = try bucket(name).attributes
        guard scope.prefix == nil else { throw Self.outsideKey }
        guard caller.owns(bucket) else {
            throw S3Error(.accessDenied, "Only the owner of a bucket can configure it.")
        }
        return bucket
    }

    private func writer(of document: BucketDocument) -> FileSystem {
        document.needsRoot ? steward ?? fileSystem : fileSystem
    }

    /// Refuses a change that this gateway could make in no bucket.
    func requireStorable(_ document: BucketDocument, _ value: [UInt8]?) throws {
        guard value?.count ?? 0 <= Limits.attributeValue else {
            throw S3Error(.messageTooLong, "The configuration is limited to 64 KiB.")
        }
        guard !document.needsRoot || writer(of: document).ownKey?.squashesRoot != true else {
            throw S3Error(
                .accessDenied,
                "This needs a gateway with the cell key, or with a key that has --no-root-squash.")
        }
    }

    /// Nil removes the document.
    func setDocument(_ document: BucketDocument, of name: [UInt8], to value: [UInt8]?) throws {
        let bucket = try configurableBucket(name)
        if value == nil, try attribute(document.attribute, of: bucket.inode) == nil { return }
        try requireStorable(document, value)
        let writer = self.writer(of: document)
        do {
            if let value {
                try writer.setExtendedAttribute(bucket.inode, document.attribute, value, flags: [])
            } else {
                try writer.removeExtendedAttribute(bucket.inode, document.attribute)
            }
        } catch FileError.noAttribute {
            // Another request has removed it.
        }
    }
}

extension BucketPolicy {
    private static let cacheLimit = 256
    /// By the bucket's name and the whole document, so an entry cannot become stale.
    private static let cache = Locked<[[[UInt8]]: BucketPolicy?]>([:])

    /// Nil for an invalid document. Each anonymous request needs the policy, and decoding even a
    /// short one takes 50 µs.
    fileprivate static func cached(document: [UInt8], bucket: [UInt8]) -> BucketPolicy? {
        let key = [bucket, document]
        if let known = cache.withLock({ $0[key] }) { return known }
        let policy = try? BucketPolicy(document: document, bucket: bucket)
        cache.withLock { cache in
            if cache.count >= cacheLimit { cache = [:] }
            cache[key] = .some(policy)
        }
        return policy
    }
}
