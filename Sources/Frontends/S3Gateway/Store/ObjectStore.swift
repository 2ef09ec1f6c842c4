// Buckets and objects as directories and files, for one access key. All calls block. They throw
// `S3Error`, or the `FileError` of a failed request to the cell.
//
// The store keeps no state that another gateway would need. Each change of an object is a single
// `publish` or `remove`, whose condition the masters check (G7).

package import Base
package import Client
import ClientAdmin
import ClientSessions
package import MartletKit
package import S3Protocol

/// Where the buckets are, as seen from the directory of a key.
package enum BucketScope: Hashable, Sendable {
    /// They are the subdirectories of this path.
    case all(root: [[UInt8]])
    /// The key's directory is the only bucket.
    case single(name: [UInt8])
    /// The key's directory has the path `prefix` in a bucket.
    case part(name: [UInt8], bucket: InodeID, prefix: [[UInt8]])

    var prefix: [[UInt8]]? { if case .part(_, _, let prefix) = self { prefix } else { nil } }
    /// What all keys in the key's directory begin with.
    var keyPrefix: [UInt8]? { prefix?.flatMap { $0 + [.slash] } }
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

    private(set) var caller: CallerContext
    let scope: BucketScope
    /// The directory of the key, if the session is not that key's.
    var origin = InodeID.root
    var umask = ClientKey.Owner.privateUmask
    /// What the request asks of the permissions of a new bucket or object.
    var acl: CannedACL?
    /// The owner of the bucket, if its policy admits the caller.
    var sponsor: CallerContext?
    /// What a path into a snapshot throws. Only the masters know whether a key may see it.
    var snapshotRefusal: (any Error)?
    let names: NameCache
    let tuning: Tuning
    let random: @Sendable () -> UInt64
    let removals: RemovalCounter
    /// The gateway's own client. It stores the documents that only root may write, and creates a
    /// bucket's directory for uploads if the caller may write only further down.
    var steward: FileSystem?
    var fileSystem: FileSystem { caller.fileSystem }

    package init(
        _ fileSystem: FileSystem, as credentials: Credentials, scope: BucketScope, names: NameCache,
        tuning: Tuning = Tuning(), removals: RemovalCounter? = nil,
        random: @escaping @Sendable () -> UInt64 = { .random(in: 0 ... .max) }
    ) {
        caller = CallerContext(fileSystem: fileSystem, credentials: credentials)
        (self.scope, self.names, self.tuning, self.random) = (scope, names, tuning, random)
        self.removals = removals ?? RemovalCounter(user: credentials.user, first: random())
    }

    /// The store in the steward's session, for what the masters would refuse to the key's user.
    var inStewardSession: ObjectStore {
        guard let steward, let key = fileSystem.ownKey, key.account != nil else { return self }
        var store = self
        store.caller = CallerContext(fileSystem: steward, credentials: caller.credentials)
        (store.origin, store.snapshotRefusal) = (key.root, FileError.accessDenied)
        return store
    }

    static let lostDirectory = S3Error(
        .accessDenied, "The access key's directory has been removed; create a new key.")
    static let outsideKey = S3Error(
        .accessDenied, "This access key is limited to another bucket or prefix.")

    /// Describes a path from the key's directory, as far as it exists.
    func trail(
        to path: [[UInt8]], attribute: [UInt8] = StoredRecord.attribute, opens: Bool = false
    ) throws -> (trail: [Description], file: StoredFile?) {
        let start = if case .part(_, let bucket, _) = scope { bucket } else { origin }
        do {
            let (trail, open) = try fileSystem.publisher.describe(
                path: path, from: start, attribute: attribute, opens: opens)
            let file = open.map { StoredFile($0, trail[trail.count - 1], in: fileSystem) }
            guard trail.last?.attributes.inode.isHistorical == true else { return (trail, file) }
            if let snapshotRefusal { throw snapshotRefusal }
            // The check of a replaced file needs its name (V38).
            for (index, name) in path.prefix(trail.count - 1).enumerated() {
                fileSystem.noteName(
                    of: trail[index + 1].attributes, in: trail[index].attributes.inode, name)
            }
            return (trail, file)
        } catch FileError.stale {
            throw Self.lostDirectory
        }
    }

    /// Follows `names` from a bucket, as far as they exist. The trail starts with the bucket.
    func walk(
        _ names: [[UInt8]], in bucket: [UInt8], attribute: [UInt8] = StoredRecord.attribute,
        opens: Bool = false
    ) throws -> (trail: [Description], file: StoredFile?) {
        var above: [[UInt8]] = []
        switch scope {
        case .all(let root): above = root + [bucket]
        case .single(let name), .part(let name, _, _):
            guard name == bucket else { throw Self.outsideKey }
        }
        let prefix = scope.prefix ?? []
        guard names.isEmpty || names.starts(with: prefix) else { throw Self.outsideKey }
        let (trail, file) = try trail(to: above + names, attribute: attribute, opens: opens)
        if !prefix.isEmpty, !names.isEmpty,
            trail.dropFirst(prefix.count).first?.attributes.inode != origin
        {
            throw S3Error(.accessDenied, "The access key's directory has been moved or removed.")
        }
        // Permissions apply from the root of the buckets on, or from the key's directory.
        let first = max(prefix.count, above.count - 1)
        for (depth, entry) in trail.prefix(above.count + names.count).enumerated().dropFirst(first)
        where entry.attributes.kind == .directory {
            try require(.search, on: entry, isInBucket: depth > above.count)
        }
        guard trail.count > above.count, trail[above.count].attributes.kind == .directory else {
            throw S3Error.noSuchBucket
        }
        return (Array(trail[above.count...]), file)
    }

    /// The cell's date. Only a session knows it, so this may open one.
    func now() throws -> Timestamp { try fileSystem.admin.now() }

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
            directory.inode, [], mode: newMode(of: .file), umask: umask,
            user: caller.credentials.user,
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
            group: caller.credentials.group, umask: umask, attribute: StoredRecord.attribute)
    }

    func describe(
        _ names: [[UInt8]], in directory: InodeID, attribute: [UInt8] = StoredRecord.attribute
    ) throws -> [Description?] {
        try stride(from: 0, to: names.count, by: Limits.directoryPage).flatMap { start in
            try fileSystem.publisher.describe(
                Array(names.dropFirst(start).prefix(Limits.directoryPage)), in: directory,
                attribute: attribute)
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
        try readable(try locate(try existingPath(address)))
    }

    /// Opens an object. A key that ends in a slash has no file.
    package func open(_ address: ObjectAddress) throws -> (info: ObjectInfo, file: StoredFile?) {
        let path = try existingPath(address)
        let (trail, file) = try walk(path.names, in: path.bucket, opens: !path.isDirectory)
        return (try readable(ObjectLocation(path: path, trail: trail)), file)
    }

    /// Throws NoSuchKey for a key that no object can have.
    func existingPath(_ address: ObjectAddress) throws -> ObjectPath {
        guard let path = try possiblePath(address) else { throw S3Error.noSuchKey }
        return path
    }

    /// Nil for a key that no object can have, in a bucket that exists.
    func possiblePath(_ address: ObjectAddress) throws -> ObjectPath? {
        do throws(S3Error) {
            return try ObjectPath(address)
        } catch {
            guard address.key.count <= S3Limits.key else { throw error }
            _ = try bucket(address.bucket)
            return nil
        }
    }

    func readable(_ location: ObjectLocation) throws -> ObjectInfo {
        guard let object = location.object, let target = location.target else {
            throw S3Error.noSuchKey
        }
        try require(.read, on: target)
        return object
    }

    package func setTags(_ tags: TagSet, of address: ObjectAddress) throws {
        try retrying {
            let location = try locate(try existingPath(address))
            guard let object = location.object else { throw S3Error.noSuchKey }
            try caller.require(.write, on: object.attributes)
            if object.isDirectory { try requireNoOpening(of: location) }
            var record = ObjectRecord(metadata: object.metadata, content: object.content)
            record.metadata.tags = tags
            try store(.object(record), in: object.attributes)
        }
    }

    func store(_ record: StoredRecord, in inode: Attributes) throws {
        try fileSystem.setExtendedAttribute(
            inode.inode, StoredRecord.attribute, record.bytes, flags: [])
    }

    /// Gives the existing directory of a key a record; with `ifUnchanged`, only as it was found.
    func mark(_ location: ObjectLocation, as record: StoredRecord, ifUnchanged: Bool) throws {
        guard let directory = location.target?.attributes, let name = location.path.names.last
        else { throw FileError.notFound }
        guard ifUnchanged else { return try store(record, in: directory) }
        var change = publication(in: location.parent)
        (change.name, change.value, change.condition) = (name, record.bytes, .unchanged(directory))
        _ = try fileSystem.publisher.publish(nil, change)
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
