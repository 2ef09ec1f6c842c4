// Buckets and objects as directories and files, for one access key. All calls block. They throw
// `S3Error`, or the `FileError` of a failed request to the cell.
//
// The store keeps no state that another gateway would need. Each change of an object is a single
// `publish` or `remove`, whose condition the masters check (G7).

import Base
package import Client
import ClientSessions
package import MartletKit
package import S3Protocol

/// Where the buckets are, as seen from the root directory of a session.
package enum BucketScope: Hashable, Sendable {
    /// They are the subdirectories of this path.
    case all(root: [[UInt8]])
    /// The session's root is the only bucket.
    case single(name: [UInt8])
}

package struct ObjectStore: Sendable {
    /// Sizes that the simulator reduces.
    package struct Tuning: Sendable {
        package var smallestPart = S3Limits.smallestPart
        /// In a volume, objects of this size and more are frozen, so that copies can be clones.
        package var frozenSize: UInt64 = 4 << 20

        package init() {}
    }
    /// Attempts of a change whose path others keep changing.
    private static let attempts = 64

    let caller: CallerContext
    var scope: BucketScope
    let names: NameCache
    let tuning: Tuning
    let random: @Sendable () -> UInt64
    let removals: RemovalCounter
    /// A client with the cell key. It creates a bucket's directory for uploads if the caller may
    /// write only further down.
    var steward: FileSystem?
    var fileSystem: FileSystem { caller.fileSystem }

    package init(
        _ fileSystem: FileSystem, as credentials: Credentials, scope: BucketScope, names: NameCache,
        tuning: Tuning = Tuning(), random: @escaping @Sendable () -> UInt64
    ) {
        caller = CallerContext(fileSystem: fileSystem, credentials: credentials)
        (self.scope, self.names, self.tuning, self.random) = (scope, names, tuning, random)
        removals = RemovalCounter(user: credentials.user, first: random())
    }

    /// Follows `names` from a bucket, as far as they exist. The trail starts with the bucket.
    func walk(_ names: [[UInt8]], in bucket: [UInt8], opens: Bool = false) throws -> (
        trail: [Description], file: StoredFile?
    ) {
        let above: [[UInt8]]
        switch scope {
        case .all(let root): above = root + [bucket]
        case .single(let name):
            guard name == bucket else {
                throw S3Error(.accessDenied, "This access key is limited to another bucket.")
            }
            above = []
        }
        let (trail, open) = try fileSystem.publisher.describe(
            path: above + names, from: .root, attribute: StoredRecord.attribute, opens: opens)
        let file = open.map { StoredFile($0, trail[trail.count - 1].attributes, in: fileSystem) }
        // The root of the buckets is the first directory whose permissions apply.
        for entry in trail.prefix(above.count + names.count).dropFirst(max(0, above.count - 1))
        where entry.attributes.kind == .directory {
            try caller.require(.search, on: entry.attributes)
        }
        guard trail.count > above.count, trail[above.count].attributes.kind == .directory else {
            throw S3Error.noSuchBucket
        }
        return (Array(trail[above.count...]), file)
    }

    func locate(_ path: ObjectPath) throws -> ObjectLocation {
        ObjectLocation(path: path, trail: try walk(path.names, in: path.bucket).trail)
    }

    /// Repeats `body` while it fails because another client has changed its path meanwhile (G8).
    func retrying<Value>(_ body: () throws -> Value) throws -> Value {
        for _ in 0..<Self.attempts {
            do {
                return try body()
            } catch let error as FileError where error.isRace {
                continue
            }
        }
        throw S3Error(.slowDown, "Other clients keep changing this key; try again.")
    }

    /// Creates a file without a name, with the group and the ACL that a file in `directory` gets.
    func createFile(in directory: Attributes) throws -> StoredFile {
        let (file, attributes) = try fileSystem.create(
            directory.inode, [], mode: 0o666, umask: 0o022, user: caller.credentials.user,
            group: caller.credentials.group, exclusive: true,
            options: OpenOptions(read: true, write: true))
        return StoredFile(file, attributes, in: fileSystem)
    }

    func openFile(_ inode: InodeID, forWriting: Bool) throws -> StoredFile {
        let (file, attributes) = try fileSystem.open(
            inode, options: OpenOptions(read: true, write: forWriting))
        return StoredFile(file, attributes, in: fileSystem)
    }

    /// A publication by the caller, with the gateway's extended attribute.
    func publication(in parent: Attributes, creating directories: [NewDirectory] = [])
        -> Publication
    {
        Publication(
            parent: parent.inode, directories: directories, user: caller.credentials.user,
            group: caller.credentials.group, umask: 0o022, attribute: StoredRecord.attribute)
    }

    func describe(_ names: [[UInt8]], in directory: InodeID) throws -> [Description?] {
        try stride(from: 0, to: names.count, by: Limits.directoryPage).flatMap { start in
            try fileSystem.publisher.describe(
                Array(names.dropFirst(start).prefix(Limits.directoryPage)), in: directory,
                attribute: StoredRecord.attribute)
        }
    }

    /// Calls `body` for each page of a directory after `cookie`, until it returns false.
    func readPages(
        of directory: InodeID, after cookie: UInt64 = 0, _ body: ([DirectoryEntry]) throws -> Bool
    ) throws {
        var cookie = cookie
        while true {
            let (entries, atEnd) = try fileSystem.readDirectory(
                directory, after: cookie, limit: Limits.directoryPage, withAttributes: false)
            guard let last = entries.last, try body(entries), !atEnd else { return }
            cookie = last.cookie
        }
    }

    /// The value of an extended attribute; nil if there is none.
    func attribute(_ name: [UInt8], of inode: InodeID) throws -> [UInt8]? {
        do {
            return try fileSystem.extendedAttribute(inode, name)
        } catch FileError.noAttribute {
            return nil
        }
    }

    package func info(of address: ObjectAddress) throws -> ObjectInfo {
        try readable(try locate(try ObjectPath(address)).object)
    }

    /// Opens an object. A key that ends in a slash has no file.
    package func open(_ address: ObjectAddress) throws -> (info: ObjectInfo, file: StoredFile?) {
        let path = try ObjectPath(address)
        let (trail, file) = try walk(path.names, in: path.bucket, opens: !path.isDirectory)
        return (try readable(ObjectLocation(path: path, trail: trail).object), file)
    }

    private func readable(_ object: ObjectInfo?) throws -> ObjectInfo {
        guard let object else { throw S3Error.noSuchKey }
        try caller.require(.read, on: object.attributes)
        return object
    }

    package func setTags(_ tags: TagSet, of address: ObjectAddress) throws {
        try retrying {
            guard let object = try locate(try ObjectPath(address)).object else {
                throw S3Error.noSuchKey
            }
            try caller.require(.write, on: object.attributes)
            var record = ObjectRecord(metadata: object.metadata, content: object.content)
            record.metadata.tags = tags
            try store(.object(record), in: object.attributes)
        }
    }

    func store(_ record: StoredRecord, in inode: Attributes) throws {
        try fileSystem.setExtendedAttribute(
            inode.inode, StoredRecord.attribute, record.bytes, flags: [])
    }
}

extension FileError {
    /// Whether the error says that a name or an inode is no longer as it was found.
    var isRace: Bool {
        [.exists, .stale, .notFound, .isDirectory, .notDirectory, .notEmpty].contains(self)
    }
}

/// What the path of a key led to at one moment.
struct ObjectLocation {
    let path: ObjectPath
    /// The bucket, and each component that exists.
    let trail: [Description]

    /// Whatever has the key's name.
    var target: Description? { trail.count > path.names.count ? trail.last : nil }

    var object: ObjectInfo? {
        guard let target, !path.names.isEmpty,
            (target.attributes.kind == .directory) == path.isDirectory
        else { return nil }
        return ObjectInfo(target)
    }

    /// The deepest existing component above the name. It need not be a directory.
    var parent: Attributes { trail[min(trail.count, path.names.count) - 1].attributes }
}

extension Description {
    var isImplicitDirectory: Bool {
        attributes.kind == .directory && StoredRecord(value) == .implicitDirectory
    }
}
