// Buckets, and the documents that are stored with them.

package import Base
import Client
import MartletKit
import S3Protocol

/// An XML document in an extended attribute of a bucket.
enum BucketDocument: String {
    case tags, cors

    var attribute: [UInt8] { StoredRecord.attribute + ".\(rawValue)".utf8 }
}

extension ObjectStore {
    func bucket(_ name: [UInt8]) throws -> Description {
        try locate(try ObjectPath(ObjectAddress(bucket: name))).trail[0]
    }

    /// The directory of the buckets; nil if the key is limited to one bucket.
    private func root() throws -> Attributes? {
        guard case .all(let path) = scope else { return nil }
        let trail = try fileSystem.publisher.describe(
            path: path, from: .root, attribute: StoredRecord.attribute
        ).trail
        guard trail.count > path.count, trail[path.count].attributes.kind == .directory else {
            throw S3Error(.serviceUnavailable, "The gateway's --root is gone; create it again.")
        }
        return trail[path.count].attributes
    }

    /// All buckets, in the order of their names.
    package func buckets() throws -> [(name: [UInt8], attributes: Attributes)] {
        if case .single(let name) = scope { return [(name, try bucket(name).attributes)] }
        guard let root = try root() else { return [] }
        try caller.require([.read, .search], on: root)
        var found: [(name: [UInt8], attributes: Attributes)] = []
        try readPages(of: root.inode) { entries in
            let names = entries.filter { $0.kind == .directory }.map(\.name)
                .filter(ObjectPath.isBucket)
            for case (let name, let bucket?) in zip(names, try describe(names, in: root.inode)) {
                found.append((name, bucket.attributes))
            }
            return true
        }
        return found.sorted { $0.name.lexicographicallyPrecedes($1.name) }
    }

    /// Succeeds if the bucket exists and the caller may write to it.
    package func createBucket(_ name: [UInt8], location: String = "") throws {
        let taken = S3Error(.bucketAlreadyExists, "The name is in use; choose another one.")
        try retrying {
            do {
                return try caller.require([.write, .search], on: try bucket(name).attributes)
            } catch FileError.accessDenied {
                throw taken
            } catch let error as S3Error where error.code == .noSuchBucket {
                try ObjectPath.checkNew(bucket: name)
            }
            guard let root = try root() else { return }
            if let other = try describe([name], in: root.inode)[0],
                other.attributes.kind != .directory
            {
                throw taken
            }
            try caller.requireChange(in: root, of: nil)
            let value = location.isEmpty ? nil : StoredRecord.bucket(location: location).bytes
            let directory = NewDirectory(name: name, mode: 0o777, value: value)
            _ = try fileSystem.publisher.publish(nil, publication(in: root, creating: [directory]))
        }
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
                "The bucket is not empty. It may have files that only a mount can see.")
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
        let bucket = try bucket(name).attributes
        try caller.require(.read, on: bucket)
        return try attribute(document.attribute, of: bucket.inode)
    }

    /// Nil removes the document. Only the owner of a bucket may change it.
    func setDocument(_ document: BucketDocument, of name: [UInt8], to value: [UInt8]?) throws {
        let bucket = try bucket(name).attributes
        guard caller.owns(bucket) else {
            throw S3Error(.accessDenied, "Only the owner of a bucket can configure it.")
        }
        if let value {
            guard value.count <= Limits.attributeValue else {
                throw S3Error(.messageTooLong, "The configuration is limited to 64 KiB.")
            }
            return try fileSystem.setExtendedAttribute(
                bucket.inode, document.attribute, value, flags: [])
        }
        do {
            try fileSystem.removeExtendedAttribute(bucket.inode, document.attribute)
        } catch FileError.noAttribute {
            // There was none to remove.
        }
    }
}
