// The directory of the buckets, and what the directory of a client key has to do with it.

import Base
import Client
import MartletKit
import S3Protocol

struct BucketRoot: Sendable {
    /// The gateway's own view, without the permissions of any user. It serves CORS, policies
    /// and sweeps.
    let store: ObjectStore

    /// With a client key, `path` is the root as the cell knows it, or a path within the key's
    /// directory.
    init(_ path: RemotePath, in fileSystem: FileSystem, names: NameCache) throws(MartletError) {
        var scope = BucketScope.all(root: path.names)
        if let key = fileSystem.ownKey {
            guard key.owner != nil || key.role == .gateway else {
                throw MartletError(
                    .denied,
                    "the client key is not an access key; give the gateway a key from "
                        + "`martlet key new NAME --gateway --path ROOT`")
            }
            let own = try RemotePath(key.path).names
            if path.names.starts(with: own) {
                scope = .all(root: Array(path.names[own.count...]))
            } else if key.role != .gateway, !path.names.isEmpty, own.dropLast() == path.names[...],
                let name = own.last
            {
                scope = .single(name: name)
            }
        }
        store = ObjectStore(
            fileSystem, as: Credentials(user: 0, group: 0), scope: scope, names: names)
        guard case .all(let root) = scope else { return }
        let trail = try attempt("--root \(path.text)") { () throws(FileError) in
            try self.trail(to: root)
        }
        guard trail.count > root.count, trail[root.count].kind == .directory else {
            let remedy = fileSystem.ownKey.map {
                "the key's directory \($0.path.printable) must "
                    + ($0.role == .gateway ? "" : "be a bucket or ") + "contain the root"
            }
            throw MartletError(
                .notFound,
                "--root \(path.text) is not a directory, or its path has a symbolic link; "
                    + (remedy ?? "create it with `martlet mkdir`"))
        }
    }

    private func trail(to root: [[UInt8]]) throws(FileError) -> [Attributes] {
        try store.fileSystem.publisher.describe(
            path: root, from: .root, attribute: StoredRecord.attribute
        )
        .trail.map(\.attributes)
    }

    /// The buckets as the owner of one of them sees them.
    func store(ofOwnerOf bucket: Attributes) -> ObjectStore {
        ObjectStore(
            store.fileSystem, as: Credentials(user: bucket.user, group: bucket.group),
            scope: store.scope, names: store.names)
    }

    /// Where this key finds its buckets.
    func scope(of key: ClientKey) throws -> BucketScope {
        guard store.fileSystem.servesOtherKeys, case .all(let root) = store.scope else {
            return store.scope
        }
        let trail = try trail(to: root)
        if let depth = trail.firstIndex(where: { $0.inode == key.root }) {
            return .all(root: Array(root[depth...]))
        }
        guard trail.count > root.count,
            let (bucket, depth) = try bucket(around: key.root, in: trail[root.count].inode),
            case let names = try RemotePath(key.path).names, names.count > depth,
            let name = try name(
                of: bucket, in: trail[root.count].inode, likely: names.dropLast(depth))
        else {
            throw S3Error(.accessDenied, "The key's directory is not within the gateway's root.")
        }
        guard depth > 0 else { return .single(name: name) }
        return .part(name: name, bucket: bucket, prefix: names.suffix(depth))
    }

    /// The entry of `root` that contains a directory, and the number of levels between the two.
    private func bucket(around directory: InodeID, in root: InodeID) throws -> (InodeID, Int)? {
        var current = directory
        do {
            for depth in 0..<S3Limits.key / 2 where current != .root {
                let parent = try store.fileSystem.lookup(current, Array("..".utf8)).inode
                if parent == root { return (current, depth) }
                // The directory of the gateway's key is its own parent.
                if exchange(&current, with: parent) == parent { break }
            }
            return nil
        } catch FileError.stale, FileError.notFound {
            throw ObjectStore.lostDirectory
        }
    }

    private func name(of bucket: InodeID, in root: InodeID, likely path: [[UInt8]]) throws
        -> [UInt8]?
    {
        if let name = path.last, ObjectPath.isBucket(name),
            try store.describe([name], in: root)[0]?.attributes.inode == bucket
        {
            return name
        }
        // The bucket has been renamed.
        return try store.buckets().first { $0.directory.attributes.inode == bucket }?.name
    }
}
