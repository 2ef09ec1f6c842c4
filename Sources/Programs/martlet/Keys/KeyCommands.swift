// `martlet key`: keys of clients. Tokens are in JoinCommand.swift, the cell's own key in
// KeyRotate.swift.

import ArgumentParser
import Base
import Client
import ClientAdmin
import ClientSessions
import Glibc
import MartletAdmin
import MartletKit
import Platform
import Transport
import Wire

struct KeyCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "key", abstract: "Manage client keys, join tokens and the cell key.",
        discussion: """
            The cell key grants full access and is meant for servers and operators. A client key \
            grants access to one directory; masters and chunk servers enforce this.
            """,
        subcommands: [
            KeyNew.self, KeyList.self, KeyRenew.self, KeyRevoke.self, KeyToken.self, KeyRotate.self,
            KeyAuthority.self,
        ])
}

extension CellTarget {
    /// What the client with a key of this number needs.
    func file(ofKey id: UInt64) -> KeyFile { KeyFile(keys.all.map { $0.clientKey(id) }, of: cell) }
}

/// The seconds of `--for`.
private func keyLifetime(_ time: String) throws(MartletError) -> UInt32 {
    let seconds = try Amounts.seconds(time, of: "--for")
    guard seconds > 0 else { throw MartletError(.usage, "--for must be greater than 0") }
    return seconds
}

extension Admin {
    /// Client keys that `key renew --for` can revive, by name.
    fileprivate func expiredKeys() throws(MartletError) -> [ClientKey] {
        let keys = try request("keys") { () throws(FileError) in try fileSystem.admin.expiredKeys()
        }
        return keys.sorted { $0.name < $1.name }
    }
    func findKey(named name: String) throws(MartletError) -> (ClientKey, isExpired: Bool)? {
        for isExpired in [false, true] {
            let key = try request("keys") { () throws(FileError) in
                try fileSystem.admin.key(named: name, isExpired: isExpired)
            }
            if let key { return (key, isExpired) }
        }
        return nil
    }
    func key(named name: String) throws(MartletError) -> (ClientKey, isExpired: Bool) {
        if let found = try findKey(named: name) { return found }
        throw MartletError(.notFound, "\(name.shown): \(Refusal(.unknownKey, 0))")
    }
    /// Keys and tokens, by name.
    func listedKeys() throws(MartletError) -> [ClientKey] {
        let keys = try request("keys") { () throws(FileError) in try fileSystem.admin.keys() }
        return keys.sorted { $0.name < $1.name }
    }
    /// Returns the root directories of `keys` that were removed. Inode IDs identify them.
    fileprivate func removedDirectories(of keys: [ClientKey]) throws(MartletError) -> Set<InodeID> {
        let (roots, files) = (Array(Set(keys.map(\.root))), fileSystem)
        let results = inParallel(roots, threads: 16) { root in
            Result { () throws(FileError) in try files.attributes(root) }
        }
        var removed: Set<InodeID> = []
        for case (let root, .failure(let error)) in zip(roots, results) {
            if error != .stale { try attempt("key list") { () throws(FileError) in throw error } }
            removed.insert(root)
        }
        return removed
    }
    /// When what is made now with `--for` ends, by the masters' clock; zero: never.
    func end(after time: String?) throws(MartletError) -> Timestamp {
        guard let time else { return .zero }
        let seconds = try keyLifetime(time)
        return try attempt("key") { () throws(FileError) in try fileSystem.admin.now() }
            + .seconds(Int64(seconds))
    }
}

