// Who may read a bucket or an object: the modes, POSIX ACLs and policies as requests, listings and
// the ACLs of S3 see them.

import Base
import Client
import ClientData
import FileTree
import MartletKit
import S3Protocol

extension Credentials {
    /// chown(2) reserves this number, so only the rights of "others" apply.
    static let anonymous = Credentials(user: .max, group: .max)
}

extension Description {
    /// Whether an S3 client has created the file or the directory. Tags alone do not count.
    fileprivate var isUploaded: Bool {
        switch StoredRecord(value) {
        case .object(let record)?: record.content != nil || attributes.flags.contains(.published)
        case .implicitDirectory?: true
        default: false
        }
    }
}

extension ObjectStore {
    var isAnonymous: Bool { caller.credentials == .anonymous }

    /// The store as everybody sees it, if the bucket's policy opens a request and no public access
    /// block closes it (G21); otherwise nil.
    func publicView(of bucket: [UInt8], if opens: (BucketPolicy) -> Bool) throws -> ObjectStore? {
        let owned: Attributes
        do {
            guard let found = try policy(of: bucket), opens(found.policy),
                try !blocks(.existingPolicy, in: bucket)
            else { return nil }
            owned = found.bucket
        } catch is S3Error, FileError.accessDenied {
            // A caller without a key must not learn which buckets exist.
            return nil
        }
        let wider = inStewardSession
        var view = ObjectStore(wider.fileSystem, as: .anonymous, scope: scope, names: names)
        (view.origin, view.snapshotRefusal) = (wider.origin, BucketPolicy.closed)
        view.sponsor = CallerContext(
            fileSystem: wider.fileSystem,
            credentials: Credentials(user: owned.user, group: owned.group))
        return view
    }

    /// Refuses a change of metadata after which a private entry of a mount would count as uploaded,
    /// if the policy would then open it.
    func requireNoOpening(of location: ObjectLocation) throws {
        guard let entry = location.target, !entry.isUploaded, entry.attributes.mode & 0o004 == 0,
            let policy = try policy(of: location.path.bucket)?.policy,
            entry.attributes.kind == .directory || policy.opens(location.path.key)
        else { return }
        throw S3Error(
            .accessDenied,
            "A mount has created this private entry, and the request would open it to the bucket's "
                + "policy. Run chmod o+rX on it first.")
    }

    /// A policy lends its owner's rights for the bucket, and for what S3 clients have created in
    /// it. The private files of a mount stay closed (G1). `isInBucket` is false from the bucket up.
    func require(_ wanted: Rights, on entry: Description, isInBucket: Bool = true) throws {
        do {
            try caller.require(wanted, on: entry.attributes)
        } catch FileError.accessDenied {
            guard let sponsor, !isInBucket || entry.isUploaded else { throw FileError.accessDenied }
            try sponsor.require(wanted, on: entry.attributes)
        }
    }

    /// The files that the caller may not read, and the directories that the caller may not list.
    func closed(among names: [[UInt8]], _ found: [Description?], in directory: InodeID) throws
        -> Set<[UInt8]>
    {
        let entries = zip(names, found).compactMap { name, entry in entry.map { (name, $0) } }
        var closed = try closed(among: entries, in: directory, to: caller)
        if let sponsor {
            let uploaded = entries.filter { closed.contains($0.0) && $0.1.isUploaded }
            closed.subtract(uploaded.map(\.0))
            closed.formUnion(try self.closed(among: uploaded, in: directory, to: sponsor))
        }
        guard directory.isInSnapshot, caller.credentials.user != 0 else { return closed }
        let objects = entries.map { SnapshotObject($1.attributes.inode, name: $0) }
        let rights = try fileSystem.rights(inSnapshot: objects, for: caller.credentials.scope)
        for ((name, entry), granted) in zip(entries, rights)
        where !granted.contains(entry.attributes.rightsToRead) {
            closed.insert(name)
        }
        return closed
    }

