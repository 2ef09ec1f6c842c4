// `martlet client list|evict`.

import ArgumentParser
import Base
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
        try cell.show("client list", asJSON: json) { try SessionReport($0) }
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
        let admin = try cell.admin("client evict")
        defer { admin.close() }
        try admin.perform(.evict(SessionID(rawValue: id)), "client evict")
    }
}
