// `martlet accept`.

import ArgumentParser
import MartletAdmin
import MartletKit

struct Accept: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "accept", abstract: "Make the doubtful ranges of files readable as they are.",
        discussion: """
            After a metadata restore or an accepted loss, a range that may differ from what was \
            synced fails with EIO. Once accepted, it can read as older data or as zeros. A \
            directory stands for all files below it, including deleted files and those in \
            snapshots. Lost ranges stay unreadable; see `martlet salvage`.
            """)

    @Argument(help: "Absolute paths in the cell, as `martlet fsck` lists them.")
    var paths: [String]
    @Flag(help: "Accept without asking.")
    var yes = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map { try RemotePath($0) }
        let admin = try cell.admin("accept")
        defer { admin.close() }
        let acceptance = try Acceptance(paths, admin, patience: cell.interval)
        for line in acceptance.lines(\.shown) { print(line) }
        if !yes { try confirm(acceptance.warning) }
        print(try acceptance.perform(admin))
    }
}