    private func closed(
        among found: [([UInt8], Description)], in directory: InodeID, to reader: CallerContext
    ) throws -> Set<[UInt8]> {
        let credentials = reader.credentials
        var (closed, withLists) = (Set<[UInt8]>(), [(name: [UInt8], inode: Attributes)]())
        func judge(_ name: [UInt8], _ entry: Attributes, _ list: [UInt8]?) {
            let entries = list.flatMap(AccessList.init)?.entries
            if !credentials.have(entry.rightsToRead, on: entry, entries) { closed.insert(name) }
        }
        for (name, description) in found {
            let entry = description.attributes
            if entry.flags.contains(.accessList), !reader.owns(entry), credentials != .anonymous {
                withLists.append((name, entry))
            } else {
                judge(name, entry, nil)
            }
        }
        let lists = try describe(withLists.map(\.name), in: directory, attribute: AccessList.access)
        for ((name, old), entry) in zip(withLists, lists) {
            if let entry, entry.attributes.inode == old.inode {
                judge(name, entry.attributes, entry.value)
            } else {
                // The entry has been replaced meanwhile, so its ACL is unknown.
                closed.insert(name)
            }
        }
        return closed
    }

    // MARK: The ACLs of S3

    /// The object's owner, and everybody else whom its path, its permissions or the policy admit.
    func grants(of address: ObjectAddress) throws -> AccessGrants {
        let location = try locate(try existingPath(address))
        let object = try readable(location).attributes
        var readers = try readers(of: location.trail.map(\.attributes))
        do {
            let view = try publicView(of: address.bucket) { $0.opens(address.key) }
            if try view?.info(of: address) != nil { readers = [.otherKeys, .anonymous] }
        } catch is S3Error, FileError.accessDenied {
            // The policy does not reach the object.
        }
        return AccessGrants(owner: object.user, readers: readers)
    }

    /// The bucket's owner, and everybody else whom its permissions allow to list it.
    func grants(ofBucket name: [UInt8]) throws -> AccessGrants {
        let bucket = try bucket(name).attributes
        try requireOfBucket(.search, bucket)
        return AccessGrants(owner: bucket.user, readers: try readers(of: [bucket]))
    }

    /// Those who may search the path and read its last inode, except that inode's owner.
    private func readers(of path: [Attributes]) throws -> Set<AccessGrants.Reader> {
        let object = path[path.count - 1]
        let trail = try path.map { (inode: $0, entries: try fileSystem.accessList(of: $0)) }
        func admits(user: UInt32 = .max, group: UInt32 = .max) -> Bool {
            trail.allSatisfy { inode, entries in
                Credentials(user: user, group: group)
                    .have(inode.inode == object.inode ? .read : .search, on: inode, entries)
            }
        }
        if admits() { return [.otherKeys] }
        var readers: Set<AccessGrants.Reader> = []
        for (inode, entries) in trail {
            func named(_ tag: AccessList.Tag) -> [UInt32] {
                (entries ?? []).filter { $0.tag == tag }.map(\.id)
            }
            for id in [inode.user] + named(.user) where id != object.user && id != 0 {
                if admits(user: id) { readers.insert(.user(id)) }
            }
            for id in [inode.group] + named(.namedGroup) where admits(group: id) {
                readers.insert(.group(id))
            }
        }
        return readers
    }

    /// Closes a bucket or an object to all but its owner. With an ACL, the group's bits are its
    /// mask.
    func makePrivate(_ find: () throws -> Attributes) throws {
        try retrying {
            let object = try find()
            guard object.mode & 0o077 != 0 else { return }
            guard caller.owns(object) else {
                throw S3Error(.accessDenied, "Only the owner can change an ACL.")
            }
            try setMode(object.mode & ~0o077, of: object.inode)
        }
    }
}

extension Attributes {
    /// What reading a file or listing a directory needs.
    fileprivate var rightsToRead: Rights { kind == .directory ? [.read, .search] : .read }
}