struct KeyNew: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "new", abstract: "Create a client key.",
        discussion: """
            Use the file like the cell key: with --key, with -o key=, or in /etc/martlet. The \
            client sees one directory as the root and cannot access anything outside it. By \
            default, root on the client is mapped to nobody (65534).
            """)

    @Argument(help: "The name of the key: letters, digits, '-', '_' and '.'.")
    var name: String
    @Option(help: "The directory to which the key grants access.")
    var path = "/"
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

    func validate() throws {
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
        guard !(manageVolumes && readOnly) else {
            throw ValidationError("--manage-volumes cannot be combined with --read-only")
        }
    }

    mutating func run() throws {
        let owner = try s3Owner()
        let admin = try cell.admin("key new")
        defer { admin.close() }
        let target = admin.target
        let directory = try attempt(path) { () throws(FileError) in
            try admin.fileSystem.resolve(path, followLast: true)
        }
        guard directory.kind == .directory else {
            throw MartletError(.failed, "\(path): not a directory in the cell")
        }
        let key = ClientKey(
            id: .random(in: 1 ... .max), name: name, root: directory.inode, path: path,
            isReadOnly: readOnly, squashesRoot: !noRootSquash, managesVolumes: manageVolumes,
            until: try admin.end(after: time), owner: owner)
        let file = output ?? "\(name).key"
        guard !LocalFile.exists(file) else {
            throw MartletError(
                .refusedAsUnsafe, "\(file) already exists: choose another file with -o")
        }
        try target.file(ofKey: key.id).write(to: file)
        do throws(MartletError) {
            try admin.perform(.allow(key), name)
        } catch {
            file.withPath { _ = unlink($0) }
            throw error
        }
        report(key, in: file, on: directory, target)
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
        _ key: ClientKey, in file: String, on directory: Attributes, _ target: CellTarget
    ) {
        print(
            "\(file) grants \(readOnly ? "read-only " : "")access to \(path.shown)"
                + (manageVolumes ? " and manages the volumes below it" : "")
                + (key.owner == nil ? ": copy it to the client" : "; S3 clients need only this:"))
        if let owner = key.owner {
            print(S3Credentials(of: key, in: target).export)
            if !readOnly, directory.deniesWriting(to: owner) {
                write(
                    error: "martlet: note: \(owner.argument) may not write to \(path.shown), which "
                        + "belongs to \(directory.user):\(directory.group): change its mode or ACL "
                        + "in a mount, or create a bucket for this user with `martlet mkdir "
                        + "--owner \(owner.argument) ROOT/BUCKET`")
            }
        } else if !readOnly, !key.rights(on: directory).contains(.write) {
            write(
                error: "martlet: note: only root may write to \(path.shown), but root on the "
                    + "client is mapped to nobody: chown the directory, or create the key "
                    + "with --no-root-squash")
        }
        if !target.keys.current.isSecure {
            write(
                error: "martlet: warning: this cell has no TLS, so anyone with access to its "
                    + "network can bypass a key's restrictions: enable TLS with `martlet key "
                    + "rotate`")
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

struct KeyList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List client keys and unused join tokens.",
        discussion: "With a client key, only that key is listed.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let admin = try cell.admin("key list", forFiles: true)
        defer { admin.close() }
        let (keys, expired) = (try admin.listedKeys(), try admin.expiredKeys())
        let removed = try admin.removedDirectories(of: keys + expired)
        guard !json else {
            return print(json: [
                "keys": keys.map { Self.json($0, removed) },
                "expired_keys": expired.map { Self.json($0, removed) },
            ])
        }
        let rows =
            keys.map { Self.row($0, removed) }
            + expired.map { Self.row($0, removed, note: " (expired)") }
        print(
            rows.isEmpty
                ? "there are no client keys or tokens"
                : table([["NAME", "PATH", "ACCESS", "ROOT IS", "S3 USER", "EXPIRES"]] + rows))
        if admin.fileSystem.ownKey == nil, admin.target.keys.all.count > 1 {
            write(
                error: "martlet: note: a key rotation is in progress; "
                    + "`martlet key rotate --finish` completes it")
        }
    }

    private static func json(_ key: ClientKey, _ removed: Set<InodeID>) -> JSON {
        JSON([
            "id": String(key.id, radix: 16), "name": key.name,
            "kind": key.isToken ? "token" : "client", "path": key.path,
            "read_only": key.isReadOnly, "root_squash": key.squashesRoot,
            "manage_volumes": key.managesVolumes,
            "until": key.until == .zero ? nil : Amounts.time(key.until),
            "s3_access_key": key.owner.map { _ in CellKey.s3AccessKey(key.id) },
            "s3_user": key.owner.map { Int($0.user) }, "s3_group": key.owner.map { Int($0.group) },
            "s3_umask": key.owner?.octalUmask, "directory_removed": removed.contains(key.root),
        ])
    }
    private static func row(_ key: ClientKey, _ removed: Set<InodeID>, note: String = "")
        -> [String]
    {
        let owner = key.owner.map { $0.argument + ($0.hasUmask ? " umask \($0.octalUmask)" : "") }
        let path = key.path.shown + (removed.contains(key.root) ? " (removed)" : "")
        return [
            key.name, key.isToken ? "(join token)" : path,
            key.isReadOnly ? "read" : key.managesVolumes ? "all+volumes" : "all",
            key.squashesRoot ? "nobody" : "root", owner ?? "-",
            key.until == .zero ? "-" : Amounts.local(key.until) + note,
        ]
    }
}

struct KeyRenew: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "renew", abstract: "Rewrite a client key file, or extend the key's lifetime.",
        discussion: """
            A new file is needed during a key rotation; mounts read it while they run. Existing \
            copies of the file stay valid: if one may have leaked, revoke the key.
            """)

    @Argument(help: "The name of the key, as shown by `martlet key list`.")
    var name: String
    @Option(
        name: .customLong("for"),
        help: .init("The key expires this long from now: 12h, 30d, or forever.", valueName: "time"))
    var time: String?
    @Option(name: .shortAndLong, help: "The key file to write (default: NAME.key).")
    var output: String?
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let seconds = try time.map { $0 == "forever" ? 0 : try keyLifetime($0) }
        let admin = try cell.admin("key renew")
        defer { admin.close() }
        let (key, isExpired) = try admin.key(named: name)
        guard !key.isToken else {
            throw MartletError(
                .notFound, "\(name) is a token: create a new one with `martlet key token`")
        }
        guard !isExpired || seconds != nil else {
            throw MartletError(.notFound, "\(name) has expired: add --for TIME to extend it")
        }
        let file = output ?? "\(name).key"
        if let old = LocalFile.status(file) {
            guard old.st_mode & S_IFMT == S_IFREG, (try? KeyFile(reading: file))?.keyID == key.id
            else {
                throw MartletError(
                    .refusedAsUnsafe,
                    "\(file) does not contain this key: choose another file with -o")
            }
        }
        if let seconds {
            try admin.perform(.renewKey(name, seconds: seconds), name)
            let end =
                seconds == 0 ? "never expires" : "expires in \(Amounts.duration(UInt64(seconds)))"
            print("\(name) \(end); its existing key files stay valid")
        }
        try admin.target.file(ofKey: key.id).write(to: file)
        print("\(file) grants access to \(key.path.shown): copy it to the client")
    }
}

struct KeyRevoke: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "revoke", abstract: "Revoke a client key or a join token.",
        discussion: """
            Clients that use the key are disconnected immediately. Their unsynced writes are \
            lost, as with `martlet client evict`.
            """)

    @Argument(help: "The name of the key, as shown by `martlet key list`.")
    var name: String
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("key revoke")
        defer { admin.close() }
        _ = try admin.key(named: name)
        try admin.perform(.revoke(name), name)
        print("revoked \(name)")
    }
}
