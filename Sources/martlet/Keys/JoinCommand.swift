// `martlet key token` and `martlet join`: a new host gets the cell's key from the masters. A token
// is a client's key that opens one session and no file; the log has the key file, sealed with it.

import ArgumentParser
import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Transport
import Wire

extension KeyFile {
    /// Its one line, in one word.
    fileprivate var token: String { String(text.dropLast()).replacing(" ", with: ".") }
    fileprivate init?(token: String) {
        let line = TextFile(Array(token.replacing(".", with: " ").utf8))
        guard let file = try? KeyFile(line, from: ""), file.grant != nil
        else { return nil }
        self = file
    }
}

struct KeyToken: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "token", abstract: "Let one new host join, which then gets the cell's key.",
        discussion: """
            Prints the command for the new host. To keep the token out of `ps` and the shell's \
            history, save the output and use `martlet join --token-file`.
            """)

    @Option(
        name: .customLong("for"), help: .init("It ends after this: 30m, 2h.", valueName: "time"))
    var time = "1h"
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let target = try cell.target()
        let fileSystem = try cell.connect("key token")
        defer { fileSystem.close() }
        let masters = try attempt("key token") { () throws(FileError) in try fileSystem.masters() }
        let id = UInt64.random(in: 1 ... .max)
        let own = target.keys.current.granted(id)
        let token = ClientKey(
            id: id, name: "token-" + String(id >> 32, radix: 16), squashesRoot: false,
            until: try fileSystem.end(after: time),
            sealed: own.sealed(Array(KeyFile(target.keys.all, of: target.cell).text.utf8)))
        try carryOut(.allow(token), token.name, fileSystem)
        let hosts = masters.voters.map(\.address.network).joined(separator: ",")
        print("martlet join \(hosts.shellQuoted) --token \(KeyFile([own], of: target.cell).token)")
    }
}

struct JoinCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "join", abstract: "Make this host one of a cell: get the cell's key.",
        discussion: """
            `martlet key token`, on a host that has the key, prints the command. Writes \
            FOLDER/cell.key and FOLDER/NAME.conf, so that commands and fstab know the cell as \
            NAME, and says how to start a chunk server. A host that only mounts needs less: \
            `martlet key new`.
            """)
    private static let system = "/etc/martlet"

    @Argument(help: "Masters: HOST[:PORT],…")
    var hosts: String
    @Option(help: "The token, or - for standard input. Other users can see arguments in `ps`.")
    var token: String?
    @Option(help: "A file with the token, or with the whole output of `martlet key token`.")
    var tokenFile: String?
    @Option(help: "What the cell is called here.")
    var name = "default"
    @Option(help: "Where to write.")
    var folder = Self.system
    @Option(help: "Give up after so many seconds without an answer.")
    var deadline: Double = Limits.commandDeadline.seconds

    func validate() throws {
        try CellOptions.check(deadline: deadline)
        guard (token == nil) != (tokenFile == nil) else {
            throw ValidationError("give either --token or --token-file")
        }
        guard !name.isEmpty, !name.contains("/"), !name.hasPrefix(".") else {
            throw ValidationError("--name is a word, such as work")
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
        for path in [keyPath, listPath] where LocalFile.exists(path) {
            throw MartletError(
                .refusedAsUnsafe, "\(path) exists already: --folder DIR writes elsewhere")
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
            this host has the key of cell \(cell), and calls it \(name)

            a chunk server here:
              martlet chunkserver serve --dir /var/lib/martlet/chunkserver --listen HOST:7421 \
            --masters \(peers) --key \(keyPath.shellQuoted)
            """)
    }

    private func tokenText() throws(MartletError) -> String {
        if let token, token != "-" { return token }
        let file =
            if let tokenFile, tokenFile != "-" {
                try TextFile(reading: tokenFile, as: "token")
            } else {
                try TextFile.standardInput()
            }
        let words = file.lines.flatMap { $0.content.split(whereSeparator: \.isWhitespace) }
        return words.first { $0.contains("client=") }.map(String.init) ?? ""
    }

    private func fetch(from target: CellTarget) throws(MartletError) -> (KeyFile, Membership) {
        let spent = MartletError(
            .denied,
            "the token was used or revoked, or its time is over: `martlet key token` makes another")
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
                .denied, "the token is not for these masters (`martlet key token` there): \(reason)"
            )
        }
        let (masters, sealed): (Membership, [UInt8])
        do throws(FileError) {
            masters = try fileSystem.masters()
            sealed = try fileSystem.keys().first?.sealed ?? []
        } catch {
            throw error == .accessDenied ? spent : MartletError(file: error, "join")
        }
        return (
            try KeyFile(TextFile(target.keys.current.sealed(sealed)), from: "the token"), masters
        )
    }
}
