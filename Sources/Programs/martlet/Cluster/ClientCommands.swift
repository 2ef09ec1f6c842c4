// `martlet client list|evict`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct ClientCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "client", abstract: "List clients, or evict one.",
        subcommands: [ClientList.self, ClientEvict.self])
}

struct ClientList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List clients with their keys, addresses, locks and faults.",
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
        commandName: "evict", abstract: "End a client's session immediately.",
        discussion: """
            The client's locks and directory delegations are released once every chunk server \
            rejects its writes. The client continues in a new session. Its unsynced writes may be \
            lost, which it reports as an error.
            """)

    @Argument(help: "The client's ID, as shown by `martlet client list`.")
    var id: UInt64
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("client evict")
        defer { admin.close() }
        try admin.perform(.evict(SessionID(rawValue: id)), "client evict")
    }
}
