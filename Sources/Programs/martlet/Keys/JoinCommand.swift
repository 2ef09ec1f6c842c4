// `martlet key token` and `martlet join`: a new host gets the cell's key from the masters. A token
// is a client's key that opens one session and no file; the log has the key file, sealed with it.

import ArgumentParser
import Base
import Client
import ClientAdmin
import ClientSessions
import Glibc
import MartletAdmin
import MartletKit
import Transport
import Wire

extension KeyFile {
    /// Its one line, in one word.
    fileprivate var token: String { String(text.dropLast()).replacing(" ", with: ".") }
    fileprivate init?(token: String) {
        let line = TextFile(text: token.replacing(".", with: " "))
        guard let file = try? KeyFile(line, from: ""), file.keyID != nil
        else { return nil }
        self = file
    }
}

struct KeyToken: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "token",
        abstract: "Create a single-use token with which a host gets the cell key.",
        discussion: """
            Prints the command for the new host, which passes the token on standard input. \
            `martlet join --token-file` reads a file with this output.
            """)

    @Option(
        name: .customLong("for"),
        help: .init("The lifetime of the token, such as 30m or 2h.", valueName: "time"))
    var time = "1h"
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("key token", needs: .cell)
        defer { admin.close() }
        let target = admin.target
        let masters = try attempt("key token") { () throws(FileError) in
            try admin.fileSystem.admin.masters()
        }
        let id = UInt64.random(in: 1 ... .max)
        let own = target.keys.current.clientKey(id)
        try admin.requireStorageKey(in: try cell.address().keyPath)
        // The token names the cell. Without its id, the file also fits during a rotation.
        let file = KeyFile(target.keys.all, storage: target.keys.storage, of: nil)
        let token = ClientKey(
            id: id, name: "token-" + String(id >> 32, radix: 16), squashesRoot: false,
            until: try admin.end(after: time),
            sealed: own.sealed(Array(file.text.utf8)))
        try admin.perform(.allow(token), token.name)
        let hosts = masters.voters.map(\.address.network).joined(separator: ",")
        // Arguments are visible to all users of the new host.
        print(
            """
            martlet join \(hosts.shellQuoted) --token - <<END
            \(KeyFile([own], of: target.cell).token)
            END
            """)
    }
}

struct JoinCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "join", abstract: "Fetch the cell key with a join token.",
        discussion: """
            Run `martlet key token` on a host that has the key to get this command. It writes \
            FOLDER/cell.key and FOLDER/NAME.conf, so that commands and fstab can refer to the \
            cell as NAME, and prints how to start a chunk server. A host that only mounts the \
            cell should use a client key instead (`martlet key new`).
            """)
    private static let system = "/etc/martlet"

    @Argument(help: "Masters: HOST[:PORT],…")
    var hosts: String
    @Option(help: "The token, or - for standard input. Other users can see arguments in `ps`.")
    var token: String?
    @Option(help: "A file with the token, or with the whole output of `martlet key token`.")
    var tokenFile: String?
    @Option(help: "The name of the cell on this host.")
    var name = "default"
    @Option(help: "The directory for the key and configuration files.")
    var folder = Self.system
    @Option(help: "Seconds to wait for an answer.")
    var deadline: Double = Limits.commandDeadline.seconds

    func validate() throws {
        try CellOptions.check(deadline: deadline)
        guard (token == nil) != (tokenFile == nil) else {
            throw ValidationError("give either --token or --token-file")
        }
        guard !name.isEmpty, !name.contains("/"), !name.hasPrefix(".") else {
            throw ValidationError("--name must be a file name that does not start with '.'")
        }
    }

    mutating func run() throws {
        guard let token = KeyFile(token: try tokenText()), let cell = token.cell else {
            throw MartletError(
                .usage, "the token is incomplete: copy all of it from `martlet key token`")
        }
        let target = try CellTarget(
            cell, token, hosts: hosts.split(separator: ",").map(String.init))
        let (keyPath, listPath) = ("\(folder)/cell.key", "\(folder)/\(name).conf")
        // Before the token is used up.
        for (path, remedy) in [
            (keyPath, "choose another directory with --folder"),
            (listPath, "remove it, or choose another --name"),
        ] where LocalFile.exists(path) {
            throw MartletError(.refusedAsUnsafe, "\(path) already exists: \(remedy)")
        }
        try LocalFile.makeDirectories(folder)
        guard access(folder, W_OK) == 0 else { throw MartletError(errno: errno, folder) }
        let (file, masters) = try fetch(from: target)
        // The services run as this user.
        let service = folder == Self.system && geteuid() == 0 ? getpwnam("martlet")?.pointee : nil
        try file.write(to: keyPath, owner: service.map { ($0.pw_uid, $0.pw_gid) })
        let all = masters.voters.map(\.address.network).joined(separator: ",")
        try LocalFile.write(Array("cell = \(all)\nkey = cell.key\n".utf8), to: listPath)
        let peers = masters.voters.map { "\($0.id)=\($0.address.network)" }.joined(separator: ",")
        print(
            """
            joined cell \(cell); its name on this host is \(name)

            to start a chunk server on this host, with one --disk PATH for each data disk:
              martlet chunkserver serve --dir /var/lib/martlet/chunkserver --listen HOST:7421 \
            --masters \(peers) --key \(keyPath.shellQuoted)
            with the package, put --listen, --masters and --disk into \
            /etc/default/martlet-chunkserver instead
            """)
    }

    private func tokenText() throws(MartletError) -> String {
        if let token, token != "-" { return token }
        let file =
            if let tokenFile, tokenFile != "-" {
                try TextFile(reading: tokenFile, as: "token", failure: .usage)
            } else {
                try TextFile.standardInput()
            }
        let words = file.lines.flatMap { $0.content.split(whereSeparator: \.isWhitespace) }
        return words.first { $0.contains("client=") }.map(String.init) ?? ""
    }

    private func fetch(from target: CellTarget) throws(MartletError) -> (KeyFile, Membership) {
        let spent = MartletError(
            .denied,
            "the token was used or revoked, or has expired: create a new one with `martlet "
                + "key token`")
        let options = ClientOptions(
            label: "martlet join", deadline: Interval(nanoseconds: Int64(deadline * 1e9)))
        let fileSystem = FileSystem(target: target, options: options)
        defer { fileSystem.close() }
        do throws(ClientError) {
            try fileSystem.connect()
        } catch {
            guard case .refused(_, let reason) = error else {
                throw error == .revoked ? spent : MartletError(error, of: target)
            }
            throw MartletError(
                .denied,
                "these masters reject the token (create one with `martlet key token` in "
                    + "their cell): \(reason)"
            )
        }
        let (masters, sealed): (Membership, [UInt8])
        do throws(FileError) {
            masters = try fileSystem.admin.masters()
            sealed = try fileSystem.admin.keys().first?.sealed ?? []
        } catch {
            throw error == .accessDenied ? spent : MartletError(file: error, "join")
        }
        var file = try KeyFile(
            TextFile(text: target.keys.current.sealed(sealed).text), from: "the token")
        file.cell = target.cell
        return (file, masters)
    }
}
