// The text of smb.conf(5) and ctdb.conf(5) for Martlet's mounts (decision 0081).

import Base
import Glibc
import MartletKit
import Mount

struct SambaConfiguration {
    /// Those of Samba's INVALID_SHARENAME_CHARS, and the brackets around a section's name.
    static let forbiddenInNames = "%<>*?|/\\+=;:\",[]"
    private static let reservedNames = ["global", "globals", "homes", "printers", "print$", "ipc$"]

    let shares: [NamedShare]
    /// The parent of the home directories.
    let homes: SharedDirectory?
    let isClustered: Bool

    init(_ shares: [NamedShare], homes: SharedDirectory?, isClustered: Bool) throws(MartletError) {
        (self.shares, self.homes, self.isClustered) = (shares, homes, isClustered)
        if let share = shares.first(where: { Self.reservedNames.contains($0.name.folded) }) {
            throw MartletError(
                .usage,
                "Samba reserves the name \(share.name); choose another with --name, or use --homes "
                    + "for a share of each user's own")
        }
        if let homes { try Self.check(shares, hideNoHomeIn: homes) }
        let directories = shares.map(\.directory) + [homes].compactMap(\.self)
        for directory in directories {
            try Self.check(directory, isClustered: isClustered)
            if isClustered, directory.facts.cell != directories[0].facts.cell {
                throw directory.refusal(
                    "a cluster would confuse the files of two cells", "share only one cell")
            }
        }
        try Self.checkValue(ownProgram())
        for share in shares where share.directory.status.inheritedGroup?.contains("%") == true {
            throw MartletError(
                .usage, "\(share.directory.path.shellQuoted): Samba cannot name a group with %")
        }
    }

    /// Samba prefers a named share to the home of the same name.
    private static func check(_ shares: [NamedShare], hideNoHomeIn homes: SharedDirectory)
        throws(MartletError)
    {
        let users: Set<String>
        switch LocalFile.names(in: homes.path.pathBytes) {
        case .success(let names): users = Set(names.map(\.text.folded))
        case .failure(let error): throw MartletError(errno: error.code, homes.path)
        }
        guard let share = shares.first(where: { users.contains($0.name.folded) }) else { return }
        throw MartletError(
            .usage,
            "the share \(share.name.shellQuoted) would hide the home of the same name; rename "
                + share.directory.path.shellQuoted)
    }

    /// Samba repeats this check for each connection.
    static func check(_ directory: SharedDirectory, isClustered: Bool) throws(MartletError) {
        try checkValue(directory.path)
        guard isClustered else { return }
        // The module fileid puts this number in place of the device, which differs between hosts.
        var status = statvfs()
        guard statvfs(directory.mount.path, &status) == 0 else {
            throw MartletError(errno: errno, directory.mount.path)
        }
        guard status.f_fsid == 0 else {
            throw directory.refusal(
                "this kernel gives the mount an ID that other gateways would not share",
                "run a single gateway, without --cluster")
        }
    }

    /// Samba's parser has no quoting. It expands `%`, joins spaces, and continues a line after `\`.
    private static func checkValue(_ path: String) throws(MartletError) {
        let bytes = Array(path.utf8)
        let space = UInt8(ascii: " ")
        guard
            bytes.contains(where: "%\\\"".utf8.contains) || bytes.last == space
                || zip(bytes, bytes.dropFirst()).contains(where: { $0 == space && $1 == space })
        else { return }
        throw MartletError(
            .usage,
            "\(path.shellQuoted): Samba cannot take a path with %, \\, \", a double space or a "
                + "final space; rename the directory, or share its parent")
    }

    var text: String {
        var sections = [global]
        for share in shares {
            let place = "[\(share.name)]\npath = \(share.directory.path)\n"
            sections.append(place + newFiles(in: share.directory) + settings(of: share.directory))
        }
        if let homes {
            let place = """
                [homes]
                path = \(homes.path)/%S
                valid users = %S
                browseable = no
                create mask = 0600
                directory mask = 0700

                """
            sections.append(place + settings(of: homes))
        }
        return sections.joined(separator: "\n\n")
    }

