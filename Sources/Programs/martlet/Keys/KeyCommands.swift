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
            The cell key grants full access, and belongs on the servers and in a safe. Every other \
            holder gets a client key, whose rights the masters and chunk servers enforce.
            """,
        subcommands: [
            KeyNew.self, KeyList.self, KeyRenew.self, KeyRevoke.self, KeyToken.self, KeyRotate.self,
            KeyCheck.self, KeyAuthority.self,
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
    /// The key file of a live key. An administrator gets its secrets from the leader.
    func file(of key: ClientKey) throws(MartletError) -> KeyFile {
        guard let own = fileSystem.ownKey else { return target.file(ofKey: key.id) }
        guard own.id != key.id else { return KeyFile(target.keys.all, of: target.cell) }
        // A server reloads its key file within a second.
        let end = BootClock.now() + .seconds(3)
        while true {
            let keys = try request(key.name) { () throws(FileError) in
                try fileSystem.admin.secrets(of: key.id, for: target.keys.all)
            }
            if keys[0].client?.authority == target.keys.current.client?.authority {
                return KeyFile(keys, of: target.cell)
            }
            guard BootClock.now() < end else {
                throw MartletError(
                    .refusedAsUnsafe,
                    "the leader lacks the new cell key: copy the key file to the masters"
                )
            }
            BootClock.sleep(.milliseconds(200))
        }
    }
    /// Explains why an administrator cannot hand out a key.
    func checkIssue(of key: ClientKey) throws(MartletError) {
        guard let own = fileSystem.ownKey, own.role == .admin else { return }
        guard key.isIssuable else {
            throw MartletError(
                .denied, "\(key.name): only the cell's key issues an administrator's key")
        }
        guard target.keys.all.count == 1, try isRotating() else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "the cell key is being rotated, and this key can issue only the old secrets: first run "
                + "martlet key renew \(own.name) with the cell's key")
    }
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

struct KeyList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List client keys and unused join tokens.",
        discussion: "A client key other than an administrator's lists only itself.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let admin = try cell.admin("key list", needs: .anyKey)
        defer { admin.close() }
        let (keys, expired) = (try admin.listedKeys(), try admin.expiredKeys())
        let removed = try admin.removedDirectories(of: (keys + expired).filter(\.reachesFiles))
        let activity = try admin.request("keys") { () throws(FileError) in
            try admin.fileSystem.admin.activity(of: (keys + expired).map(\.id))
        }
        let uses = Dictionary(activity.map { ($0.key, $0) }) { $1 }
        guard !json else {
            return print(json: [
                "keys": keys.map { Self.json($0, removed, uses[$0.id]) },
                "expired_keys": expired.map { Self.json($0, removed, uses[$0.id]) },
            ])
        }
        let rows =
            keys.map { Self.row($0, removed, uses[$0.id]) }
            + expired.map { Self.row($0, removed, uses[$0.id], note: " (expired)") }
        let head = ["NAME", "PATH", "ACCESS", "ROOT IS", "S3 USER", "EXPIRES", "LAST USE"]
        print(rows.isEmpty ? "there are no client keys or tokens" : table([head] + rows))
        if admin.fileSystem.ownKey == nil, admin.target.keys.all.count > 1 {
            write(
                error: "martlet: note: a key rotation is in progress; "
                    + "`martlet key rotate --finish` completes it")
        }
    }

    private static func json(_ key: ClientKey, _ removed: Set<InodeID>, _ use: KeyActivity?) -> JSON
    {
        JSON([
            "id": String(key.id, radix: 16), "name": key.name,
            "kind": key.isToken ? "token" : "client", "path": key.path,
            "read_only": key.isReadOnly, "root_squash": key.squashesRoot,
            "manage_volumes": key.managesVolumes,
            "until": key.until == .zero ? nil : Amounts.time(key.until),
            "s3_access_key": key.owner.map { _ in CellKey.s3AccessKey(key.id) },
            "s3_user": key.owner.map { Int($0.user) }, "s3_group": key.owner.map { Int($0.group) },
            "s3_umask": key.owner?.octalUmask, "directory_removed": removed.contains(key.root),
            "role": "\(key.role)", "last_use": use.map { Amounts.time($0.time) },
            "last_address": use?.address, "user": key.account.map { Int($0.user) },
            "groups": key.account?.groups.map { Int($0) },
        ])
    }
    private static func row(
        _ key: ClientKey, _ removed: Set<InodeID>, _ use: KeyActivity?, note: String = ""
    )
        -> [String]
    {
        let owner = key.owner.map { $0.argument + ($0.hasUmask ? " umask \($0.octalUmask)" : "") }
        let path = key.path.shown + (removed.contains(key.root) ? " (removed)" : "")
        let root = key.squashesRoot ? "nobody" : key.reachesFiles ? "root" : "-"
        let access =
            switch key.role {
            case .files:
                (key.isReadOnly ? "read" : "all")
                    + (key.account.map { " as \($0.argument)" } ?? "")
            case .volumes: "all+volumes"
            case .monitor, .backup, .admin, .gateway: "\(key.role)"
            }
        return [
            key.name, key.isToken ? "(join token)" : key.reachesFiles ? path : "-", access,
            key.account.map { "\($0.user)" } ?? root, owner ?? "-",
            key.until == .zero ? "-" : Amounts.local(key.until) + note,
            use.map { "\(Amounts.local($0.time)) from \($0.address)" } ?? "-",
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
        try admin.checkIssue(of: key)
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
        try admin.file(of: key).write(to: file)
        print("\(file) \(key.grant): copy it to the client")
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
