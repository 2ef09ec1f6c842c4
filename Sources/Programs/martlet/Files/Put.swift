// `martlet put`: local files into the cell.

import ArgumentParser
import Base
import MartletKit

struct Put: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "put", abstract: "Upload local files to the cell.",
        discussion: """
            A single source directory becomes REMOTE, or is merged with it. If REMOTE ends in a \
            slash or there are several sources, they are copied into REMOTE. \
            \(TransferFlags.rules) \
            `-` is standard input. Pipes and devices are read, and their content keeps the \
            permissions of the file that it replaces; with -r they are copied as special files.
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
            for path in paths.dropLast() where transfer.recursive {
                try cell.requireNoNesting(of: try cell.path(ofMounted: path), in: target)
            }
            var options = transfer.options
            options.umask = UInt16(LocalFile.creationMask)
            try cell.upload(sources, to: target, options, display.progress)
        }
        try display.finish("put")
    }
}
