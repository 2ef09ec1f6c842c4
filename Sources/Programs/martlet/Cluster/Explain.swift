// `martlet explain PATH|SET|SERVER`.

import ArgumentParser
import MartletAdmin
import MartletKit

struct Explain: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "explain",
        abstract: "Explain replica placement, and what a repair or drain is waiting for.",
        discussion: """
            WHAT is an absolute path in the cell, the number of a replica set, or the name or ID \
            of a chunk server. The explanation applies the placement rules to the current state of \
            every disk.
            """)

    @Argument(help: "A path, a replica set or a chunk server.")
    var what: String
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let subject = try ExplainReport.Subject(what)
        try cell.show("explain", asJSON: json) { try ExplainReport(subject, $0) }
    }
}
