// `martlet put`: local files into the cell.

import ArgumentParser
import Base
import MartletKit

struct Put: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "put", abstract: "Copy local files into the cell.",
        discussion: """
            One directory becomes REMOTE itself, or adds to it; REMOTE/ or several sources go \
            into REMOTE. Modes, times, symbolic and hard links and holes are kept. What is there \
            already with the same size and time is skipped, so an interrupted put can be run \
            again. `-` is standard input; of pipes and devices the content is copied, with -r \
            they are copied as what they are.
            """)

    @Argument(help: "Local files, and the target in the cell.")
    var paths: [String]
    @OptionGroup var transfer: TransferFlags
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 { throw ValidationError("put needs LOCAL… and REMOTE") }
    }

    mutating func run() throws {
        let target = try RemotePath(paths[paths.count - 1])
        let sources = try paths.dropLast().map {
            try LocalSource(named: $0.pathBytes, keepsLinks: transfer.recursive)
        }
        let display = TransferDisplay(transfer)
        try display.run(on: try cell.open("put")) { cell in
            var options = transfer.options
            options.streamMode = UInt16(0o666 & ~LocalFile.creationMask)
            try cell.upload(sources, to: target, options, display.progress)
        }
        try display.finish("put")
    }
}
