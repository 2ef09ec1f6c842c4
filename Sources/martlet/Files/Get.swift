// `martlet get`: files of the cell to the local file system.

import ArgumentParser
import Base
import MartletKit

struct Get: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get", abstract: "Copy files of the cell here.",
        discussion: """
            One directory becomes LOCAL itself, or adds to it; LOCAL/ or several sources go into \
            LOCAL. Modes, times, symbolic and hard links are kept, runs of zeros become holes. \
            What is there already with the same size and time is skipped, so an interrupted get \
            can be run again. `-` is standard output; into pipes and devices the content is written.
            """)

    @Argument(help: "Absolute paths in the cell, and the local target.")
    var paths: [String]
    @OptionGroup var transfer: TransferFlags
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 { throw ValidationError("get needs REMOTE… and LOCAL") }
    }

    mutating func run() throws {
        let sources = try paths.dropLast().map(RemotePath.init(_:))
        let target = try DownloadTarget(
            paths[paths.count - 1].pathBytes, sources: sources.count, allowsStream: true)
        let display = TransferDisplay(transfer)
        try display.run(on: try cell.open("get")) { cell in
            try cell.download(sources, to: target, transfer.options, display.progress)
        }
        // Standard output must carry nothing but the file.
        try display.finish("got", toStandardError: target.stream != nil)
    }
}
