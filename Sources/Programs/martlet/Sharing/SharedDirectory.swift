// A directory on a mount that a file server can share safely.

import Base
import Glibc
import MartletKit
import Mount
import Platform

struct SharedDirectory {
    /// Absolute, and without symbolic links.
    let path: String
    let mount: MountEntry
    let facts: MountFacts
    let status: stat

    var isReadOnly: Bool { mount.options.contains("ro") || status.inode.isHistorical }

    /// Refuses a mount on which no server would be safe.
    init(_ given: String) throws(MartletError) {
        // The dot follows a link, and starts an automount.
        let inner = given + "/."
        guard !given.isEmpty, let status = stat(of: inner.pathBytes) else {
            throw MartletError(errno: given.isEmpty ? ENOENT : errno, given)
        }
        guard let found = MountedPath(inner) else {
            throw MartletError(
                .notFound, "\(given): not on a Martlet mount; mount the cell first (martlet mount)")
        }
        (path, mount) = (RemotePath(names: found.directory).bytes.text, found.mount)
        (self.status, facts) = (status, try Self.facts(of: found.mount))
        guard !path.unicodeScalars.contains(where: \.breaksConfiguration) else {
            throw MartletError(
                .usage,
                "\(path.shellQuoted): a configuration file cannot hold this path; rename the "
                    + "directory")
        }
        try checkMount()
    }

    private static func facts(of mount: MountEntry) throws(MartletError) -> MountFacts {
        let found: MountFacts?
        do throws(SystemCallError) { found = try MountFacts.read(from: mount) } catch {
            throw MartletError(errno: error.code, mount.path)
        }
        guard let facts = found else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(mount.path): the mount runs an earlier release; run martlet mount --restart "
                    + mount.path.shellQuoted)
        }
        return facts
    }

    private func checkMount() throws(MartletError) {
        let newKey =
            "mount again with a key from `martlet key new NAME --path DIR --no-root-squash`"
        switch facts.key {
        case .personal:
            throw refusal("the mount has a person's key, which acts as one user only", newKey)
        case .squashingRoot:
            throw refusal(
                "the mount's key squashes root, so a server could neither store Windows ACLs nor "
                    + "enter private directories", newKey)
        case .unrestricted: break
        }
        guard facts.admitsAllUsers else {
            throw refusal("the mount admits only its owner", "mount again as root")
        }
        guard facts.hasAccessLists else {
            throw refusal(
                "the mount ignores ACLs, so users could read files that are closed to them",
                "mount again without the option noacl")
        }
    }

    func refusal(_ cause: String, _ remedy: String) -> MartletError {
        MartletError(.refusedAsUnsafe, "\(path.shellQuoted): \(cause); \(remedy)")
    }
}

extension Unicode.Scalar {
    /// A control character, or a byte that is not UTF-8.
    fileprivate var breaksConfiguration: Bool { value < 0x20 || value == 0x7F || nameByte != nil }
}

/// A directory, and the name under which clients reach it.
struct NamedShare {
    let name: String
    let directory: SharedDirectory

    /// Without `name`, each share takes the last component of its path. `forbidden` has the
    /// characters that the server does not allow in a name.
    static func all(at paths: [String], name: String?, forbidden: String) throws(MartletError)
        -> [NamedShare]
    {
        guard name == nil || paths.count == 1 else {
            throw MartletError(.usage, "--name needs exactly one path")
        }
        var (shares, taken) = ([NamedShare](), Set<String>())
        for path in paths {
            let directory = try SharedDirectory(path)
            let name = name ?? directory.path.pathBytes.lastPart.text
            let scalars = name.unicodeScalars
            guard (1...80).contains(scalars.count), name != ".", name != "..",
                scalars.first != " ", scalars.last != " ",
                !scalars.contains(where: {
                    $0.breaksConfiguration || forbidden.unicodeScalars.contains($0)
                })
            else {
                throw MartletError(
                    .usage,
                    "\(name.shellQuoted): the name of a share has 1 to 80 characters, none of "
                        + "\(forbidden) and no space at either end; choose one with --name")
            }
            guard taken.insert(name.folded).inserted else {
                throw MartletError(
                    .usage,
                    "two shares would have the name \(name.shellQuoted); share their common "
                        + "parent, or one of them with --name")
            }
            shares.append(NamedShare(name: name, directory: directory))
        }
        return shares
    }
}

extension String {
    /// Samba ignores case and spaces when it compares the names of shares.
    var folded: String { lowercased().filter { $0 != " " } }
}
