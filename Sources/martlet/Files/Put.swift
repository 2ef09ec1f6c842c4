// `martlet put`: local files into the cell.

import ArgumentParser
import Base
import MartletKit

struct Put: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "put", abstract: "Upload local files to the cell.",
        discussion: """
            A single source directory becomes REMOTE, or is merged with it. If REMOTE ends in a \
            slash or there are several sources, they are copied into REMOTE. Modes, times, \
            symbolic links, hard links and holes are preserved. Files with the same size and \
            modification time are skipped, so an interrupted put can be repeated; a partly copied \
            file starts over. `-` is standard input. Pipes and devices are read; with -r they are \
            copied as special files.
            """)

    @Argument(help: "The local sources, followed by the target path in the cell.")
    var paths: [String]
    @OptionGroup var transfer: TransferFlags
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 {
            throw ValidationError("put needs one or more LOCAL sources and a REMOTE target")
        }
    }

    mutating func run() throws {
        let target = try RemotePath(paths[paths.count - 1])
        let sources = try paths.dropLast().map {
            try LocalSource(named: $0.pathBytes, keepsLinks: transfer.recursive)
        }
        let display = TransferDisplay(transfer)
        try display.run(on: try cell.open("put", forTrees: transfer.recursive)) { cell in
            var options = transfer.options
            options.streamMode = UInt16(0o666 & ~LocalFile.creationMask)
            try cell.upload(sources, to: target, options, display.progress)
        }
        try display.finish("put")
    }
}
