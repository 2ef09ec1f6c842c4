// `martlet explain PATH|SET|SERVER`: where things are, why there and not elsewhere, and what they
// wait for. It changes nothing.

import ArgumentParser
import MartletAdmin
import MartletKit

struct Explain: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "explain",
        abstract: "Say why copies are where they are, and what a repair or drain waits for.",
        discussion: """
            WHAT is an absolute path in the cell, the number of a set, or a chunk server's name or \
            id. Reasons are those of the cell as it is now: the rules that chose the members, \
            applied to every disk.
            """)

    @Argument(help: "A path, a set or a chunk server.")
    var what: String
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let subject = try ExplainReport.Subject(what)
        try cell.show("explain", asJSON: json) { try ExplainReport(subject, $0) }
    }

}
