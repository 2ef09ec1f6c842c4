// `martlet trash empty`: deletes stray replicas (C14).

import ArgumentParser
import MartletAdmin
import MartletKit

struct TrashCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "trash", abstract: "Manage stray replicas (not deleted files).",
        subcommands: [TrashEmpty.self])
}

struct TrashEmpty: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "empty",
        abstract: "Delete stray replicas now.",
        discussion: """
            A replica that left its set after a failure is kept in case it is needed again: for a \
            day by default, or less if its disk fills up. It is deleted only when its set has all \
            replicas up and intact, and this command waits for that. Files are not affected.
            """)

    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("trash empty", needs: .cell)
        defer { admin.close() }
        let cleanup = try StrayCleanup(starting: admin)
        let command = "martlet chunkserver list"
        guard !wait.detach else { return print("started: \(command) shows the progress") }
        try Waiting.until(
            patience: wait.patience, "trash empty", shownBy: command, cleanup.progress)
        print("deleted \(cleanup.total) stray replicas")
    }
}
