// `martlet key new`.

import ArgumentParser
import Base
import Client
import ClientSessions
import Glibc
import MartletAdmin
import MartletKit
import Transport
import Wire

struct KeyNew: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "new", abstract: "Create a client key.",
        discussion: """
            Give --user, --path, or one of --monitor, --backup and --admin. With --path, the \
            client sees one directory as the root; without --user, it can act there as any user \
            but root. Use the file like the cell key: with --key, with -o key=, or in /etc/martlet.
            """)

    @Argument(help: "The name of the key: letters, digits, '-', '_' and '.'.")
    var name: String
    @Option(help: "The directory to which the key grants access.")
    var path: String?
    @Option(
        help: .init(
            """
            Act only as this Unix user, within --path (default: /). Without a list of groups, the \
            user's groups on this host apply.
            """, valueName: "user[:group,…]"))
    var user: String?
    @Flag(help: "Read health, status, events, load and metrics, but no file names or content.")
    var monitor = false
    @Flag(help: "Read --path (default: /), and take, hold, compare and send its snapshots.")
    var backup = false
    @Flag(help: "Do the daily work, but nothing that destroys a locked snapshot or the cell.")
    var admin = false
    @Flag(help: "Let an S3 gateway serve all access keys at and below --path.")
    var gateway = false
    @Flag(help: "Grant read-only access.")
    var readOnly = false
    @Flag(help: "Do not map root on the client to nobody.")
    var noRootSquash = false
    @Flag(
        help: """
            Also allow the management of volumes, snapshots and deleted files strictly below \
            --path. Implies --no-root-squash.
            """)
    var manageVolumes = false
    @Option(
        help: .init(
            """
            Also print S3 credentials, which act as this Unix user and group. --path must be the \
            gateway's root, a bucket, or a directory in a bucket.
            """, valueName: "user:group"))
    var s3: String?
    @Option(help: "The umask of what the S3 credentials create, in octal (default: 077).")
    var umask: String?
    @Option(
        name: .customLong("for"),
        help: .init("The lifetime of the key, such as 12h or 30d.", valueName: "time"))
    var time: String?
    @Option(name: .shortAndLong, help: "The key file to create (default: NAME.key).")
    var output: String?
    @OptionGroup var cell: CellOptions

    private var roles: [ClientKey.Role] {
        let all: [(ClientKey.Role, Bool)] = [
            (.volumes, manageVolumes), (.monitor, monitor), (.backup, backup), (.admin, admin),
            (.gateway, gateway),
        ]
        return all.filter { $1 }.map { $0.0 }
    }
    private var role: ClientKey.Role { roles.first ?? .files }

    private func validateRole() throws {
        var others = roles.dropFirst().map(\.option)
        if readOnly, role != .files, !role.isReadOnly { others.append("--read-only") }
        if s3 != nil, role != .files, role != .volumes { others.append("--s3") }
        if path ?? "/" != "/", role.observesCell { others.append("--path") }
        if let other = others.first {
            throw ValidationError("\(role.option) cannot be combined with \(other)")
        }
        if user != nil, let other = roles.first?.option ?? (s3 == nil ? nil : "--s3") {
            throw ValidationError("--user cannot be combined with \(other)")
        }
        guard user == nil || !noRootSquash else {
            throw ValidationError("--user cannot be combined with --no-root-squash")
        }
        guard path != nil || role == .files || role.observesCell || role == .backup else {
            throw ValidationError("\(role.option) needs --path DIR")
        }
        guard path != nil || user != nil || role != .files || s3 != nil && !noRootSquash else {
            throw ValidationError(
                "say what the key is for: --user USER, --path DIR, --monitor, --backup or --admin. "
                    + "With --path / alone, its holder can read the files of every user")
        }
    }

    func validate() throws {
        let path = path ?? "/"
        let isPlain = name.allSatisfy {
            $0.isASCII && ($0.isLetter || $0.isNumber || "-_.".contains($0))
        }
        guard isPlain, (1...ClientKey.nameLength).contains(name.count), name.first != "." else {
            throw ValidationError(
                "a key name must have 1 to \(ClientKey.nameLength) letters, digits, '-', "
                    + "'_' or '.', and must not start with '.'")
        }
        guard path.hasPrefix("/"), path.utf8.count <= ClientKey.pathLength else {
            throw ValidationError(
                "--path must be absolute and at most \(ClientKey.pathLength) bytes long")
        }
        try validateRole()
    }

    mutating func run() throws {
        let (owner, path) = (try s3Owner(), path ?? "/")
        let wanted = try user.map { try ClientKey.Account($0, of: "--user") }
        let admin = try cell.admin("key new")
        defer { admin.close() }
        let isUpgraded = try admin.isUpgraded()
        // Without an account, an access key that names no path would reach all files as any user.
        guard isUpgraded || wanted == nil && role.rule != .safeDefaults && self.path != nil else {
            throw MartletError(
                .refusedAsUnsafe,
                "such a key needs the upgrade of all servers to be finished (martlet health)")
        }
        let directory = try attempt(path) { () throws(FileError) in
            try admin.fileSystem.resolve(path, followLast: true)
        }
        guard directory.kind == .directory else {
            throw MartletError(.failed, "\(path): not a directory in the cell")
        }
        let key = ClientKey(
            id: .random(in: 1 ... .max), name: name, root: directory.inode, path: path,
            isReadOnly: readOnly, squashesRoot: !noRootSquash, role: role,
            until: try admin.end(after: time), owner: owner,
            account: wanted ?? account(of: owner, isUpgraded: isUpgraded))
        try admin.checkIssue(of: key)
        let file = output ?? "\(name).key"
        guard !LocalFile.exists(file) else {
            throw MartletError(
                .refusedAsUnsafe, "\(file) already exists: choose another file with -o")
        }
        // A file that cannot be written must not leave a key behind.
        try LocalFile.write([], to: file, mode: 0o600, owner: nil)
        do throws(MartletError) {
            try admin.perform(.allow(key), name)
        } catch {
            file.withPath { _ = unlink($0) }
            throw error
        }
        do throws(MartletError) {
            let secrets = try admin.file(of: key)
            try secrets.write(to: file)
            report(key, in: file, on: directory, secrets)
        } catch {
            file.withPath { _ = unlink($0) }
            throw MartletError(
                .partlyDone, "the key was created without its file (martlet key renew): \(error)")
        }
    }

    /// An access key acts as its owner, unless it may act as root or the upgrade is unfinished.
    private func account(of owner: ClientKey.Owner?, isUpgraded: Bool) -> ClientKey.Account? {
        guard let owner, isUpgraded, role == .files, !noRootSquash else { return nil }
        return ClientKey.Account(user: owner.user, groups: [owner.group])
    }

    private func s3Owner() throws(MartletError) -> ClientKey.Owner? {
        guard let s3 else {
            if umask == nil { return nil }
            throw MartletError(.usage, "--umask needs --s3; a mount uses the umask of each program")
        }
        var owner = try ClientKey.Owner(s3, of: "--s3")
        if let umask {
            guard let mask = UInt16(umask, radix: 8), mask <= 0o077 else {
                throw MartletError(
                    .usage, "--umask \(umask.shown): expected 000 to 077 in octal, such as 027")
            }
            owner.umask = mask
        }
        guard !owner.hasRootID || noRootSquash || manageVolumes else {
            throw MartletError(
                .usage,
                "--s3 \(s3): the key would map user 0 and group 0 to nobody: choose another user "
                    + "and group, or add --no-root-squash")
        }
        return owner
    }

    private func report(
        _ key: ClientKey, in file: String, on directory: Attributes, _ secrets: KeyFile
    ) {
        let path = key.path
        print(
            "\(file) \(key.grant)"
                + (key.owner == nil ? ": copy it to the client" : "; S3 clients need only this:"))
        if let owner = key.owner {
            print(S3Credentials(of: key, in: secrets).export)
            if !readOnly, directory.deniesWriting(to: owner) {
                write(
                    error: "martlet: note: \(owner.argument) may not write to \(path.shown), which "
                        + "belongs to \(directory.user):\(directory.group): change its mode or ACL "
                        + "in a mount, or create a bucket for this user with `martlet mkdir "
                        + "--owner \(owner.argument) ROOT/BUCKET`")
            }
        } else if !key.isReadOnly, key.squashesRoot, key.account == nil,
            !directory.rightsWithoutRoot.contains(.write)
        {
            write(
                error: "martlet: note: only root may write to \(path.shown), but root on the "
                    + "client is mapped to nobody: chown the directory, or create the key "
                    + "with --no-root-squash")
        }
        if !secrets.keys[0].isSecure {
            write(
                error: "martlet: warning: this cell has no TLS, so anyone with access to its "
                    + "network can bypass a key's restrictions: enable TLS with `martlet key "
                    + "rotate`")
        }
    }
}

extension ClientKey {
    /// What the key's file does, as the predicate of a sentence.
    var grant: String {
        switch role {
        case .files:
            "grants \(isReadOnly ? "read-only " : "")access to \(path.shown)"
                + (account.map { " as user \($0.argument)" } ?? "")
        case .volumes: "grants access to \(path.shown) and manages the volumes below it"
        case .gateway: "lets a gateway serve the access keys at and below \(path.shown)"
        case .monitor: "reads the state of the cell, but no files"
        case .backup: "reads \(path.shown), and takes and sends the snapshots of its volumes"
        case .admin: "administers the cell and reaches all files, but removes no locked snapshot"
        }
    }
}

extension Attributes {
    /// Whether the mode alone keeps a user from writing. An ACL is not examined.
    fileprivate func deniesWriting(to owner: ClientKey.Owner) -> Bool {
        let shift = user == owner.user ? 6 : group == owner.group ? 3 : 0
        return owner.user != 0 && !flags.contains(.accessList)
            && !Rights(mode: mode >> shift).contains(.write)
    }
}