    private var global: String {
        """
        # Written by `martlet share smb\(isClustered ? " --cluster" : "")`.
        [global]
        # Gateways that share the same files all need --cluster, and CTDB.
        clustering = \(isClustered ? "yes" : "no")
        # Samba does not learn of changes by other mounts, so it must not let clients cache.
        smb2 leases = no
        # A Mac must not replace the permissions that a new file inherits.
        fruit:nfs_aces = no
        """
    }

    /// The module acl_xattr gives a new file the user's primary group, whatever the set-gid bit
    /// says. Without an ACL to inherit, it takes the permissions from the masks.
    private func newFiles(in directory: SharedDirectory) -> String {
        let group = directory.status.inheritedGroup
        let mask = directory.status.st_mode & (group == nil ? 0o755 : 0o775) | 0o700
        return """
            create mask = 0\(String(mask & 0o666, radix: 8))
            directory mask = 0\(String(mask, radix: 8))
            \(group.map { "force group = +\($0)\n" } ?? "")
            """
    }

    /// The subdirectories whose own group Samba would not pass on to new files.
    var otherGroups: [String] {
        shares.map(\.directory).filter { !$0.isReadOnly }.flatMap { directory -> [String] in
            let path = directory.path.pathBytes
            guard case .success(let names) = LocalFile.names(in: path) else { return [] }
            let own = directory.status.inheritedGroup
            return names.map(path.appending).filter {
                let group = LocalFile.status($0, followLast: false)?.inheritedGroup
                return group != nil && group != own
            }.map(\.text)
        }
    }

    private func settings(of directory: SharedDirectory) -> String {
        func quoted(_ word: String) -> String {
            "'\(word.unicodeScalars.map { $0 == "'" ? "'\\''" : String($0) }.joined())'"
        }
        let check =
            "exec \(quoted(ownProgram())) share smb --check\(isClustered ? " --cluster" : "") "
            + quoted(directory.path)
        let modules =
            isClustered
            ? "fileid fruit streams_xattr acl_xattr shadow_copy2\nfileid:algorithm = fsid"
            : "fruit streams_xattr acl_xattr shadow_copy2"
        return """
            read only = \(directory.isReadOnly ? "yes" : "no")
            # Refuses connections while the mount is missing or unsafe.
            root preexec = \(check)
            root preexec close = yes
            oplocks = no
            level2 oplocks = no
            kernel oplocks = no
            posix locking = yes
            strict sync = yes
            use sendfile = no
            map archive = no
            map acl inherit = yes
            acl allow execute always = yes
            vfs objects = \(modules)
            fruit:metadata = stream
            # A resource fork can exceed an extended attribute.
            fruit:resource = file
            fruit:veto_appledouble = no
            shadow:snapdir = \(VolumeSnapshot.directoryByTime.text)
            shadow:snapdirseverywhere = yes
            """
    }

    /// The text of ctdb.conf, with the cluster lock in a directory.
    static func cluster(lockIn directory: SharedDirectory) throws(MartletError) -> String {
        try check(directory, isClustered: true)
        guard !directory.isReadOnly else {
            throw directory.refusal("CTDB cannot lock a read-only file", "use a writable mount")
        }
        guard directory.status.st_uid == 0, directory.status.st_mode & 0o022 == 0 else {
            throw directory.refusal(
                "a user who replaces the lock file would split the cluster",
                "choose a directory that only root can change")
        }
        return """
            # Written by `martlet share ctdb`.
            [cluster]
            cluster lock = \(directory.path)/ctdb.lock
            """
    }
}

extension stat {
    /// The name of the group that a directory passes on, if this host knows it.
    fileprivate var inheritedGroup: String? {
        guard st_mode & S_IFMT == S_IFDIR, st_mode & S_ISGID != 0 else { return nil }
        return getgrgid(st_gid).map { String(cString: $0.pointee.gr_name) }
    }
}
