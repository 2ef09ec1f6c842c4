// `martlet events`: what happened in the cell, as the masters' log has it.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct EventsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "events", abstract: "Show what happened: servers, copies, orders, clients.",
        discussion: """
            The masters keep the last \(CellEvent.kept) events. What repeats itself within a \
            minute is one.
            """)

    @Option(help: "Only those of the last 45m, 2h, 3d.")
    var since: String?
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let seconds = try since.map { try Amounts.seconds($0, of: "--since") }
        try cell.show("events", asJSON: json) { try EventReport($0, seconds: seconds) }
    }
}
