// `martlet client list|evict`.

import ArgumentParser
import Base
import Client
import MartletAdmin
import MartletKit
import Wire

struct ClientCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "client", abstract: "Show mounts and other clients, or end one's session.",
        subcommands: [ClientList.self, ClientEvict.self])
}

struct ClientList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "Show clients with their keys, addresses, locks and faults.",
        discussion: """
            DIRECTORIES counts the directories delegated to a client. A session expires after 30 s \
            of silence. UNSENT counts metadata changes that the masters do not have yet, and LOST \
            those that an expired session discarded. The mount's log names the LOST FILES. \
            UNREACHABLE lists the chunk servers that the client cannot connect to.
            """)

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let fileSystem = try cell.connect("client list")
        defer { fileSystem.close() }
        let clients = try attempt("client list") { () throws(FileError) in
            try fileSystem.clients()
        }
        let details = Dictionary(try fileSystem.clientDetails().map { ($0.session, $0) }) { $1 }
        let needsNames = details.values.contains { !$0.unreachable.isEmpty }
        let picture = needsNames ? try CellPicture(fileSystem) : nil
        let rows = clients.map { client in
            let detail = details[client.session]
            return Row(
                client: client, detail: detail,
                unreachable: detail?.unreachable.compactMap { picture?.name(of: $0) } ?? [])
        }
        print(
            json
                ? JSON.array(rows.map(\.json)).encoded(indented: true)
                : table([Row.head] + rows.map(\.columns)))
    }

    private struct Row {
        var client: ClientView
        /// Nil if the leader is of an older release.
        var detail: ClientDetail?
        var unreachable: [String]

        private var key: String? { detail.flatMap { $0.key.isEmpty ? nil : $0.key } }
        private var address: String? { detail.flatMap { $0.address.isEmpty ? nil : $0.address } }

        static let head = [
            "ID", "CLIENT", "HEARD", "DIRECTORIES", "LOCKS", "UNSENT", "LOST", "LOST FILES", "KEY",
            "ADDRESS", "UNREACHABLE",
        ]
        var columns: [String] {
            let keyText = key?.shown ?? (detail == nil ? "-" : "(cell)")
            return [
                "\(client.session)", client.label.shown, "\(client.silence) s ago",
                "\(client.directories)", "\(client.locks)", "\(client.backlog.unsent)",
                "\(client.backlog.lost)", "\(detail?.lostFiles ?? 0)", keyText, address ?? "-",
                unreachable.isEmpty ? "-" : abridged(unreachable),
            ]
        }
        var json: JSON {
            .object([
                ("id", .string("\(client.session)")), ("client", .string(client.label)),
                ("silent_seconds", .unsigned(UInt64(client.silence))),
                ("directories", .unsigned(UInt64(client.directories))),
                ("locks", .unsigned(UInt64(client.locks))),
                ("unsent_changes", .unsigned(UInt64(client.backlog.unsent))),
                ("lost_changes", .unsigned(UInt64(client.backlog.lost))),
                ("lost_files", .unsigned(UInt64(detail?.lostFiles ?? 0))),
                ("key", key.map(JSON.string) ?? .null),
                ("address", address.map(JSON.string) ?? .null),
                ("unreachable", .array(unreachable.map(JSON.string))),
            ])
        }
    }
}

struct ClientEvict: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "evict", abstract: "End a client's session now.",
        discussion: """
            Its locks and directories are free when every chunk server refuses its writes. It goes \
            on in a new session; what it had written and not synced may be lost, and is told.
            """)

    @Argument(help: "The client's id, as `client list` shows it.")
    var id: UInt64
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let fileSystem = try cell.connect("client evict")
        defer { fileSystem.close() }
        try carryOut(.evict(SessionID(rawValue: id)), "client evict", fileSystem)
    }
}
