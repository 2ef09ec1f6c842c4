// `martlet events`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct EventsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "events", abstract: "Show the event history of the cell.",
        discussion: """
            The masters keep the last \(CellEvent.kept) events. Repeats of an event within a \
            minute are merged.
            """)

    @Option(help: "Show only events newer than this age, such as 45m, 2h or 3d.")
    var since: String?
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let seconds = try since.map { try Amounts.seconds($0, of: "--since") }
        try cell.show("events", asJSON: json) { try EventReport($0, seconds: seconds) }
    }
}
