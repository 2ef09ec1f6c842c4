// The directory of the buckets, and what the directory of a client key has to do with it.

import Base
import Client
import MartletKit
import S3Protocol

struct BucketRoot: Sendable {
    /// The gateway's own view, without the permissions of any user. It serves CORS and sweeps.
    let store: ObjectStore

    /// With a client key, `path` is the root as the cell knows it, or a path within the key's
    /// directory.
    init(_ path: RemotePath, in fileSystem: FileSystem, names: NameCache) throws(MartletError) {
        var scope = BucketScope.all(root: path.names)
        if let key = fileSystem.ownKey {
            guard key.owner != nil else {
                throw MartletError(
                    .denied,
                    "the client key is not an access key; create one with `martlet key new NAME "
                        + "--s3 USER:GROUP`")
            }
            let own = try RemotePath(key.path).names
            if path.names.starts(with: own) {
                scope = .all(root: Array(path.names[own.count...]))
            } else if !path.names.isEmpty, own.dropLast() == path.names[...], let name = own.last {
                scope = .single(name: name)
            }
        }
        store = ObjectStore(
            fileSystem, as: Credentials(user: 0, group: 0), scope: scope, names: names,
            random: { .random(in: 0 ... .max) })
        guard case .all(let root) = scope else { return }
        let trail = try attempt("--root \(path.text)") { () throws(FileError) in
            try self.trail(to: root)
        }
        guard trail.count > root.count, trail[root.count].kind == .directory else {
            throw MartletError(
                .notFound,
                "--root \(path.text) is not a directory, or its path has a symbolic link; create "
                    + "it with `martlet mkdir`")
        }
    }

    private func trail(to root: [[UInt8]]) throws(FileError) -> [Attributes] {
        try store.fileSystem.publisher.describe(
            path: root, from: .root, attribute: StoredRecord.attribute
        )
        .trail.map(\.attributes)
    }

    /// Where a session with this key finds its buckets.
    func scope(of key: ClientKey) throws -> BucketScope {
        guard store.fileSystem.ownKey == nil, case .all(let root) = store.scope else {
            return store.scope
        }
        let trail = try trail(to: root)
        if let depth = trail.firstIndex(where: { $0.inode == key.root }) {
            return .all(root: Array(root[depth...]))
        }
        if trail.count > root.count {
            let name = key.path.pathBytes.lastPart
            if ObjectPath.isBucket(name),
                try store.describe([name], in: trail[root.count].inode)[0]?.attributes.inode
                    == key.root
            {
                return .single(name: name)
            }
            // The bucket may have been renamed.
            if let bucket = try store.buckets().first(where: { $0.attributes.inode == key.root }) {
                return .single(name: bucket.name)
            }
        }
        throw S3Error(
            .accessDenied, "The key's directory is neither the gateway's root nor one bucket in it."
        )
    }
}
