// `martlet status`: the leader's view of the cell.

import ArgumentParser
import MartletAdmin
import MartletKit

struct Status: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show a summary of masters, chunk servers and data.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("status", asJSON: json) { try StatusReport($0) }
    }
}
