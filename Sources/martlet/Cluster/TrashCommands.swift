// `martlet trash empty`: former copies, which are kept for a while in case they are needed, give
// their space back now (C14).

import ArgumentParser
import MartletAdmin
import MartletKit

struct TrashCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "trash", abstract: "Empty what chunk servers keep of sets that they left.",
        subcommands: [TrashEmpty.self])
}

struct TrashEmpty: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "empty",
        abstract: "Empty former copies now, and wait for it.",
        discussion: """
            A copy that left its set by a failure is kept for a day, in case its disk is needed \
            again; it is emptied sooner where a disk gets full. It never goes before the set has \
            all its copies, up and sound: this command waits for that too. Files are not touched.
            """)

    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("trash empty")
        defer { admin.close() }
        let cleanup = try StrayCleanup(starting: admin)
        let command = "martlet chunkserver list"
        guard !wait.detach else { return print("ordered: \(command) shows what is left") }
        try Waiting.until(wait, "trash empty", shownBy: command, cleanup.progress)
        print("emptied: \(cleanup.total) former copies")
    }

}
