// `martlet trash empty`: former copies, which are kept for a while in case they are needed, give
// their space back now (C14).

import ArgumentParser
import Base
import Client
import MartletKit
import Wire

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
        let fileSystem = try cell.connect("trash empty")
        defer { fileSystem.close() }
        let total = Self.copies(try CellPicture(fileSystem)).count
        try carryOut(.emptyTrash, "trash empty", fileSystem)
        let command = "martlet chunkserver list"
        guard !wait.detach else { return print("ordered: \(command) shows what is left") }
        try Waiting.until(wait, "trash empty", shownBy: command) { () throws(MartletError) in
            let left = Self.copies(try CellPicture(fileSystem))
            return Waiting.Step(
                done: total - min(total, left.count), mark: left.reduce(0) { $0 + $1.stored },
                total: total, unit: "copies",
                blocker: left.isEmpty
                    ? nil : "their sets to have all copies, up and sound: martlet health",
                left: nil)
        }
        print("emptied: \(total) former copies")
    }

    /// Former copies with content on servers that are up; others are emptied when they come back.
    private static func copies(_ picture: CellPicture) -> [CopyStatus] {
        picture.sets.flatMap { set in
            set.copies.filter { copy in
                !set.configuration.members.contains(copy.disk) && copy.disk != set.task?.to
                    && copy.stored > 0 && picture.server(of: copy.disk)?.isUp == true
            }
        }
    }
}
