// The path arguments of volume commands: paths in the cell, or on a mount of it.

import Base
import Client
import ClientAdmin
import Glibc
import MartletKit
import Mount
import VolumeTools
import Wire

/// A relative path is on a mount. An absolute path is in the cell; it is tried as a path on a mount
/// only if the cell has no live or deleted entry there. A path that names two different entries in
/// these ways is refused, unless it begins with two slashes.
struct PathArgument {
    enum Use {
        case existing
        /// The command creates the path, so its parent in the cell also takes precedence.
        case creating
        /// The command destroys something. An absolute path on a mount is only suggested, and no
        /// symbolic link of the cell is followed.
        case destroying
    }
    private enum Form {
        case absolute(RemotePath)
        case relative(MountedPath)
    }
    let text: String
    private let form: Form

    init(_ text: String) throws(MartletError) {
        self.text = text
        if text.isEmpty || text.utf8.first == UInt8(ascii: "/") {
            form = .absolute(try RemotePath(text))
        } else if let mounted = MountedPath(text) {
            form = .relative(mounted)
        } else {
            throw MartletError(
                .usage,
                "'\(text.pathBytes.name)' is not an absolute path, and is not on a Martlet mount; "
                    + "paths in the cell begin with '/'")
        }
    }

    /// The path in the cell. A command that destroys must look it up once, with `trail`.
    func resolve(_ service: VolumeService, _ use: Use = .existing) throws(MartletError)
        -> RemotePath
    {
        let path = try interpret(service, use)
        if use == .destroying, service.fileSystem.ownKey?.reachesFiles != false,
            case .relative(let mounted) = form, let link = mounted.followedLink(in: text)
        {
            throw MartletError(symbolicLink: link.name)
        }
        return path
    }

    /// The path in the cell, and the volume there.
    func volume(_ service: VolumeService, _ use: Use = .existing) throws(MartletError)
        -> (path: RemotePath, status: VolumeStatus)
    {
        let path = try resolve(service, use)
        return (path, try service.volume(at: path, followsLinks: use != .destroying))
    }

    private func interpret(_ service: VolumeService, _ use: Use) throws(MartletError)
        -> RemotePath
    {
        switch form {
        case .relative(let mounted):
            if let path = try mounted.path(in: service) { return path }
            throw MartletError(
                .notFound,
                "'\(text.pathBytes.name)' is on a mount of \(mounted.mount.source), outside the "
                    + "selected cell or the reach of its key; check --cell and --key")
        case .absolute(let path):
            guard !text.hasPrefix("//"), service.fileSystem.ownKey?.reachesFiles != false,
                let other = try MountedPath(text)?.path(in: service)
            else {
                return path
            }
            try requireOneMeaning(path, other, service)
            let probed = use == .creating ? path.names.dropLast() : path.names
            guard try service.find(RemotePath(names: probed)) == nil,
                try DeletedFiles(service, at: path).list(ToolProgress()).isEmpty
            else { return path }
            guard use == .destroying else { return other }
            throw MartletError(
                .notFound,
                "\(path.text) does not exist in the cell. It is a path on a mount; if you mean "
                    + "that, repeat the command with \(other.text)")
        }
    }

    private func requireOneMeaning(
        _ path: RemotePath, _ other: RemotePath, _ service: VolumeService
    )
        throws(MartletError)
    {
        guard let inCell = try service.find(path), let onMount = try service.find(other),
            inCell.inode != onMount.inode
        else { return }
        throw MartletError(
            .usage,
            "\(path.text) exists in the cell, and is also \(other.text) through a mount; write "
                + "/\(path.text) for the first, or /\(other.text) for the second")
    }
}

extension MountedPath {
    /// The first symbolic link on the mount that the kernel has followed in a relative path.
    fileprivate func followedLink(in path: String) -> [UInt8]? {
        let names = Self.names(of: path).dropLast(rest.count)
        return names.indices.lazy.map { Array(names[...$0].joined(separator: "/".utf8)) }.first {
            guard let status = stat(of: $0, flags: AT_SYMLINK_NOFOLLOW) else { return false }
            return status.st_mode & S_IFMT == S_IFLNK && mount.isDevice(status.st_dev)
        }
    }

    /// The same place as the service's key sees it; nil if it belongs to another cell or is out of
    /// reach. The keys of the mount and of the command may have different roots.
    func path(in service: VolumeService) throws(MartletError) -> RemotePath? {
        let names = [MountSource(mount.source).path, mount.root].flatMap(Self.names) + existing
        for start in 0...names.count where try isSame(Array(names[start...]), service) {
            return RemotePath(names: names[start...] + rest)
        }
        let keys = try attempt("key list") { () throws(FileError) in
            try service.fileSystem.admin.keys()
        }
        for root in Set(keys.map(\.path)).sorted().map(Self.names)
        where try isSame(root + names, service) {
            return RemotePath(names: root + names + rest)
        }
        return nil
    }

    /// Inode numbers repeat in other cells, so the ctime must match too. The directory may change
    /// meanwhile, and the kernel caches its attributes for a clock tick.
    private func isSame(_ names: [[UInt8]], _ service: VolumeService) throws(MartletError) -> Bool {
        guard let before = identity, let found = try service.find(RemotePath(names: names)),
            found.inode == before.inode, before.changed <= found.changed
        else { return false }
        if before.changed == found.changed { return true }
        usleep(30_000)
        return identity.map { found.changed <= $0.changed } ?? false
    }
}
